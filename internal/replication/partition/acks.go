package partition

import (
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// That a batch is a retry does not mean that its original is safe: the original may be only in this
// leader's memory. So a batch and its retries wait in the same place, the original's inFlight. With
// acks=all they wait until it is applied and fsynced on min.insync.replicas replicas, and with
// acks=1 until the leader has fsynced it.
//
// A leader that steps down keeps its waiters. If it has proposed entry 9 in term 3 and applies that
// entry as a follower, they succeed, provided that a majority is enough for them. If entry 9 of
// term 4 replaces it, they get raftgroup.ErrLeadershipLost, and the producer asks the new leader.

// response is an Ack that has not been delivered yet.
type response struct {
	done       Completion  // nil once the response is released
	submission *Submission // nil likewise
	ack        Ack
	held       charge // nothing for a new batch, whose entry holds the charge
	// all is true for acks=all, which waits for the commit and min.insync.replicas. Other responses
	// wait only for the leader's fsync.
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
func (p *stateMachine) responseWithoutEntry(s *Submission, ack Ack) response {
	w := responseTo(s, ack)
	w.held = takeCharge(s)
	p.shrink(&w.held, submissionBytes)
	return w
}

// waitingRetry is a retry of an applied batch that is no longer in flight: an earlier leader stored
// it, or this leader did with different acks. The retry waits until index, an entry at or after the
// original, is on min.insync.replicas replicas.
type waitingRetry struct {
	response response
	index    seglog.Index
}

// wait holds w, a retry with the decision d, until its original satisfies w's acks. d.Base is -1
// for an applied batch whose offset is not known.
func (p *stateMachine) wait(id batch.Identity, d dedupe.Decision, w response) {
	f, onDisk := p.findOriginal(id, d)
	switch {
	case f != nil && (w.all || !onDisk):
		f.retries = append(f.retries, w)
	case f != nil:
		p.respond(&w)
	default:
		invariant.Check(d.Base < p.highWatermark, "original of a retried batch is neither applied nor in flight")
		if w.all && p.retryIndex() < p.raft.Applied() {
			p.waitingRetries = append(p.waitingRetries, waitingRetry{response: w, index: p.raft.Applied()})
			return
		}
		p.respond(&w)
	}
}

// findOriginal returns the original of a retry with the decision d if that is in flight, and whether
// this leader has fsynced it.
func (p *stateMachine) findOriginal(id batch.Identity, d dedupe.Decision) (f *inFlight, onDisk bool) {
	if d.Dropped {
		return p.flight.findDropped(id)
	}
	return p.flight.find(d.Base)
}

// Replicated implements raftgroup.StateMachine.
func (p *stateMachine) Replicated() {
	for f := p.flight.nextFlushed(p.raft.FlushedIndex()); f != nil; f = p.flight.nextFlushed(p.raft.FlushedIndex()) {
		f.each(func(w *response) {
			if !w.all {
				p.respond(w)
			}
		})
	}
	p.releaseReplicated()
	for len(p.waitingRetries) > 0 && p.retryIndex() >= p.waitingRetries[0].index {
		p.respond(&p.waitingRetries[0].response)
		p.waitingRetries[0] = waitingRetry{}
		p.waitingRetries = p.waitingRetries[1:]
	}
}

func (p *stateMachine) failWaitingRetries(reason error) {
	for i := range p.waitingRetries {
		p.respondError(&p.waitingRetries[i].response, reason)
	}
	p.waitingRetries = nil
}

// releaseReplicated responds for the entries that are applied and on enough replicas, and drops
// those without waiters. A replica that has stepped down cannot tell how many replicas have them.
func (p *stateMachine) releaseReplicated() {
	for {
		enough := p.raft.MinISRIndex()
		if !p.raft.CaughtUp() {
			enough = raftgroup.MaxIndex
		}
		f, ok := p.flight.pop(enough)
		if !ok {
			return
		}
		p.shrink(&f.held, 0)
		sure := p.stillLeads(&f) || p.raft.MajoritySuffices()
		f.each(func(w *response) {
			if w.all && !sure {
				p.respondError(w, fmt.Errorf("%w: number of replicas that have the batch is unknown", raftgroup.ErrLeadershipLost))
				return
			}
			p.respond(w)
		})
	}
}

// each visits the responses that wait for the entry.
func (f *inFlight) each(visit func(*response)) {
	if !f.isBatch() {
		return
	}
	visit(&f.response)
	for i := range f.retries {
		visit(&f.retries[i])
	}
}

// respond queues w for delivery, unless it was released already.
func (p *stateMachine) respond(w *response) {
	if w.done == nil {
		return
	}
	w.ack.LogStart = p.LogStart()
	p.shrink(&w.held, 0)
	p.responses = append(p.responses, *w)
	w.done, w.submission = nil, nil
}

// respondError queues w with an error, unless it was released already.
func (p *stateMachine) respondError(w *response, reason error) {
	w.ack = Ack{Base: -1, Err: reason}
	p.respond(w)
}

// abandon fails the waiters of entries that this replica will not apply.
func (p *stateMachine) abandon(entries []inFlight, reason error) {
	for i := range entries {
		p.shrink(&entries[i].held, 0)
		entries[i].each(func(w *response) { p.respondError(w, reason) })
	}
}

// checkMinISR returns ErrNotEnoughReplicas if the ISR is too small for an acks=all batch.
func (p *stateMachine) checkMinISR(now time.Time, acks int16) error {
	if acks != -1 {
		return nil
	}
	return p.checkISR(now, p.requiredISR())
}

// checkISR returns ErrNotEnoughReplicas if fewer than minInSync replicas are in sync.
func (p *stateMachine) checkISR(now time.Time, minInSync int) error {
	if len(p.raft.ISR()) >= minInSync {
		return nil
	}
	p.raft.UpdateISR(now)
	if len(p.raft.ISR()) >= minInSync {
		return nil
	}
	return fmt.Errorf("%w: %d of %d", ErrNotEnoughReplicas, len(p.raft.ISR()), minInSync)
}

// requiredISR returns min.insync.replicas, capped at the replication factor. That is the number of
// voters, except while a restored or recovered partition grows back.
func (p *stateMachine) requiredISR() int {
	capped := p.raft.MinISR()
	if capped >= p.settings.MinInSync {
		return capped
	}
	return max(capped, min(p.settings.MinInSync, p.host.RecoveringReplicas()))
}

// retryIndex returns the last entry whose retries succeed with acks=all. There is none while a
// restored or recovered partition has too few voters.
func (p *stateMachine) retryIndex() seglog.Index {
	if p.raft.MinISR() < p.requiredISR() {
		return 0
	}
	return p.raft.MinISRIndex()
}
