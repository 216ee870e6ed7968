package sim

import (
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharequeue"
)

// This file serves the requests of share sessions as the broker's handlers do, and records what the
// partition tells them.

// heldBackWait is how long a fetch still waits after it is told that its own locks hold it back.
const heldBackWait = 50 * time.Millisecond

// shareSession is a member's session at one replica.
type shareSession struct {
	sharequeue.Session
	member  *shareMember
	replica *member
	arrived int // the event that last added the partition
	ended   bool
	// held and muted implement sharequeue.Holder.
	held  int64
	muted time.Duration

	// asked counts the acknowledgments that may have been applied.
	asked map[shareAsk]int
	// latest has the latest attempt of each offset, and locks includes all that are still locked.
	latest map[batch.Offset]*shareAttempt
	locks  []*shareAttempt
}

func (s *shareSession) Locks() int64           { return s.held }
func (*shareSession) NoteExpiry(time.Duration) {}
func (s *shareSession) Paused() time.Duration  { return s.muted }
func (*shareSession) Excused() bool            { return false }

func (s *shareSession) AddLocks(n int64) {
	if s.held += n; s.held < 0 {
		s.member.world.fail("group %d: session %d has %d locks", s.replica.spec.group, s.ID, s.held)
	}
}

// mute pauses the session, which makes its locks last longer.
func (s *shareSession) mute(d time.Duration) {
	s.muted += d
	for _, a := range s.locks {
		if s.member.world.now < a.lockedUntil {
			s.member.world.counts[shareLocksMuted]++
			a.lockedUntil += d
		}
	}
}

// shareAsk is the acknowledgment of one offset.
type shareAsk struct {
	offset batch.Offset
	kind   share.AckType
}

func (s *shareSession) end() {
	s.member.world.trace.add(s.member.world.now, "g%d: session %d ends", s.replica.spec.group, s.ID)
	s.ended = true
	s.replica.partition.Shares().EndSession(s.Session)
	s.replica.wake()
}

// shareRequest is a ShareFetch, or a ShareAcknowledge if fetch is zero.
type shareRequest struct {
	session *shareSession
	acks    []share.Ack
	fetch   sharequeue.Fetch
	exact   bool
	respond func()

	open    int  // the parts that have not ended: the acknowledgments and the fetch
	waiting bool // the fetch waits for a turn

	acquired  []share.Acquired
	notLeader bool
}

func (r *shareRequest) asks() iter.Seq[shareAsk] {
	return func(yield func(shareAsk) bool) {
		for _, ack := range r.acks {
			for at := ack.First; at < ack.Next; at++ {
				if !yield(shareAsk{at, ack.Type}) {
					return
				}
			}
		}
	}
}

func (r *shareRequest) serve() {
	s, w, m := r.session, r.session.member.world, r.session.replica
	if s.ended {
		return
	}
	defer m.wake()
	w.trace.add(w.now, "g%d: session %d of %s at %d acknowledges %v and fetches %d",
		m.spec.group, s.ID, s.Group, m.process.node.id, r.acks, r.fetch.MaxRecords)

	var acknowledgment *sharequeue.Acknowledgment
	if len(r.acks) > 0 {
		r.open++
		acknowledgment = r.acknowledgment()
	}
	if r.fetch.MaxRecords == 0 {
		m.partition.Shares().Acknowledge(*acknowledgment)
		return
	}

	if r.fetch.Added {
		s.arrived = w.trace.steps
	}
	r.open++
	r.waiting = true
	r.fetch.Offer = r.offer
	m.process.later(r.fetch.MaxWait+2*w.swarm.Turn, r.stopWaiting)
	m.partition.Shares().Fetch(acknowledgment, r.fetch)
}

// endPart ends the acknowledgments or the fetch.
func (r *shareRequest) endPart(err error) {
	r.notLeader = r.notLeader || errors.Is(err, share.ErrNotLeader)
	if r.open--; r.open == 0 {
		r.respond()
	}
}

func (r *shareRequest) stopWaiting() {
	if r.waiting {
		r.waiting = false
		r.endPart(nil)
	}
}

// submitted notes a call that the replica must complete once. It returns the function to call then,
// whose argument says whether the call has taken effect.
func (s *shareSession) submitted() (completed func(effective bool)) {
	w, p := s.member.world, s.replica.process
	staleUntil, done := p.node.staleUntil, false
	p.waiting++

	return func(effective bool) {
		stale := p.node.stale() && staleUntil == p.node.staleUntil
		w.countIf(shareStaleRequests, stale)
		switch {
		case done:
			w.fail("node %d: a call of session %d is completed twice", p.node.id, s.ID)
		case stale && effective:
			w.fail("node %d: a call of session %d takes effect while the metadata is stale", p.node.id, s.ID)
		}
		done = true
		p.waiting--
	}
}

