package sim

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// This file compares the share frames of a partition with what its leaders told the members, the
// coordinator and the dead-letter topic.
//
// A deposed leader may still send a delivery that its successor has long superseded, so events are
// ordered by the index that their replica had applied, and not by time.

// dueCheck is a check of an event that happened once a replica had applied an index.
type dueCheck struct {
	applied raftid.Index
	check   func(applied raftid.Index) error
}

// checkAfterTurn is called during a turn, whose applied index is known only at its end.
func (m *member) checkAfterTurn(check func(applied raftid.Index) error) {
	m.watched.shareChecks = append(m.watched.shareChecks, check)
}

// watchShares runs the checks of a turn. After a corrupt replica's, the ledger may be behind.
func (m *member) watchShares() {
	l, applied := m.spec.ledger, m.log.AppliedIndex()
	for _, check := range m.watched.shareChecks {
		l.shares.due = append(l.shares.due, dueCheck{applied, check})
	}
	m.watched.shareChecks = nil

	m.compare(applied)
	if err := l.shares.runDue(l.last()); err != nil {
		m.process.node.world.fail("node %d group %d: %v", m.process.node.id, m.spec.group, err)
	}
}

func (l *shareLog) runDue(last raftid.Index) (err error) {
	l.due = slices.DeleteFunc(l.due, func(d dueCheck) bool {
		if d.applied <= last && err == nil {
			err = d.check(d.applied)
		}
		return d.applied <= last
	})
	return err
}

// shareAttempt is a delivery of one record that a leader has passed to a member.
type shareAttempt struct {
	session *shareSession
	leader  *shareHost
	offset  batch.Offset
	count   int
	sent    time.Duration
	// lockedUntil is the earliest time at which the lock may expire.
	lockedUntil time.Duration
	// under and record are set by checkSent.
	under  *shareOffset
	record *shareRecord
}

// asked reports whether the session has made such an acknowledgment, and was not told that it failed.
func (a *shareAttempt) asked(types ...share.AckType) bool {
	return slices.ContainsFunc(types, func(t share.AckType) bool { return a.session.asked[shareAsk{a.offset, t}] > 0 })
}

// mayHaveFailed reports whether the record may have been released, or its lock ended, by a time.
func (a *shareAttempt) mayHaveFailed(now time.Duration) bool {
	return a.session.ended || now >= a.lockedUntil || a.asked(share.Release, share.Gap)
}

// checkAdmitted checks that a group that is not ordered may start another record.
func (l *shareLog) checkAdmitted(o *shareOffset) error {
	var unfinished, failed int64
	for _, r := range o.records[o.start-o.first:] {
		if r.status != statusFinished {
			unfinished++
		}
		if r.status == statusRejected || r.status == statusExhausted {
			failed++
		}
	}

	q := o.queue
	l.world.countIf(shareLimitsPassed, unfinished >= q.settings.MaxLocks)
	switch {
	case failed >= q.settings.MaxLocks:
		return fmt.Errorf("%d records await their dead letters, which is the limit", failed)
	case q.ordered && o.switches == q.switches:
		return errors.New("the group has had share.order=key since before its state ID")
	}
	return nil
}

// checkDelivery checks a frame's delivery before it is applied.
func (l *shareLog) checkDelivery(o *shareOffset, at batch.Offset, count uint64) error {
	settings, r := o.queue.settings, o.record(at)
	before := uint64(len(r.delivered))

	switch {
	case count != before+1 && (count != before || !r.lastUnsent()):
		return fmt.Errorf("it has had %d deliveries", before)
	case settings.ReadCommitted && at >= l.ledger.txns.stableAt(l.ledger.high):
		return errors.New("it is not stable")
	case r.returned == 0:
		return nil
	}

	// The stored time is rounded up.
	waited := l.world.timeOfDay().Sub(time.UnixMilli(int64(r.returned) - 1))
	if waited < settings.Backoff.After(share.DeliveryCount(before)) {
		return fmt.Errorf("its previous attempt has failed only %v earlier", waited)
	}
	return nil
}

// noteReturned follows the time at which an open record's latest attempt has failed. That time never
// changes, or the delay would start again.
func (l *shareLog) noteReturned(r *shareRecord, returned uint64) error {
	switch {
	case returned == r.returned:
	case r.returned != 0:
		return fmt.Errorf("its attempt has already failed at %d", r.returned)
	case !l.world.swarm.ShareStoresDelays:
		return errors.New("the cluster version has no times of failure")
	case len(r.delivered) == 0 || int64(returned) > l.world.timeOfDay().UnixMilli()+1:
		return errors.New("it cannot have failed then")
	}
	r.returned = returned
	return nil
}

