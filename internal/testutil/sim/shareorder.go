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
)

// This file is the model of ordered groups. Their frames name only heads, but the model knows the key of
// every offset. After each frame it applies the definition: a record below the group's next offset is
// unfinished exactly if its key has a cursor at or below it. Whatever a frame finishes by that definition
// needs a reason, so a cursor that passes a record is caught at once.

// shareOrder is the stored state of an ordered group.
type shareOrder struct {
	secret share.Secret
	number uint64
	listed map[batch.Offset]shareValue
}

// keyHash returns the hash of the record key at an offset. The keys are independent of what the records
// hold. The hash is weak, so keys collide, and which do depends on the secret.
func (w *world) keyHash(secret share.Secret, at batch.Offset) share.KeyHash {
	mix := func(n uint64) uint64 { return n * 0x9e3779b97f4a7c15 >> 32 }

	n := mix(mix(uint64(at)) ^ uint64(at))
	key := n / 16 % w.swarm.ShareKeys
	switch n % 16 {
	case 0:
		return share.NoKey
	case 1, 2, 3: // a hot key
		key = 0
	}
	return share.KeyHash(1 + mix(mix(key)^binary.BigEndian.Uint64(secret[:]))%(2*w.swarm.ShareKeys))
}

// applySwitch applies a frame that begins or ends a group's order.
func (l *shareLog) applySwitch(o *shareOffset, frame *bytes.Reader) error {
	var secret share.Secret
	next, err := binary.ReadUvarint(frame)
	if err = errors.Join(err, binary.Read(frame, binary.BigEndian, &secret)); err != nil {
		return err
	}

	switch {
	case batch.Offset(next) != o.next() || o.start < o.next():
		return fmt.Errorf("%s changes its order at offset %d, but has finished only %d of %d", o.queue.name, next, o.start, o.next())
	case secret.Exists() == (o.order != nil):
		return fmt.Errorf("%s changes to the order that it has", o.queue.name)
	case o.switches == o.queue.switches && secret.Exists() != o.queue.ordered:
		return fmt.Errorf("%s changes its order against share.order", o.queue.name)
	}

	l.world.countIf(shareOrdersEnded, o.order != nil)
	l.world.countIf(shareOrdersBegunLater, o.order == nil && o.next() > o.first)
	o.order = nil
	if secret.Exists() {
		h := fnv.New64a()
		_, _ = h.Write(binary.BigEndian.AppendUint64(make([]byte, 8), next)) // a hash never fails
		o.order = &shareOrder{secret: secret, number: h.Sum64(), listed: map[batch.Offset]shareValue{}}
	}
	return nil
}

// applyNumbered applies a frame of an ordered group.
func (l *shareLog) applyNumbered(i raftid.Index, o *shareOffset, frame *bytes.Reader) error {
	var number uint64
	end, err := binary.ReadUvarint(frame)
	if err = errors.Join(err, binary.Read(frame, binary.BigEndian, &number)); err != nil {
		return err
	}

	next, readable := batch.Offset(end), l.ledger.high
	if o.queue.settings.ReadCommitted {
		readable = max(l.ledger.txns.stableAt(l.ledger.high), l.logStart())
	}
	switch o.order.number++; {
	case number != o.order.number:
		return fmt.Errorf("a frame of %s has the number %d, want %d", o.queue.name, number, o.order.number)
	case next < o.next() || next > max(readable, o.next()):
		return fmt.Errorf("%s moves from offset %d to %d, and may read up to %d", o.queue.name, o.next(), next, readable)
	}
	for o.next() < next {
		o.records = append(o.records, &shareRecord{key: l.world.keyHash(o.order.secret, o.next())})
	}

	err = eachChange(o, frame, func(at batch.Offset, v shareValue) error { return l.changeHead(i, o, at, v) })
	if err != nil {
		return err
	}
	return l.followCursors(i, o)
}

// changeHead applies a frame's change to one offset. A frame has only the latest state, so one change
// may stand for several steps. followCursors judges what it finishes.
func (l *shareLog) changeHead(i raftid.Index, o *shareOffset, at batch.Offset, v shareValue) error {
	r := o.record(at)
	switch {
	case r == nil:
		return fmt.Errorf("the group has only the offsets from %d to %d", o.first, o.next())
	case v.status == statusFinished:
		delete(o.order.listed, at)
		return nil
	case v.key != r.key:
		return fmt.Errorf("its key is %d", r.key)
	}

	o.order.listed[at] = v
	switch {
	case v.status == statusSeeking:
		l.world.countIf(shareRescans, r.status != statusFinished)
		return nil
	case r.status == statusFinished:
		return errors.New("it is finished")
	case v.retries == r.retries+1:
		if err := l.checkResolved(o, at, false); err != nil {
			return err
		}
		l.world.counts[shareHeadsRetried]++
		r.resolved = i
		r = &shareRecord{key: r.key, retries: v.retries, reopened: i, earlier: r}
		o.records[at-o.first] = r
	case v.retries != r.retries:
		return fmt.Errorf("it has had %d retries", r.retries)
	}

	if err := l.changeCount(i, o, at, v.count); err != nil {
		return err
	}
	return l.changeStatus(i, o, at, v)
}