func (r *shareRequest) acknowledgment() *sharequeue.Acknowledgment {
	s, w := r.session, r.session.member.world
	for ask := range r.asks() {
		s.asked[ask]++
	}
	completed, began := s.submitted(), w.now

	return &sharequeue.Acknowledgment{Session: s.Session, Acks: r.acks, Done: func(err error) {
		w.trace.add(w.now, "g%d: the acknowledgments of session %d end: %v", s.replica.spec.group, s.ID, err)
		completed(err == nil)

		switch {
		case err == nil:
			for ask := range r.asks() {
				s.confirm(ask, began)
			}
		case errors.Is(err, share.ErrNotLocked), errors.Is(err, share.ErrDiskFull):
			w.countIf(shareAcksRejected, errors.Is(err, share.ErrNotLocked))
			w.countIf(shareAcksWithoutSpace, errors.Is(err, share.ErrDiskFull))
			for ask := range r.asks() {
				s.asked[ask]--
			}
		case !errors.Is(err, share.ErrNotLeader):
			w.fail("group %d: acknowledge: %v", s.replica.spec.group, err)
		}
		r.endPart(err)
	}}
}

// confirm records the success of an acknowledgment that was made at a time.
func (s *shareSession) confirm(ask shareAsk, made time.Duration) {
	w, m, a := s.member.world, s.replica, s.latest[ask.offset]
	switch {
	case a == nil:
		w.fail("group %d: session %d has acknowledged offset %d, which it never got", m.spec.group, s.ID, ask.offset)
	case ask.kind == share.Renew:
		w.counts[shareRenewals]++
		a.lockedUntil = max(a.lockedUntil, made+s.member.queue.settings.LockDuration)
	case ask.kind == share.Accept, ask.kind == share.Reject:
		m.checkAfterTurn(func(applied raftid.Index) error {
			if err := m.spec.ledger.shares.checkConfirmed(a, applied); err != nil {
				return fmt.Errorf("the acknowledgment of offset %d by session %d succeeds, but %w", a.offset, s.ID, err)
			}
			return nil
		})
	}
}

// offer implements sharequeue.Fetch.Offer.
func (r *shareRequest) offer(o sharequeue.Offer) bool {
	w, p := r.session.member.world, r.session.replica.process
	switch {
	case !r.waiting:
		return false
	case o.HeldBack:
		w.counts[shareFetchesHeldBack]++
		p.later(heldBackWait, r.stopWaiting)
		return true
	case o.Invited: // even a busy member comes back at once, and the queue must then give it nothing
		r.fetch.Mode = sharequeue.Reserved
		r.fetch.Added = false
		p.later(w.pace(w.swarm.Turn), r.fetchAgain)
		return true
	}

	r.waiting = false
	if o.Err != nil || o.NoLastAttempt {
		r.endPart(o.Err)
		return true
	}

	// A slow read loses its turn, and what it has read may be gone when it asks for the locks.
	pause := func() time.Duration {
		if w.fault(20) {
			return w.lateness()
		}
		return w.pace(w.swarm.Turn)
	}
	p.later(pause(), func() {
		a, delay := r.read(o), pause()
		if a.Secret.Exists() && len(a.Read) > 0 && w.swarm.ResetOffsets > 0 && w.fault(15) {
			delay += r.session.resetTo(a.Read[0].First)
		}
		p.later(delay, func() { r.acquire(a) })
	})
	return true
}

// resetTo has an operator reset the session's group to where it has just read, so that the read seems to
// fit although its keys have the old secret. It returns about how long the leader needs to learn of that.
func (s *shareSession) resetTo(start batch.Offset) time.Duration {
	w := s.member.world
	w.storeShareOffset(s.member.queue, start, start)
	w.maintainShares()
	return w.between(2*w.swarm.Latency, 4*w.swarm.Latency)
}

func (r *shareRequest) fetchAgain() {
	if m := r.session.replica; r.waiting && !r.session.ended {
		m.partition.Shares().Fetch(nil, r.fetch)
		m.wake()
	}
}

// read reads a turn, and finds the offsets that have records and, if it is asked to, their keys.
func (r *shareRequest) read(o sharequeue.Offer) sharequeue.Acquisition {
	s, w, m := r.session, r.session.member.world, r.session.replica
	a := sharequeue.Acquisition{Session: s.Session, Secret: o.Secret, MaxRecords: r.fetch.MaxRecords, Exact: r.exact, LastAttempt: o.LastAttempt}
	if m.closed || m.partition.Status().HighWatermark > m.spec.ledger.high { // only a corrupt replica has had these entries
		return a
	}

	// A read may end with its range or with its last batch, and its response may be full after any range.
	wholeBatches := w.chance(500)
	var end batch.Offset
	for _, wanted := range o.Turn {
		wanted.First = max(wanted.First, end)
		if wanted.Len() > 0 && (len(a.Read) == 0 || !w.chance(50)) {
			end = r.readRange(o, wanted, wholeBatches, &a)
		}
	}
	return a
}

