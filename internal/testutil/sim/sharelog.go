package sim

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// sharesTag is the snapshot section of share groups.
const sharesTag = 6

// The statuses of a record, as frames and snapshots number them.
const (
	statusOpen = iota
	statusRejected
	statusExhausted
	statusFinished
)

// shareLog is the reference model of a partition's share groups, with a record for every offset. It
// follows docs/design/formats.md and shares no code with package sharestate. It is also stricter:
// every change must be new, and must have a reason in what the members did.
type shareLog struct {
	// world and ledger are nil unless the partition has share groups.
	world  *world
	ledger *ledger

	queues   map[string]*shareQueue
	byID     map[share.StateID]*shareOffset // all that the coordinator has drawn
	groups   map[string]*shareOffset        // the committed state
	section  []byte                         // groups, encoded
	finished int                            // records so far
	// due has the checks that wait for the ledger to reach an index.
	due []dueCheck
}

func newShareLog() *shareLog {
	return &shareLog{queues: map[string]*shareQueue{}, byID: map[share.StateID]*shareOffset{}, groups: map[string]*shareOffset{}}
}

// shareOffset is a state ID, and all that has happened under it.
type shareOffset struct {
	queue  *shareQueue
	id     share.StateID
	number int // orders the IDs of a partition

	// At the coordinator: the first and the latest start offset, a leader's high watermark from
	// before the first, and the event that replaced or deleted the ID, or 0.
	asked, reported, highThen batch.Offset
	retired                   int
	// parked means that reported only rises.
	parked bool

	// In the partition's log: the entries that began and ended the state, or 0.
	began, ended raftid.Index
	// dropped means that the state has ended by giving way, and may resume.
	dropped bool
	// records begins at first, and all below start are finished.
	first, start batch.Offset
	records      []*shareRecord

	// hasDeadLetter has the offsets whose dead letters are committed.
	hasDeadLetter map[batch.Offset]bool
}

// shareRecord is one offset under one state ID.
type shareRecord struct {
	status uint64
	// delivered has the latest entry for each delivery count. failed and finished are entries too, or 0.
	delivered        []raftid.Index
	failed, finished raftid.Index
	cause            uint64 // the status after failed
	// sent is the latest delivery that was passed to a member, or nil.
	sent *shareAttempt
	// confirmed means that an accept or a reject has succeeded.
	confirmed bool
}

func (o *shareOffset) next() batch.Offset { return o.first + batch.Offset(len(o.records)) }

// record returns an offset's record, or nil if no frame has reached it.
func (o *shareOffset) record(at batch.Offset) *shareRecord {
	if at < o.first || at >= o.next() {
		return nil
	}
	return o.records[at-o.first]
}

// apply applies a share frame.
func (l *shareLog) apply(i raftid.Index, e seglog.Entry) error {
	var id share.StateID
	if l.world == nil || len(e.Data) <= 1+len(id) {
		return errors.New("a share frame that is empty, or in a partition without share groups")
	}
	form, rest := e.Data[0], e.Data[1+copy(id[:], e.Data[1:]):]

	var err error
	switch o := l.byID[id]; {
	case form == 1:
		err = l.applyReset(i, id, rest)
	case form != 2 || o == nil || l.groups[o.queue.name] != o:
		err = fmt.Errorf("share frame of form %d for the state ID %x, which the partition does not have", form, id)
	default:
		err = l.applyChanges(i, o, bytes.NewReader(rest))
	}

	l.section = l.encode()
	return err
}

// applyReset applies a frame that begins or removes a group's state.
func (l *shareLog) applyReset(i raftid.Index, id share.StateID, rest []byte) error {
	offset, n := binary.Uvarint(rest)
	start, name := batch.Offset(offset), string(rest[n+1:])
	old, o := l.groups[name], l.byID[id]

	if old != nil {
		old.dropped = o == nil && old.parked && old.reported == old.start && old.start == old.next()
		if old.retired == 0 && !old.dropped {
			return fmt.Errorf("%s loses a state that the coordinator has neither replaced nor parked", name)
		}

		old.ended = i
		l.world.countIf(shareResetsUnfinished, o != nil && old.start < old.next())
		l.world.countIf(shareGroupsRemoved, o == nil)
		delete(l.groups, name)
	}
	if id == (share.StateID{}) && old != nil {
		return nil
	}
	if old == nil && o != nil && o.dropped {
		return l.resume(o, name, start)
	}

	switch {
	case o == nil || o.queue.name != name || o.began != 0 || old != nil && old.number > o.number:
		return fmt.Errorf("%s gets the state ID %x, which is unknown or outdated", name, id)
	case start < min(o.asked, o.highThen) || start > max(o.asked, l.logStart()) || start > l.ledger.high:
		return fmt.Errorf("%s starts at offset %d, want %d within the log from %d to %d", name, start, o.asked, l.logStart(), l.ledger.high)
	}
	o.began, o.first, o.start = i, start, start
	l.groups[name] = o
	return nil
}

