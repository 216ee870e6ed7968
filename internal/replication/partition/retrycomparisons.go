package partition

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// This file holds the batches with remembered sequences while a job compares them with their
// originals (original.go). The producer state knows nothing about a batch's content while the log
// has it (digests.go), so a new batch costs nothing for this, and any replica can compare.
//
// A batch keeps the decision that it got on arrival. Deciding again after the job could fail a true
// retry, because later batches may have pushed its original out of the window. That decision holds
// until the leader steps down or withdraws the original, and the batch then gets a retriable error.

// A job takes no further batch once it has this many, or has copied this many bytes.
const (
	maxComparedBatches = 256
	maxComparedBytes   = 4 << 20
)

// retryComparisons is a leader's list of batches that wait for a retry comparison. Their charges
// bound it (waiters.go).
type retryComparisons struct {
	waiting []*retryComparison // in call order
	// producers counts the waiting batches of each producer.
	producers map[batch.ProducerID]int
	postponed postponedRetries
	running   bool                               // a KeyCompare job
	logs      [RetryChanged + 1]loglimit.Limiter // by Reuse
}

// retryComparison is a batch with the sequences of the original that its decision names.
type retryComparison struct {
	s        *Submission // nil once it has left the list
	decision dedupe.Decision
	// awaited is the entry that must be written before the original can be read, or 0. A retry
	// could not be acknowledged any sooner.
	awaited raftid.Index
	// kept is the digest of the original with which the batch's job has started, or zero.
	kept keyrules.Digest
}

// comparisonResult is what compareWithOriginal has returned.
type comparisonResult struct {
	likeness keyrules.Likeness
	err      error
}

// useRetryComparisons returns sm.retryComparisons, which a partition gets with its first retry.
func (sm *stateMachine) useRetryComparisons() *retryComparisons {
	if sm.retryComparisons == nil {
		sm.retryComparisons = new(retryComparisons)
		for i := range sm.retryComparisons.logs {
			sm.retryComparisons.logs[i].Interval = reportInterval
		}
	}
	return sm.retryComparisons
}

// has reports whether a batch of the producer waits. It may be called on nil.
func (c *retryComparisons) has(id batch.ProducerID) bool { return c != nil && c.producers[id] > 0 }

// take removes the batches that match from the list, and returns copies of their elements in order.
// It may be called on nil.
func (c *retryComparisons) take(match func(*retryComparison) bool) (taken []retryComparison) {
	if c == nil {
		return nil
	}

	c.waiting = slices.DeleteFunc(c.waiting, func(w *retryComparison) bool {
		if !match(w) {
			return false
		}
		taken = append(taken, *w)
		id := w.s.Header.ProducerID
		c.producers[id]--
		if c.producers[id] == 0 {
			delete(c.producers, id)
		}
		w.s = nil
		return true
	})

	if len(c.waiting) == 0 { // a failover can bring many thousands at once
		c.waiting, c.producers = nil, nil
	}
	return taken
}

func (c *retryComparisons) takeAll() []retryComparison {
	return c.take(func(*retryComparison) bool { return true })
}

// queueRetryComparison makes a batch wait until a job has compared it with the original that d
// names.
func (sm *stateMachine) queueRetryComparison(s *Submission, d dedupe.Decision) {
	c := sm.useRetryComparisons()
	if c.producers == nil {
		c.producers = map[batch.ProducerID]int{}
	}
	c.producers[s.Header.ProducerID]++
	w := &retryComparison{s: s, decision: d, awaited: sm.unwrittenOriginal(s.Header.Identity(), d)}
	c.waiting = append(c.waiting, w)
}

// unwrittenOriginal returns 0 if this replica's log has the original of a retry. Otherwise it
// returns the original's index or, if that is staged, the index of the last staged entry.
func (sm *stateMachine) unwrittenOriginal(id batch.Identity, d dedupe.Decision) raftid.Index {
	switch f, _ := sm.findOriginal(id, d); {
	case f == nil:
		return 0
	case f.index == 0:
		return sm.raft.LastIndex() + raftid.Index(len(sm.entries))
	case f.index <= sm.writtenIndex():
		return 0
	default:
		return f.index
	}
}

// writtenIndex returns the last entry that a job can read from this leader's log.
func (sm *stateMachine) writtenIndex() raftid.Index {
	return max(sm.raft.Applied(), sm.raft.FlushedIndex())
}

// startRetryComparisons starts a job for the batches whose originals are written. It runs at the
// end of each turn.
func (r *Replica) startRetryComparisons() {
	sm := r.sm
	c := sm.retryComparisons
	if c == nil || c.running || len(c.waiting) == 0 {
		return
	}

	// The job gets copies, because a submission can be canceled at any time.
	var started []*retryComparison
	var retries []retry
	copied := 0
	for _, w := range c.waiting {
		if len(started) == maxComparedBatches || copied >= maxComparedBytes {
			break
		}
		if w.awaited <= sm.writtenIndex() {
			w.kept = sm.keptDigest(w)
			started = append(started, w)
			retries = append(retries, retry{data: bytes.Clone(w.s.Batch), header: w.s.Header, decision: w.decision, kept: w.kept})
			copied += len(w.s.Batch)
		}
	}
	if len(started) == 0 {
		return
	}

	c.running = true
	rules := retryRules{keys: sm.settings.Keys, scheme: sm.keys.Pending().Scheme()}
	r.host.RunKeyJob(keydedup.JobCompare, func() {
		results := make(map[*retryComparison]comparisonResult, len(started))
		var failure error
		for i, w := range started {
			likeness, err := r.compareWithOriginal(retries[i], rules)
			results[w] = comparisonResult{likeness: likeness, err: err}
			failure = cmp.Or(failure, err)
		}

		r.loop.Post(func(now time.Time) {
			sm.logFailedRetryComparison(now, failure)
			sm.finishRetryComparisons(now, results)
		})
	})
}