// readRange adds the first offsets of a range to an Acquisition, and returns their end.
func (r *shareRequest) readRange(o sharequeue.Offer, wanted share.Range, wholeBatches bool, a *sharequeue.Acquisition) batch.Offset {
	w, m, from := r.session.member.world, r.session.replica, wanted.First
	bytes, err := m.partition.Shares().TurnBytes(wanted, 256<<w.rng.IntN(6))
	if m.checkReadError(from, err); err != nil {
		return from
	}

	consume := w.consumeBatches
	switch {
	case m.spec.ledger.decoded && o.ReadCommitted:
		consume = w.consumeCommitted
	case m.spec.ledger.decoded:
		consume = w.consumeKeyed
	}

	// The ranges are as long as batches, but the leader cannot tell that they end elsewhere.
	k := m.spec.ledger.keyed
	next := consume(m, from, bytes, func(at batch.Offset) {
		isMarker := m.spec.ledger.decoded && k.hidden(at) && k.records[at].part.marker == at
		if isMarker || at >= wanted.Next && !wholeBatches {
			return
		}

		if last := len(a.Records) - 1; at > from && last >= 0 && a.Records[last].Next == at && at%maxRecords != 0 {
			a.Records[last].Next++
		} else {
			a.Records = append(a.Records, share.Range{First: at, Next: at + 1})
		}
		if o.Secret.Exists() {
			a.Keys = append(a.Keys, w.keyHash(o.Secret, at))
		}
	})

	if !wholeBatches {
		next = min(next, wanted.Next)
	}
	if next > from {
		a.Read = append(a.Read, share.Range{First: from, Next: next})
	}
	return next
}

// consumeBatches is consumeKeyed for a partition without gaps.
func (w *world) consumeBatches(m *member, from batch.Offset, most int, see func(batch.Offset)) batch.Offset {
	next := w.consume(m, from, most)
	for at := from; at < next; at++ {
		see(at)
	}
	return next
}

func (r *shareRequest) acquire(a sharequeue.Acquisition) {
	s, w, m := r.session, r.session.member.world, r.session.replica
	if s.ended {
		return
	}

	q := s.member.queue
	o := m.spec.ledger.shares.groups[q.name]
	w.countIf(shareScansOutdated, a.Secret.Exists() && o != nil && o.order != nil && o.order.secret != a.Secret)
	if w.swarm.PauseShares > 0 && w.fault(10) { // before the locks are taken, or during their commit
		w.after(w.between(0, w.swarm.Flush), func() { w.pauseShares(q) })
	}

	completed := s.submitted()
	a.Done = func(acquired []share.Acquired, err error) bool {
		w.trace.add(w.now, "g%d: session %d has read %v, and acquires %v: %v", m.spec.group, s.ID, a.Read, acquired, err)
		completed(len(acquired) > 0)
		if w.countIf(sharePausesMet, w.paused(q)); len(acquired) > 0 && w.paused(q) {
			w.fail("group %d: session %d gets %v while %s is paused", m.spec.group, s.ID, acquired, q.name)
		}

		// The request may have run out of time meanwhile.
		sends := len(acquired) > 0 && !w.fault(30)
		if w.countIf(shareDeliveriesUnsent, !sends && len(acquired) > 0); sends {
			r.acquired = acquired
			s.send(a, acquired)
		}
		r.endPart(err)
		return sends
	}
	m.partition.Shares().Acquire(a)
	m.wake()
}

// send records the attempts of a delivery.
func (s *shareSession) send(asked sharequeue.Acquisition, acquired []share.Acquired) {
	w, m, records := s.member.world, s.replica, 0
	s.locks = slices.DeleteFunc(s.locks, func(a *shareAttempt) bool {
		return a.leader != m.shareHost || a.mayHaveFailed(w.now) || a.asked(share.Accept, share.Reject)
	})

	for _, r := range acquired {
		for at := r.First; at < r.Next; at++ {
			records++
			wasRead := slices.ContainsFunc(asked.Records, func(read share.Range) bool { return read.First <= at && at < read.Next })
			if !wasRead || asked.Exact && records > asked.MaxRecords {
				w.fail("group %d: session %d acquires %v, but has asked for %d of %v", m.spec.group, s.ID, acquired, asked.MaxRecords, asked.Records)
			}
			s.addAttempt(at, int(r.Count))
		}
	}
}

func (s *shareSession) addAttempt(at batch.Offset, count int) {
	w, m := s.member.world, s.replica
	a := &shareAttempt{
		session: s, leader: m.shareHost, offset: at, count: count,
		sent: w.now, lockedUntil: w.now + s.member.queue.settings.LockDuration,
	}
	arrived, others := s.arrived, slices.Clone(s.locks)
	s.latest[at] = a
	s.locks = append(s.locks, a)

	m.checkAfterTurn(func(applied raftid.Index) error {
		if err := m.spec.ledger.shares.checkSent(a, arrived, others, applied); err != nil {
			return fmt.Errorf("session %d of %s gets offset %d with count %d, but %w", s.ID, s.Group, at, count, err)
		}
		return nil
	})
}
