package partition

import (
	"fmt"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// This file takes the entries that the leader has decided on to Raft. An entry is first staged: it
// joins the next proposal, the queue in which its responses wait, and the pending state. Later in
// the same turn, proposeStaged hands all staged entries to Raft at once. If Raft drops them, they
// are withdrawn from all three places.
//
// Proposing does no I/O. Before the turn ends, raftgroup's Loop.advance sends the entries to the
// followers and passes them to raftlog.Writer. Later turns call back: Apply (apply.go) for each
// committed entry and, with several replicas, Replicated (acks.go) as their fsyncs become known.

// stageBatch adds a batch to the next proposal.
func (sm *stateMachine) stageBatch(now time.Time, s *Submission, d dedupe.Decision) {
	// The batch is recorded with the log time and the version of the deduplication rules that the
	// entries before it have set, so any such entries that are due go first.
	sm.stageClock(now, sm.settings.clockInterval())
	sm.stageRules(s.Header.Identity())

	entry := sm.assignOffsets(now, s, s.Batch, d)
	sm.addToProposal(s.Batch, entry)
}

// assignOffsets writes the next offset, the term and any log append time into data, which is the
// batch of s as it will be stored. The caller must pass the result to addToProposal.
func (sm *stateMachine) assignOffsets(now time.Time, s *Submission, data []byte, d dedupe.Decision) inFlight {
	// Sequences that already belong to another batch must not be stored again (reuse.go).
	if s.reused != nil {
		batch.ClearProducer(data)
	}

	if s.Mirror == nil { // a mirror keeps the timestamps of its source
		d.AppendTime = sm.setAppendTime(now, data)
	}
	base := sm.next
	batch.SetOffsetAndTerm(data, base, sm.raft.Term())

	sm.staged = append(sm.staged, s)
	return inFlight{
		base:       base,
		next:       base + batch.Offset(s.Header.LastOffsetDelta) + 1,
		id:         s.identity(),
		appendTime: d.AppendTime,
		response:   responseTo(s, Ack{Base: base, Decision: d}),
		held:       takeCharge(s),
		marker:     s.marker,
	}
}

// addToProposal stages an entry. The next decision already counts on it.
func (sm *stateMachine) addToProposal(data []byte, f inFlight) {
	sm.entries = append(sm.entries, &pb.Entry{Data: data})
	sm.flight.addStaged(f)
	sm.addToPending(&f)
}

// addToPending adds an in-flight entry to the pending state.
func (sm *stateMachine) addToPending(f *inFlight) {
	sm.next = f.next

	switch {
	case f.isBatch() && f.keyed == nil && f.marker == nil:
		sm.pending.Record(f.id, f.base, f.appendTime)
	case f.command != nil:
		f.command.addToPending(sm)
	case f.keyed != nil:
		if f.dropped() {
			sm.pending.RecordDuplicates(f.id, f.next, f.keyed.Response)
		} else {
			sm.pending.Record(f.id, f.base, f.appendTime)
		}
		sm.keys.AddPending(f.keyed, f.base, f.next, sm.pending.Clock())
	case f.marker != nil:
		sm.txns.pending.End(f.marker.ProducerID, f.marker.Commit, f.base)
	}
}

// resetPending forgets what addToPending has added, apart from the idempotency keys
// (keydedup.State.ResetPending).
func (sm *stateMachine) resetPending() {
	sm.pending = dedupe.NewPendingState(sm.table)
	sm.next = sm.highWatermark
	sm.proposedLogStart = sm.logStart
	sm.proposedLost = sm.lost
	sm.txns.pending = sm.txns.applied.Clone()
}

// proposeStaged proposes all staged entries.
func (sm *stateMachine) proposeStaged() {
	if len(sm.entries) == 0 {
		return
	}

	// Raft copies all entries or accepts none, so the submitters get their buffers back either way.
	first, err := sm.propose(sm.entries)
	for _, s := range sm.staged {
		s.Done.ReleaseBuffer()
	}

	if err == nil {
		// From here on the batches may be stored, and no error may tell a client otherwise.
		sm.flight.proposed(first, sm.raft.Term())
	} else {
		sm.withdrawProposal(fmt.Errorf("%w: %w", raftgroup.ErrNotLeader, err))
	}

	clear(sm.entries)
	clear(sm.staged)
	sm.entries = sm.entries[:0]
	sm.staged = sm.staged[:0]
}

// withdrawProposal takes back the staged entries after Raft has dropped the whole proposal.
func (sm *stateMachine) withdrawProposal(reason error) {
	// Retries of the staged batches, and fatal errors that counted on them, fail with them.
	sm.withdrawRetryComparisons(reason)
	withdrawn := sm.flight.withdraw()
	sm.abandonEntries(withdrawn, reason)
	sm.cancelRejectionsAfter(sm.raft.LastIndex(), reason)

	for _, f := range withdrawn {
		// Raft drops proposals during a leadership transfer. If that fails, the producer's later
		// batches arrive here with a sequence gap.
		if f.isBatch() && sm.raft.IsReplicated() {
			sm.expectRetry(f.id)
		}
		if c, ok := f.command.(withdrawnObserver); ok {
			c.withdrawn(sm, reason)
		}
	}

	// If the batches that wait for their keys stayed, each of their jobs could end in another
	// dropped settings entry.
	sm.keys.RejectQueued(reason)

	// The pending state cannot undo entries, so it is rebuilt from the table and the entries that
	// are still in flight.
	sm.keys.ResetPending()
	sm.resetPending()
	sm.flight.eachUnapplied(sm.addToPending)
}