func (q *shareQueue) isLastAttempt(a *shareAttempt) bool {
	return q.settings.DeliveryLimit > 0 && a.count >= int(q.settings.DeliveryLimit)
}

// checkFailed checks that an open record may be rejected or exhausted.
func (l *shareLog) checkFailed(o *shareOffset, r *shareRecord, status uint64) error {
	switch a := r.sent; {
	case a == nil || a.count != len(r.delivered):
		return errors.New("its last delivery was never sent")
	case status == statusRejected && !a.asked(share.Reject):
		return errors.New("the lock's holder has not rejected it")
	case status == statusExhausted && (!o.queue.isLastAttempt(a) || !a.mayHaveFailed(l.world.now)):
		return fmt.Errorf("delivery %d is not a last attempt that has failed", a.count)
	}
	return nil
}

// mayFailWithoutLetter reports whether an open record may have failed in a group without a dead-letter topic.
func (l *shareLog) mayFailWithoutLetter(o *shareOffset, r *shareRecord) bool {
	withoutLetters := o.queue.settings.DeadLetterTopic == "" // no group gets a topic later
	return withoutLetters && (l.checkFailed(o, r, statusRejected) == nil || l.checkFailed(o, r, statusExhausted) == nil)
}

// checkLettered checks that a failed record need not wait for its dead letter any longer.
func (l *shareLog) checkLettered(o *shareOffset, at batch.Offset) error {
	committed := o.hasDeadLetter[share.Head{Offset: at, Retries: uint32(o.record(at).retries)}]
	l.world.countIf(shareLettersWaived, !committed)
	if !committed && o.queue.settings.DeadLetterTopic != "" {
		return errors.New("its dead letter is not committed")
	}
	return nil
}

// checkFinished checks that a record without a key has a reason to be finished.
func (l *shareLog) checkFinished(o *shareOffset, at batch.Offset) error {
	switch r := o.record(at); {
	case r.status != statusOpen:
		return l.checkLettered(o, at)
	case r.mayBeAccepted(), l.mayFailWithoutLetter(o, r):
		return nil
	}
	return l.checkGone(o, at)
}

// hasNoRecord reports whether an offset has never had a record for a group.
func (l *shareLog) hasNoRecord(o *shareOffset, at batch.Offset) bool {
	if !l.ledger.decoded {
		return false
	}
	k := l.ledger.keyed
	return k.records[at].end < 0 || k.hidden(at) && (o.queue.settings.ReadCommitted || k.records[at].part.marker == at)
}

// checkGone checks that an offset has no record to deliver.
func (l *shareLog) checkGone(o *shareOffset, at batch.Offset) error {
	switch w, k := l.world, l.ledger.keyed; {
	case at < l.logStart():
	case l.hasNoRecord(o, at):
		w.countIf(shareDuplicatesSkipped, k.records[at].end < 0)
		w.countIf(shareAbortedSkipped, k.hidden(at) && k.records[at].part.marker != at)
	case l.ledger.decoded && !k.survives(at, k.state()):
		w.counts[shareCompactedSkipped]++
	default:
		return errors.New("it was not accepted, and has not failed or been removed")
	}
	return nil
}

// stateAt returns the state that a queue had after an entry, or nil.
func (l *shareLog) stateAt(q *shareQueue, i raftid.Index) *shareOffset {
	for _, o := range l.byID { // at most one matches
		if o.queue == q && o.began != 0 && o.began <= i && (o.ended == 0 || i < o.ended) {
			return o
		}
	}
	return nil
}