// keptDigest returns the digest that the producer state has of the original of w, or zero.
func (sm *stateMachine) keptDigest(w *retryComparison) keyrules.Digest {
	digest, _ := sm.pending.Digest(w.s.Header.Identity(), w.decision.Last)
	return keyrules.Digest(digest)
}

// logFailedRetryComparison logs why a job could not compare a batch, unless err is nil.
func (sm *stateMachine) logFailedRetryComparison(now time.Time, err error) {
	if err == nil {
		return
	}
	if suppressed, ok := sm.retryComparisons.logs[ReuseUnknown].Allow(now); ok {
		sm.logger.Warn("failed to compare a batch with its original", "error", err, "suppressed", suppressed)
	}
}

// finishRetryComparisons decides on the batches of a job that still wait.
func (sm *stateMachine) finishRetryComparisons(now time.Time, results map[*retryComparison]comparisonResult) {
	sm.raft.SetNow(now)
	sm.retryComparisons.running = false

	// An original may have been removed before the job could read it. The next job has its digest,
	// and repeats all comparisons to keep their order.
	if slices.ContainsFunc(sm.retryComparisons.waiting, func(w *retryComparison) bool {
		return results[w].likeness == keyrules.UnknownRecords && w.kept == (keyrules.Digest{}) && sm.keptDigest(w) != w.kept
	}) {
		return
	}

	var found []comparisonResult
	compared := sm.retryComparisons.take(func(w *retryComparison) bool {
		result, ok := results[w]
		if ok {
			found = append(found, result)
		}
		return ok
	})

	for i, w := range compared {
		if errors.Is(found[i].err, ErrOriginalUnreadable) {
			sm.respondUnreadable(w.s, w.decision)
			continue
		}

		sm.retryComparisons.postponed.remove(w.s.Header.Identity())
		switch found[i].likeness {
		case keyrules.SameRecords:
			sm.acknowledgeRetry(w.s, w.decision, NotReused)
		case keyrules.ChangedHeaders:
			sm.acknowledgeRetry(w.s, w.decision, RetryChanged)
		case keyrules.ChangedPayloads, keyrules.ChangedKeys:
			sm.logChangedRetry(now, w.s, w.decision)
			sm.acknowledgeRetry(w.s, w.decision, RetryChanged)
		case keyrules.UnknownRecords:
			sm.acknowledgeRetry(w.s, w.decision, ReuseUnknown)
		case keyrules.OtherRecords:
			sm.decideReused(now, w.s, w.decision)
		}
	}

	// The producers' later batches may have waited in the queue for these results.
	if sm.keys != nil {
		sm.keys.DecideQueued(now)
	}
}

// withdrawRetryComparisons rejects the waiting batches whose originals Raft has dropped.
func (sm *stateMachine) withdrawRetryComparisons(reason error) {
	staged := sm.retryComparisons.take(func(w *retryComparison) bool { return w.awaited > sm.raft.LastIndex() })
	for _, w := range staged {
		sm.reject(w.s, Ack{Err: reason})
	}
}

// abandonRetryComparisons responds to all waiting batches of a leader that steps down. Their
// originals may be stored, so the error must leave that open.
func (sm *stateMachine) abandonRetryComparisons() {
	for _, w := range sm.retryComparisons.takeAll() {
		reason := fmt.Errorf("%w: cannot compare the retry with its original", raftgroup.ErrLeadershipLost)
		sm.rejectRetriable(w.s, reason)
	}
}

// failRetryComparisons responds to the waiting batches of a replica that has gone offline, as it
// does to later ones.
func (sm *stateMachine) failRetryComparisons() {
	for _, w := range sm.retryComparisons.takeAll() {
		if errors.Is(sm.raft.Offline(), raftgroup.ErrStopped) {
			sm.reject(w.s, Ack{Err: raftgroup.ErrStopped})
		} else {
			sm.respondUnreadable(w.s, w.decision)
		}
	}
}

// endCanceledRetryComparisons responds to the waiting batches that are canceled, and drops them.
func (sm *stateMachine) endCanceledRetryComparisons() {
	canceled := sm.retryComparisons.take(func(w *retryComparison) bool { return w.s.canceled.Load() })
	for _, w := range canceled {
		sm.reject(w.s, Ack{Err: ErrCanceled})
	}

	// The queue may wait for one of them. It goes on later, because DecideQueued may be the caller.
	if len(canceled) > 0 && sm.keys != nil {
		sm.raft.Defer(sm.keys.DecideQueued)
	}
}
