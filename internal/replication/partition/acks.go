package partition

import (
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// That a batch is a retry does not mean that its original is safe: the original may be only in this
// leader's memory. So a batch and its retries wait in the same place, the original's inFlight. They
// wait until it is committed and applied, whatever their acks, because a failover can drop any entry
// before that. With acks=all they also wait until min.insync.replicas replicas have fsynced it.
//
// A leader that steps down keeps its waiters. If it has proposed entry 9 in term 3 and applies that
// entry as a follower, they succeed, provided that a majority is enough for them. If entry 9 of
// term 4 replaces it, they get raftgroup.ErrLeadershipLost, and the producer asks the new leader.

// errReplicasUnknown ends the wait for min.insync.replicas on a replica that no longer leads.
var errReplicasUnknown = fmt.Errorf("%w: number of replicas that have the batch is unknown",
	raftgroup.ErrLeadershipLost)

// response is an Ack that has not been delivered yet.
type response struct {
	done       Completion  // nil once the response is released
	submission *Submission // nil likewise
	ack        Ack
	held       charge // nothing for a new batch, whose entry holds the charge
	// all is true for acks=all, which waits for min.insync.replicas besides the commit.
	all bool
}

func responseTo(s *Submission, ack Ack) response {
	if s.reused != nil && ack.Err == nil {
		ack.Reuse = ReuseDecidedByKeys
	}
	return response{done: s.Done, submission: s, ack: ack, all: s.Acks == -1}
}

// responseWithoutEntry is responseTo for a submission that adds no entry and has released its
// buffer. Only its overhead stays charged.
func (sm *stateMachine) responseWithoutEntry(s *Submission, ack Ack) response {
	w := responseTo(s, ack)
	w.held = takeCharge(s)
	sm.shrinkCharge(&w.held, submissionBytes)
	return w
}

// waitingRetry is a retry of an applied batch that is no longer in flight: an earlier leader stored
// it, or this leader did with different acks. The retry waits until index, an entry at or after the
// original, is on min.insync.replicas replicas.
type waitingRetry struct {
	response response
	index    raftid.Index
}

// awaitOriginal holds w, a retry with the decision d, until its original satisfies w's acks. d.Base
// is -1 for an applied batch whose offset is not known.
func (sm *stateMachine) awaitOriginal(id batch.Identity, d dedupe.Decision, w response) {
	f, applied := sm.findOriginal(id, d)
	switch {
	case f != nil && (w.all || !applied):
		// The original is not safe enough yet, so the retry shares its fate.
		f.retries = append(f.retries, w)
	case f != nil:
		// The commit is all that this retry asks for.
		sm.respond(&w)
	default:
		invariant.Check(d.Base < sm.highWatermark, "original of a retried batch is neither applied nor in flight")

		// The original is committed, but min.insync.replicas may ask for more than a majority. Its
		// index is no longer known, so the retry waits for the last applied entry.
		if w.all && sm.retryIndex() < sm.raft.Applied() {
			sm.waitingRetries = append(sm.waitingRetries, waitingRetry{response: w, index: sm.raft.Applied()})
			return
		}
		sm.respond(&w)
	}
}

// findOriginal returns the original of a retry with the decision d if that is in flight, and whether
// it is applied.
func (sm *stateMachine) findOriginal(id batch.Identity, d dedupe.Decision) (f *inFlight, applied bool) {
	if d.Dropped {
		return sm.flight.findDropped(id)
	}
	return sm.flight.find(d.Base)
}

// releaseCommitted responds to the waiters of an applied entry that do not have acks=all. They must
// not wait behind an earlier entry that lacks min.insync.replicas.
func (sm *stateMachine) releaseCommitted(f *inFlight) {
	f.eachResponse(func(w *response) {
		if !w.all {
			sm.respond(w)
		}
	})
}

// Replicated implements raftgroup.StateMachine. It responds to the batches and retries with acks=all
// that are now on enough disks.
func (sm *stateMachine) Replicated() {
	sm.releaseReplicated()
	for len(sm.waitingRetries) > 0 && sm.retryIndex() >= sm.waitingRetries[0].index {
		sm.respond(&sm.waitingRetries[0].response)
		sm.waitingRetries[0] = waitingRetry{}
		sm.waitingRetries = sm.waitingRetries[1:]
	}
}

func (sm *stateMachine) failWaitingRetries(reason error) {
	for i := range sm.waitingRetries {
		sm.respondError(&sm.waitingRetries[i].response, reason)
	}
	sm.waitingRetries = nil
}

// releaseReplicated responds for the entries that are applied and on enough replicas, and drops the
// applied ones without waiters.
func (sm *stateMachine) releaseReplicated() {
	for {
		// A replica that has stepped down hears no more from the followers, so it does not wait.
		enough := sm.raft.MinISRIndex()
		if !sm.raft.CaughtUp() {
			enough = raftgroup.MaxIndex
		}

		f, ok := sm.flight.pop(enough)
		if !ok {
			return
		}
		sm.shrinkCharge(&f.held, 0)

		// Such a replica knows only that a majority has the entry, which may be too few.
		sure := sm.stillLeads(&f) || sm.raft.MajoritySuffices()
		f.eachResponse(func(w *response) {
			if !sure {
				sm.respondError(w, errReplicasUnknown)
				return
			}
			sm.respond(w)
		})
	}
}

// eachResponse visits the responses that wait for the entry.
func (f *inFlight) eachResponse(visit func(*response)) {
	if !f.isBatch() {
		return
	}
	visit(&f.response)
	for i := range f.retries {
		visit(&f.retries[i])
	}
}

// respond queues w for delivery by Publish at the end of the turn, unless it was released already.
func (sm *stateMachine) respond(w *response) {
	if w.done == nil {
		return
	}

	w.ack.LogStart = sm.LogStart()
	sm.shrinkCharge(&w.held, 0)
	sm.responses = append(sm.responses, *w)

	w.done = nil
	w.submission = nil
}

// respondError queues w with an error, unless it was released already.
func (sm *stateMachine) respondError(w *response, reason error) {
	w.ack = Ack{Base: -1, Err: reason}
	sm.respond(w)
}

// abandonEntries fails the waiters of entries that this replica will not apply.
func (sm *stateMachine) abandonEntries(entries []inFlight, reason error) {
	for i := range entries {
		sm.shrinkCharge(&entries[i].held, 0)
		entries[i].eachResponse(func(w *response) { sm.respondError(w, reason) })
	}
}

// checkMinISR returns ErrNotEnoughReplicas if the ISR is too small for an acks=all batch.
func (sm *stateMachine) checkMinISR(now time.Time, acks int16) error {
	if acks != -1 {
		return nil
	}
	return sm.checkISR(now, sm.requiredISR())
}

// checkISR returns ErrNotEnoughReplicas if fewer than minInSync replicas are in sync.
func (sm *stateMachine) checkISR(now time.Time, minInSync int) error {
	if len(sm.raft.ISR()) >= minInSync {
		return nil
	}

	// A follower may have caught up since the ISR was last computed.
	sm.raft.UpdateISR(now)
	if len(sm.raft.ISR()) >= minInSync {
		return nil
	}
	return fmt.Errorf("%w: %d of %d", ErrNotEnoughReplicas, len(sm.raft.ISR()), minInSync)
}

// requiredISR returns min.insync.replicas, capped at the replication factor. That is the number of
// voters, except while a restored or recovered partition grows back.
func (sm *stateMachine) requiredISR() int {
	capped := sm.raft.MinISR()
	if capped >= sm.settings.MinInSync {
		return capped
	}
	return max(capped, min(sm.settings.MinInSync, sm.host.RecoveringReplicas()))
}

// retryIndex returns the last entry whose retries succeed with acks=all. There is none while a
// restored or recovered partition has too few voters.
func (sm *stateMachine) retryIndex() raftid.Index {
	if sm.raft.MinISR() < sm.requiredISR() {
		return 0
	}
	return sm.raft.MinISRIndex()
}