// checkSent checks an attempt. arrived is the event in which its session last added the partition,
// and others are that session's other locks.
func (l *shareLog) checkSent(a *shareAttempt, arrived int, others []*shareAttempt, applied raftid.Index) error {
	q := a.session.member.queue
	o := l.stateAt(q, applied)
	if o == nil {
		return errors.New("the group has no committed state")
	}
	r := o.recordAfter(a.offset, applied)
	if r == nil || a.count < 1 || a.count > len(r.delivered) || r.delivered[a.count-1] > applied {
		return errors.New("that delivery is not committed")
	}
	if o.retired != 0 && o.retired < arrived {
		return errors.New("its state ID was replaced before the session arrived")
	}

	if err := errors.Join(o.checkPredecessor(a.offset, applied), l.checkLocks(o, a)); err != nil {
		return err
	}

	a.under, a.record = o, r
	isLast := q.isLastAttempt
	l.world.countIf(shareLastAttempts, isLast(a))
	for _, other := range others {
		if other.under == o && (isLast(a) || isLast(other)) {
			return fmt.Errorf("a last attempt shares its session with another lock: offset %d with count %d", other.offset, other.count)
		}
	}

	switch before := r.sent; {
	case before == nil:
	case before.count == a.count:
		return errors.New("that delivery was sent before")
	case before.count > a.count:
		return nil // by a deposed leader
	case before.leader != a.leader:
		l.world.counts[shareLocksLost]++
	case !before.mayHaveFailed(a.sent):
		return fmt.Errorf("session %d has its lock until %v", before.session.ID, before.lockedUntil)
	case a.sent-before.sent < q.settings.Backoff.After(share.DeliveryCount(before.count)):
		return fmt.Errorf("its previous attempt began only %v earlier", a.sent-before.sent)
	case isLast(before):
		l.world.counts[shareExtraAttempts]++
	}
	r.sent = a
	return nil
}

// checkLocks checks that the leader of an attempt has room for its lock.
func (l *shareLog) checkLocks(o *shareOffset, a *shareAttempt) error {
	locks := int64(1)
	for _, r := range o.records[o.start-o.first:] {
		other := r.sent
		if other != nil && other.leader == a.leader && !other.mayHaveFailed(l.world.now) && !other.asked(share.Accept, share.Reject) {
			locks++
		}
	}

	l.world.countIf(shareLimitsReached, locks == o.queue.settings.MaxLocks)
	if locks > o.queue.settings.MaxLocks {
		return fmt.Errorf("%d other records are locked, which is the limit", locks-1)
	}
	return nil
}

// checkConfirmed checks an accept or a reject that has succeeded.
func (l *shareLog) checkConfirmed(a *shareAttempt, applied raftid.Index) error {
	r := a.record
	ended := r.failed
	if ended == 0 {
		ended = r.finished
	}

	switch {
	case r.confirmed:
		return errors.New("another acknowledgment has succeeded before")
	case ended == 0 || ended > applied:
		return errors.New("it is not committed")
	case a.count != len(r.delivered):
		return fmt.Errorf("the session had delivery %d of %d", a.count, len(r.delivered))
	}
	r.confirmed = true
	return nil
}

// checkReport checks that a reported start offset is committed.
func (l *shareLog) checkReport(p share.Position, applied raftid.Index) error {
	o := l.byID[p.ID]
	if o == nil || o.began == 0 || o.began > applied || p.Start < o.first || p.Start > o.next() {
		return fmt.Errorf("the reported position %x, %d is not committed", p.ID, p.Start)
	}

	for i, r := range o.records[:p.Start-o.first] {
		if r.finished == 0 || r.finished > applied {
			return fmt.Errorf("%s reports the start offset %d, but %d is unfinished", o.queue.name, p.Start, o.first+batch.Offset(i))
		}
	}
	return nil
}

// checkLetters checks that dead letters describe committed failures.
func (l *shareLog) checkLetters(letters share.DeadLetters, applied raftid.Index) error {
	o := l.byID[letters.ID]
	causes := map[uint64]share.Outcome{statusRejected: share.Rejected, statusExhausted: share.Exhausted}
	for _, f := range letters.Records {
		for at := f.First; at < f.Next; at++ {
			r := o.recordAfter(at, applied)
			committed := r != nil && r.failed != 0 && r.failed <= applied && causes[r.cause] == f.Cause && len(r.delivered) == int(f.Count)
			if !committed || f.Holds != (r.key != share.NoKey) || uint64(f.Retries) != r.retries {
				return fmt.Errorf("dead letters %+v of %s, but offset %d has no such committed failure: %+v", f, letters.Group, at, r)
			}
		}
	}
	return nil
}

// commitLetters commits the dead letters below an offset.
func (l *shareLog) commitLetters(letters share.DeadLetters, below batch.Offset) {
	o := l.byID[letters.ID]
	for _, f := range letters.Records {
		for at := f.First; at < min(f.Next, below); at++ {
			failure := share.Head{Offset: at, Retries: f.Retries}
			l.world.countIf(shareLettersRepeated, o.hasDeadLetter[failure])
			o.hasDeadLetter[failure] = true
		}
	}
}
