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
	statusHeld
	statusSeeking
)

// The bits of a stored status that announce further fields.
const (
	withReturned = 8 << iota
	withCursor
	withRetries
)

// The forms of frames. No simulated coordinator has deliveries, which form 3 is for.
const (
	formReset    = 1
	formChanges  = 2
	formNumbered = 4
	formSwitch   = 5
)

// shareValue is what frames and snapshots store for an offset.
type shareValue struct {
	status, count, returned uint64
	key                     share.KeyHash
	last, waiting, retries  uint64
}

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

	// order is nil unless the group is ordered. switches is the queue's when the ID was drawn.
	order    *shareOrder
	switches int

	// hasDeadLetter has the failures whose dead letters are committed.
	hasDeadLetter map[share.Head]bool
	// resolutions has what operators have asked for.
	resolutions map[shareResolution]bool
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
	// returned is the stored time at which the latest attempt has failed, in Unix milliseconds, or 0.
	returned uint64

	// key is set if an ordered group has come to the offset.
	key share.KeyHash
	// A retry of a held head replaces its record. reopened is that entry, and earlier the record before.
	retries  uint64
	reopened raftid.Index
	earlier  *shareRecord
	// resolved is the entry that has retried or skipped the head, and an operator may have been told so.
	resolved            raftid.Index
	resolutionConfirmed bool
}

// lastUnsent reports whether the record has a delivery, and no member was sent the latest.
func (r *shareRecord) lastUnsent() bool {
	return len(r.delivered) > 0 && (r.sent == nil || r.sent.count < len(r.delivered))
}

func (r *shareRecord) mayBeAccepted() bool {
	return r.sent != nil && r.sent.count == len(r.delivered) && r.sent.asked(share.Accept)
}

func (o *shareOffset) next() batch.Offset { return o.first + batch.Offset(len(o.records)) }

// record returns an offset's record, or nil if no frame has reached it.
func (o *shareOffset) record(at batch.Offset) *shareRecord {
	if at < o.first || at >= o.next() {
		return nil
	}
	return o.records[at-o.first]
}

// recordAfter is record as of an entry, before any later retry.
func (o *shareOffset) recordAfter(at batch.Offset, i raftid.Index) *shareRecord {
	r := o.record(at)
	for r != nil && r.reopened > i {
		r = r.earlier
	}
	return r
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
	case form == formReset:
		err = l.applyReset(i, id, rest)
	case o == nil || l.groups[o.queue.name] != o:
		err = fmt.Errorf("share frame of form %d for the state ID %x, which the partition does not have", form, id)
	case form == formSwitch:
		err = l.applySwitch(o, bytes.NewReader(rest))
	case form == formChanges && o.order == nil:
		err = eachChange(o, bytes.NewReader(rest), func(at batch.Offset, v shareValue) error { return l.change(i, o, at, v) })
	case form == formNumbered && o.order != nil:
		err = l.applyNumbered(i, o, bytes.NewReader(rest))
	default:
		err = fmt.Errorf("share frame of form %d for %s, which ignores it", form, o.queue.name)
	}

	for _, o := range l.groups {
		for o.start < o.next() && o.record(o.start).status == statusFinished {
			o.start++
		}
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
	o.dropped, o.ended, o.order = false, 0, nil
	l.groups[name] = o
	return nil
}

func (l *shareLog) logStart() batch.Offset { return max(l.ledger.logStart, l.ledger.published) }

// eachChange calls apply for each offset of a frame's ranges.
func eachChange(o *shareOffset, ranges *bytes.Reader, apply func(batch.Offset, shareValue) error) (err error) {
	read := func(fields ...*uint64) {
		for _, field := range fields {
			if err == nil {
				*field, err = binary.ReadUvarint(ranges)
			}
		}
	}

	for ranges.Len() > 0 {
		var first, length, bits uint64
		var v shareValue
		read(&first, &length, &bits, &v.count)
		v.status = bits % withReturned
		if bits&withReturned != 0 {
			read(&v.returned)
		}
		if bits&withCursor != 0 {
			err = errors.Join(err, binary.Read(ranges, binary.BigEndian, &v.key))
			read(&v.last, &v.waiting)
		}
		if bits&withRetries != 0 {
			read(&v.retries)
		}
		if err != nil {
			return err
		}

		for at := batch.Offset(first); at < batch.Offset(first+length); at++ {
			if err := apply(at, v); err != nil {
				return fmt.Errorf("offset %d of %s gets %+v: %w", at, o.queue.name, v, err)
			}
		}
	}
	return nil
}

