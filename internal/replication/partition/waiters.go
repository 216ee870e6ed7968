package partition

import (
	"bytes"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
)

// While nothing commits, clients time out and send more batches, and Raft keeps a copy of each. If
// a timeout freed a batch's part of the memory limit, those copies would grow without bound. So
// Cancel ends the response but never the entry, and a submission stays charged for what it keeps in
// memory: for its batch until that is applied, truncated or found to need no entry, and for
// submissionBytes while a response or an entry is left. A canceled batch of 1 MiB thus holds 1 MiB
// until Raft has settled it, while its retry, which adds no entry, holds 512 bytes once it has been
// compared with that batch.

// charge is the memory that a response or an entry in flight holds: bytes of the
// mailbox, or of the submitter's claim.
type charge struct {
	size  int
	claim memlimit.Claim
}

func chargeOf(s *Submission) charge {
	if s.Claim.Bytes() > 0 {
		return charge{claim: s.Claim}
	}
	return charge{size: s.held()}
}

// takeCharge is chargeOf for a submission that is decided. A response that waits is not charged for
// the keys, and must not keep them.
func takeCharge(s *Submission) charge {
	c := chargeOf(s)
	s.Keys = nil
	return c
}

// shrinkCharge reduces c to at most keep bytes.
func (sm *stateMachine) shrinkCharge(c *charge, keep int) {
	if c.size > keep {
		sm.freed += c.size - keep
		c.size = keep
	}
	c.claim.Shrink(int64(keep))
}

// Cancel ends the wait of a submission that Submit has accepted: s.Done gets ErrCanceled soon,
// unless it gets another result first. The batch is still decided, and may be stored. If the loop
// has not taken s yet, both methods of s.Done are called before Cancel returns.
//
// Cancel does not block, and may be called repeatedly and after Done. s must not be reused.
func (r *Replica) Cancel(s *Submission) {
	if r.loop == nil || s.canceled.Swap(true) {
		return
	}

	// A submission that is still in the mailbox leaves a copy in its place. Its buffer is then free
	// even if the loop hangs, and its producer's later batches find no sequence gap.
	if r.loop.Replace(func(queued *Submission) bool { return queued == s }, (*Submission).Detach) {
		s.endDetached()
		return
	}

	r.waiters.Add(taskEndCanceled, func() bool { return r.loop.Post(r.runWaiterTasks) })
}

// Detach returns a canceled submission with its own copy of the batch, which takes over the claim.
// The caller must own s, and then complete it.
func (s *Submission) Detach() *Submission {
	c := &Submission{
		Batch:          bytes.Clone(s.Batch),
		Header:         s.Header,
		MinTimestamp:   s.MinTimestamp,
		Acks:           s.Acks,
		Term:           s.Term,
		Invalid:        s.Invalid,
		End:            s.End,
		Mirror:         s.Mirror,
		Keyless:        s.Keyless,
		AnySize:        s.AnySize,
		Keys:           s.Keys,
		KeySource:      s.KeySource,
		KnownConflicts: slices.Clone(s.KnownConflicts),
		Probes:         s.Probes,
		Transaction:    s.Transaction,
		marker:         s.marker,
		reused:         s.reused,
		Claim:          s.Claim,
		StoredLate:     s.StoredLate,
		Done:           detached{},
	}
	c.canceled.Store(true)
	return c
}

func (s *Submission) endDetached() {
	s.Done.ReleaseBuffer()
	s.Done.Done(Ack{Base: -1, LogStart: -1, Err: ErrCanceled})
}

// detached is the Completion of a submission that nobody waits for.
type detached struct{}

// ReleaseBuffer implements Completion.
func (detached) ReleaseBuffer() {}

// Done implements Completion.
func (detached) Done(Ack) {}