// resume applies a frame that brings back a dropped state.
func (l *shareLog) resume(o *shareOffset, name string, start batch.Offset) error {
	if name != o.queue.name || start != o.start {
		return fmt.Errorf("%s resumes at offset %d, but %s was dropped at %d", name, start, o.queue.name, o.start)
	}

	l.world.counts[shareGroupsResumed]++
	o.dropped, o.ended = false, 0
	l.groups[name] = o
	return nil
}

func (l *shareLog) logStart() batch.Offset { return max(l.ledger.logStart, l.ledger.published) }

func (l *shareLog) applyChanges(i raftid.Index, o *shareOffset, changes *bytes.Reader) (err error) {
	for changes.Len() > 0 {
		var first, length, status, count uint64
		for _, field := range []*uint64{&first, &length, &status, &count} {
			if *field, err = binary.ReadUvarint(changes); err != nil {
				return err
			}
		}

		for at := batch.Offset(first); at < batch.Offset(first+length); at++ {
			if err := l.change(i, o, at, status, count); err != nil {
				return fmt.Errorf("offset %d of %s gets status %d and count %d: %w", at, o.queue.name, status, count, err)
			}
		}
	}

	for o.start < o.next() && o.record(o.start).status == statusFinished {
		o.start++
	}
	return nil
}

// change applies a frame's change to one offset.
func (l *shareLog) change(i raftid.Index, o *shareOffset, at batch.Offset, status, count uint64) error {
	switch {
	case at < o.first || at >= l.ledger.high:
		return fmt.Errorf("the group has only the offsets from %d to %d", o.first, l.ledger.high)
	case at > max(o.next(), l.logStart()):
		return fmt.Errorf("offset %d is skipped", at-1)
	}

	first := at >= o.next()
	for at >= o.next() {
		o.records = append(o.records, &shareRecord{})
	}
	r := o.record(at)

	var err error
	switch {
	case r.status == statusFinished || r.status != statusOpen && status != statusFinished:
		err = fmt.Errorf("it already has status %d", r.status)
	case status == statusOpen:
		if err = l.checkDelivery(o, at, count, first); err == nil {
			r.delivered = append(r.delivered[:count-1], i)
		}
	case status == statusFinished:
		err = l.checkFinished(o, at)
		r.finished = i
		l.finished++
	default:
		err = l.checkFailed(o, r, status)
		r.failed, r.cause = i, status
	}
	r.status = status
	return err
}

// encode returns the state as a snapshot's section.
func (l *shareLog) encode() (b []byte) {
	for _, name := range slices.Sorted(maps.Keys(l.groups)) {
		o := l.groups[name]
		var spans [][4]uint64 // first offset, length, status and count
		for at := o.start; at < o.next(); at++ {
			r := o.record(at)
			span := [4]uint64{uint64(at), 1, r.status, uint64(len(r.delivered))}
			switch last := len(spans) - 1; {
			case r.status == statusFinished:
			case last >= 0 && spans[last][0]+spans[last][1] == span[0] && slices.Equal(spans[last][2:], span[2:]):
				spans[last][1]++
			default:
				spans = append(spans, span)
			}
		}

		b = append(append(appendUvarints(b, uint64(len(name))), name...), o.id[:]...)
		b = appendUvarints(b, uint64(o.next()), uint64(len(spans)))
		for _, span := range spans {
			b = appendUvarints(b, span[:]...)
		}
	}
	return b
}

func appendUvarints(b []byte, numbers ...uint64) []byte {
	for _, n := range numbers {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

func (l *shareLog) checksum() uint64 {
	if len(l.section) == 0 {
		return 0
	}

	h := fnv.New64a()
	_, _ = h.Write(l.section) // a hash never fails
	return h.Sum64()
}