// changeCount follows the delivery count of a head. A delivery that was never sent may be taken back.
func (l *shareLog) changeCount(i raftid.Index, o *shareOffset, at batch.Offset, count uint64) error {
	r := o.record(at)
	switch before := uint64(len(r.delivered)); {
	case count == before:
	case r.status != statusOpen:
		return fmt.Errorf("it has failed after %d deliveries", before)
	case count == before-1 && r.lastUnsent():
		r.delivered, r.returned = r.delivered[:count], 0
	default:
		return l.deliver(i, o, at, count)
	}
	return nil
}

func (l *shareLog) changeStatus(i raftid.Index, o *shareOffset, at batch.Offset, v shareValue) (err error) {
	r := o.record(at)
	switch {
	case v.status == r.status && v.status == statusOpen:
		return l.noteReturned(r, v.returned)
	case v.status == r.status:
		return nil
	case v.status == statusHeld:
		err = l.checkHeld(o, at)
		l.world.counts[shareKeysHeld]++
	case r.status == statusOpen:
		err = l.checkFailed(o, r, v.status)
	default:
		err = fmt.Errorf("it already has status %d", r.status)
	}

	if r.status == statusOpen {
		r.failed, r.cause = i, v.status
	}
	r.status = v.status
	return err
}

// checkHeld checks that a head is held, or may become so.
func (l *shareLog) checkHeld(o *shareOffset, at batch.Offset) error {
	switch r := o.record(at); {
	case r.status == statusHeld:
		return nil
	case r.status != statusOpen:
		return l.checkLettered(o, at)
	case r.retries > 0 && l.checkGone(o, at) == nil:
	case !l.mayFailWithoutLetter(o, r):
		return errors.New("it has not failed, or needs a dead letter")
	}
	return nil
}

// checkResolved checks that an operator has asked to skip or to retry a head's present failure.
func (l *shareLog) checkResolved(o *shareOffset, at batch.Offset, skip bool) error {
	r := o.record(at)
	if r.status == statusOpen || !o.resolutions[shareResolution{share.Head{Offset: at, Retries: uint32(r.retries)}, skip}] {
		return fmt.Errorf("no operator has asked for that after %d retries, with status %d", r.retries, r.status)
	}
	return l.checkHeld(o, at)
}

// followCursors finishes the records that no cursor covers any longer.
func (l *shareLog) followCursors(i raftid.Index, o *shareOffset) error {
	heads := map[share.KeyHash]batch.Offset{}
	for _, at := range slices.Sorted(maps.Keys(o.order.listed)) {
		key := o.order.listed[at].key
		if other, twice := heads[key]; twice && key != share.NoKey {
			return fmt.Errorf("offsets %d and %d of %s are both heads of the key %d", other, at, o.queue.name, key)
		}
		heads[key] = at
	}

	waiting := map[batch.Offset]uint64{} // by head
	for at := o.start; at < o.next(); at++ {
		r := o.record(at)
		head, hasCursor := heads[r.key]

		switch v, listed := o.order.listed[at]; {
		case r.status == statusFinished, listed && v.status != statusSeeking:
		case r.key != share.NoKey && hasCursor && head < at:
			if at >= l.logStart() && !l.hasNoRecord(o, at) {
				waiting[head]++
			}
		default:
			if err := l.finishOrdered(i, o, at); err != nil {
				return fmt.Errorf("offset %d of %s, with the key %d, is finished: %w", at, o.queue.name, r.key, err)
			}
		}
	}
	return l.checkWaiting(o, waiting)
}

// finishOrdered finishes a record of an ordered group. A failed head needs an operator, even if it is
// deleted.
func (l *shareLog) finishOrdered(i raftid.Index, o *shareOffset, at batch.Offset) (err error) {
	switch r := o.record(at); {
	case r.key == share.NoKey:
		err = l.checkFinished(o, at)
	case r.status == statusOpen && r.mayBeAccepted():
	case r.status == statusOpen && r.retries == 0:
		err = l.checkGone(o, at)
		l.world.countIf(shareHeadsGone, len(r.delivered) > 0)
	default:
		err = l.checkResolved(o, at, true)
		l.world.counts[shareHeadsSkipped]++
		r.resolved = i
	}

	l.finish(i, o.record(at))
	return err
}

// checkWaiting compares the cursors' numbers of waiting records with the true ones. Only a deletion may
// make them too high. Leaders may disagree on what compaction has left.
func (l *shareLog) checkWaiting(o *shareOffset, waiting map[batch.Offset]uint64) error {
	if l.ledger.keyed.state().Target > 0 {
		return nil
	}

	for _, at := range slices.Sorted(maps.Keys(o.order.listed)) {
		if stored := o.order.listed[at].waiting; stored < waiting[at] || stored > waiting[at] && l.logStart() == 0 {
			return fmt.Errorf("%s counts %d records behind offset %d, want %d", o.queue.name, stored, at, waiting[at])
		}
	}
	return nil
}

// checkPredecessor checks that the previous record of a sent record's key is finished and committed.
func (o *shareOffset) checkPredecessor(at batch.Offset, applied raftid.Index) error {
	key := o.record(at).key
	for before := at - 1; before >= o.first && key != share.NoKey; before-- {
		r := o.record(before)
		switch {
		case r.key != key:
		case r.finished == 0 || r.finished > applied:
			return fmt.Errorf("offset %d has the same key, and its finish is not committed", before)
		default:
			return nil
		}
	}
	return nil
}
