package partition

import (
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/replication/reorder"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// answer is an Ack on its way out.
type response struct {
	done Completion // nil: it is out
	ack  Ack
	size int // bytes that the mailbox holds for it
	// all: it waits for the commit and min.insync.replicas, else for the leader's disk.
	all bool
}

func responseTo(s *Submission, ack Ack) response {
	return response{done: s.Done, size: s.held(), ack: ack, all: s.Acks == -1}
}

// inheritor is a retry of a batch that is applied and that nobody waits for any more: an earlier leader has stored it, or this
// one when it was sent with other acks. It waits for an entry behind its original to be on enough replicas.
type waitingRetry struct {
	response response
	index    seglog.Index
}

// wait has w wait for the batch at base, as long as a batch with w's acks would.
func (p *stateMachine) wait(base batch.Offset, w response) {
	f, onDisk := p.flight.find(base)
	switch {
	case f != nil && (w.all || !onDisk):
		f.retries = append(f.retries, w)
	case f != nil:
		p.respond(&w)
	default:
		invariant.Check(base < p.highWatermark, "the original of a retry is neither applied nor on its way")
		if w.all && p.MinISRIndex() < p.Applied() {
			p.waitingRetries = append(p.waitingRetries, waitingRetry{response: w, index: p.Applied()})
			return
		}
		p.respond(&w)
	}
}

// replicated implements machine.
func (p *stateMachine) Replicated() {
	for f := p.flight.nextFlushed(p.FlushedIndex()); f != nil; f = p.flight.nextFlushed(p.FlushedIndex()) {
		if !f.response.all && f.command == nil {
			f.heldBytes = f.response.size
			if f.index <= p.Applied() {
				f.heldBytes = submissionBytes
			}
			f.response.size -= f.heldBytes
		}
		f.each(func(w *response) {
			if !w.all {
				p.respond(w)
			}
		})
	}
	p.releaseReplicated()
	for len(p.waitingRetries) > 0 && p.MinISRIndex() >= p.waitingRetries[0].index {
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

// settle answers for the entries that are applied and on enough replicas, and is done with those that nobody waits for. Of
// those of a replica that has stepped down since, on how many they are is not known.
func (p *stateMachine) releaseReplicated() {
	for {
		enough := p.MinISRIndex()
		if !p.CaughtUp() {
			enough = raftgroup.MaxIndex
		}
		f, ok := p.flight.pop(enough)
		if !ok {
			return
		}
		p.freed += f.heldBytes
		sure := p.stillLeads(&f) || p.MajoritySuffices()
		f.each(func(w *response) {
			if w.all && !sure {
				p.respondError(w, fmt.Errorf("%w: on how many replicas it is stored is not known", raftgroup.ErrLeadershipLost))
				return
			}
			p.respond(w)
		})
	}
}

// each visits the answers that wait for an entry.
func (f *inFlight) each(visit func(*response)) {
	if f.command != nil {
		return
	}
	visit(&f.response)
	for i := range f.retries {
		visit(&f.retries[i])
	}
}

// release answers, unless the answer is out.
func (p *stateMachine) respond(w *response) {
	if w.done == nil {
		return
	}
	w.ack.LogStart = p.LogStart()
	p.responses = append(p.responses, *w)
	w.done = nil
}

// end answers with an error, unless the answer is out.
func (p *stateMachine) respondError(w *response, reason error) {
	if w.done == nil {
		return
	}
	w.ack = Ack{Base: -1, LogStart: p.LogStart(), Err: reason}
	p.responses = append(p.responses, *w)
	w.done = nil
}

// abandon ends those who wait for entries that will not be applied, or not here.
func (p *stateMachine) abandon(entries []inFlight, reason error) {
	for i := range entries {
		p.freed += entries[i].heldBytes
		entries[i].each(func(w *response) { p.respondError(w, reason) })
	}
}

// short says that too few replicas are in sync for a batch that waits for all of them.
func (p *stateMachine) checkMinISR(now time.Time, acks int16) error {
	minInSync := p.settings.MinInSync
	if acks != -1 || len(p.ISR()) >= minInSync {
		return nil
	}
	if p.UpdateISR(now); len(p.ISR()) >= minInSync {
		return nil
	}
	return fmt.Errorf("%w: %d of %d", ErrNotEnoughReplicas, len(p.ISR()), minInSync)
}

// firstEver is the entry with which the first leader of a group begins: its birth stands at index 1.
const firstLeaderIndex seglog.Index = 2

// lead implements machine: all that was stored is applied, and nothing is on its way.
func (p *stateMachine) StartServing() {
	invariant.Check(p.flight.empty(), "entries of an earlier term are in flight when a leader begins to serve")
	p.head, p.next, p.proposedLogStart = dedupe.NewPendingState(p.table), p.highWatermark, p.logStart
	p.clockApplied = p.Now()
	if p.MultiVoter() && p.TermStart() > firstLeaderIndex {
		p.failoverGrace = reorder.NewFailoverGrace(p.Now())
		p.priorWindows.BeginTerm(p.Term(), p.highWatermark, p.Now())
	}
}

// follow implements machine. What Raft has accepted may still be committed, so it stays in flight.
func (p *stateMachine) StepDown() {
	p.head, p.next, p.proposedLogStart = dedupe.NewPendingState(p.table), p.highWatermark, p.logStart
	p.releaseReplicated()
	p.cancelRejectionsAfter(0, raftgroup.ErrNotLeader)
	p.failWaitingRetries(fmt.Errorf("%w: on how many replicas it is stored is not known", raftgroup.ErrLeadershipLost))
	p.failDeletions(raftgroup.ErrLeadershipLost)
}

// cutOff implements machine.
func (p *stateMachine) Truncate(from seglog.Index) {
	gone := p.flight.truncate(from)
	for i := range gone {
		if f := &gone[i]; f.awaited() { // its producer sends it again
			p.expectRetry(f.id)
		}
	}
	p.abandon(gone, raftgroup.ErrLeadershipLost)
}

// parse implements machine.
func (p *stateMachine) ParseSnapshot(body []byte) (any, error) { return dedupe.Parse(body) }

// install implements machine.
func (p *stateMachine) Restore(now time.Time, b raftlog.Snapshot, parsed any) {
	p.table = parsed.(*dedupe.Table)
	p.highWatermark, p.logStart, p.firstRetained = b.NextOffset, b.LogStart, p.Log().Segments().FirstOffset()
	p.head, p.next, p.proposedLogStart = dedupe.NewPendingState(p.table), p.highWatermark, p.logStart
	p.clockApplied, p.inheritedClock, p.segmentClock = now, p.table.Clock(), -1
	p.firstBatches, p.priorWindows = reorder.PendingFirstBatches{}, reorder.PriorTermWindows{} // the entries that would have ended them are never applied here
	p.startMoved = true
	p.SetDiverged(false)
}