// ExpectRetry reports a batch that got a retriable error without being submitted. Its producer's
// later batches then get retriable errors too, instead of a sequence error. That
// holds for every batch submitted after the call. ExpectRetry does not block.
func (r *Replica) ExpectRetry(id batch.Identity) {
	if r.loop == nil || id.ID < 0 {
		return
	}

	r.mu.Lock()
	if len(r.unsubmitted) < maxUnsubmitted {
		r.unsubmitted = append(r.unsubmitted, id)
	}
	r.mu.Unlock()

	r.waiters.Add(taskExpectRetries, func() bool { return r.loop.Post(r.runWaiterTasks) })
}

// maxUnsubmitted limits the calls of ExpectRetry that are kept for one turn. It is above five
// batches for each of 10,000 connections.
const maxUnsubmitted = 1 << 16

// The tasks of Replica.waiters.
const (
	taskEndCanceled = 1 << iota
	taskExpectRetries
)

// runWaiterTasks runs the work of Cancel and ExpectRetry on the loop goroutine.
func (r *Replica) runWaiterTasks(now time.Time) {
	tasks := r.waiters.Take()
	r.sm.raft.SetNow(now)

	r.mu.Lock()
	unsubmitted := r.unsubmitted
	r.unsubmitted = nil
	r.mu.Unlock()
	for _, id := range unsubmitted {
		r.sm.expectRetry(id)
	}

	if tasks&taskEndCanceled == 0 {
		return
	}
	held := r.loop.Held()
	for i, s := range held {
		held[i] = detachIfCanceled(s)
	}
	r.sm.endCanceled()
}

// detachIfCanceled returns what stays in a queue for an undecided submission, and responds to s if
// that is not s.
func detachIfCanceled(s *Submission) *Submission {
	if !s.canceled.Load() || s.Done == (detached{}) {
		return s
	}
	defer s.endDetached()
	return s.Detach()
}

// canceled reports whether w still waits although its submission is canceled.
func (w *response) canceled() bool { return w.done != nil && w.submission.canceled.Load() }

// endCanceled responds to the canceled submissions that wait, and drops what refers to them. Their
// entries stay in flight until they are applied or truncated.
func (sm *stateMachine) endCanceled() {
	end := func(w *response) (ended bool) {
		if w.canceled() {
			sm.respondError(w, ErrCanceled)
		}
		return w.done == nil
	}

	// A batch in flight may still be stored, and its submitter then hears of it by StoredLate.
	for i := sm.flight.first; i < len(sm.flight.queue); i++ {
		f := &sm.flight.queue[i]
		if f.response.canceled() {
			s := f.response.submission
			f.late = &lateBatch{header: s.Header, report: s.StoredLate}
			if f.dropped() {
				f.late.report = nil
			}
			if i < sm.flight.applied {
				f.late.stored()
			}
		}

		end(&f.response)
		f.retries = slices.DeleteFunc(f.retries, func(w response) bool { return end(&w) })
	}

	// These are decided and have no entry of their own, so nothing is left of them.
	sm.waitingRetries = slices.DeleteFunc(sm.waitingRetries, func(w waitingRetry) bool { return end(&w.response) })
	sm.rejections = slices.DeleteFunc(sm.rejections, func(v *pendingRejection) bool { return end(&v.response) })
	sm.endCanceledRetryComparisons()

	// Undecided batches keep their places as copies.
	sm.keys.EachQueued(func(b *keydedup.Batch) { *b = detachIfCanceled(submissionOf(b)).keyBatch() })
	sm.txns.eachJoin(func(j *joinCall) {
		for i := range j.parked {
			j.parked[i].s = detachIfCanceled(j.parked[i].s)
		}
	})

	// An applied entry may have lost its last waiter.
	sm.releaseReplicated()
}

// lateBatch is a batch in flight whose submission was canceled.
type lateBatch struct {
	header batch.Header
	report func(batch.Header) // Submission.StoredLate
}

// stored reports that the batch is applied. It does nothing on a nil lateBatch.
func (b *lateBatch) stored() {
	if b != nil && b.report != nil {
		b.report(b.header)
	}
}