// change applies a frame's change to one offset of a group that is not ordered.
func (l *shareLog) change(i raftid.Index, o *shareOffset, at batch.Offset, v shareValue) (err error) {
	switch {
	case at < o.first || at >= l.ledger.high:
		return fmt.Errorf("the group has only the offsets from %d to %d", o.first, l.ledger.high)
	case at > max(o.next(), l.logStart()):
		return fmt.Errorf("offset %d is skipped", at-1)
	case v.status > statusFinished || v.key != share.NoKey || v.retries > 0:
		return errors.New("the group is not ordered")
	}

	if at >= o.next() && v.status == statusOpen {
		if err := l.checkAdmitted(o); err != nil {
			return err
		}
	}
	for at >= o.next() {
		o.records = append(o.records, &shareRecord{})
	}

	switch r := o.record(at); {
	case r.status == statusFinished || r.status != statusOpen && v.status != statusFinished:
		return fmt.Errorf("it already has status %d", r.status)
	case v.status == statusOpen && v.returned == 0:
		return l.deliver(i, o, at, v.count)
	case v.status == statusOpen && v.count == uint64(len(r.delivered)):
		return l.noteReturned(r, v.returned)
	case v.status == statusOpen:
		return fmt.Errorf("it has had %d deliveries", len(r.delivered))
	case v.status == statusFinished:
		err = l.checkFinished(o, at)
		l.finish(i, r)
	default:
		err = l.checkFailed(o, r, v.status)
		r.status, r.failed, r.cause, r.returned = v.status, i, v.status, 0
	}
	return err
}

func (l *shareLog) deliver(i raftid.Index, o *shareOffset, at batch.Offset, count uint64) error {
	if err := l.checkDelivery(o, at, count); err != nil {
		return err
	}

	r := o.record(at)
	if count > uint64(len(r.delivered)) {
		r.returned = 0
	}
	r.delivered = append(r.delivered[:count-1], i)
	return nil
}

func (l *shareLog) finish(i raftid.Index, r *shareRecord) {
	r.status, r.finished = statusFinished, i
	l.finished++
}

// shareSpan is a range of offsets with one stored value.
type shareSpan struct {
	first, length uint64
	shareValue
}

// spans returns what a snapshot lists for a group.
func (o *shareOffset) spans() (spans []shareSpan) {
	add := func(at batch.Offset, v shareValue) {
		if last := len(spans) - 1; last >= 0 && spans[last].first+spans[last].length == uint64(at) && spans[last].shareValue == v {
			spans[last].length++
		} else {
			spans = append(spans, shareSpan{first: uint64(at), length: 1, shareValue: v})
		}
	}

	if o.order != nil {
		for _, at := range slices.Sorted(maps.Keys(o.order.listed)) {
			add(at, o.order.listed[at])
		}
		return spans
	}
	for at := o.start; at < o.next(); at++ {
		if r := o.record(at); r.status != statusFinished {
			add(at, shareValue{status: r.status, count: uint64(len(r.delivered)), returned: r.returned})
		}
	}
	return spans
}

func (s shareSpan) appendTo(b []byte) []byte {
	bits := s.status
	var further []byte
	if s.returned != 0 {
		bits += withReturned
		further = appendUvarints(further, s.returned)
	}
	if s.key != share.NoKey {
		bits += withCursor
		further = appendUvarints(binary.BigEndian.AppendUint64(further, uint64(s.key)), s.last, s.waiting)
	}
	if s.retries != 0 {
		bits += withRetries
		further = appendUvarints(further, s.retries)
	}
	return append(appendUvarints(b, s.first, s.length, bits, s.count), further...)
}

// encode returns the state as a snapshot's section.
func (l *shareLog) encode() (b []byte) {
	for _, name := range slices.Sorted(maps.Keys(l.groups)) {
		o := l.groups[name]
		if o.order != nil {
			b = binary.BigEndian.AppendUint64(append(append(b, 0), o.order.secret[:]...), o.order.number)
		}

		spans := o.spans()
		b = append(append(appendUvarints(b, uint64(len(name))), name...), o.id[:]...)
		b = appendUvarints(b, uint64(o.next()), uint64(len(spans)))
		for _, span := range spans {
			b = span.appendTo(b)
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
