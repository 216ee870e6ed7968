package partition

import (
	"fmt"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Apply implements raftgroup.StateMachine. It runs on every replica, and again after a restart for
// the entries that follow the snapshot.
func (sm *stateMachine) Apply(now time.Time, e *pb.Entry) error {
	if err := sm.applyEntry(now, e); err != nil {
		return err
	}

	// Only the replica that proposed the entry has it in flight, with the responses that wait.
	f := sm.flight.markApplied(raftid.Index(e.GetIndex()), batch.Term(e.GetTerm()))
	if f == nil {
		return nil
	}

	sm.onApplied(f)
	f.late.stored() // reports a batch whose producer has stopped waiting

	sm.shrinkCharge(&f.held, submissionBytes) // Raft no longer holds the batch
	sm.releaseCommitted(f)
	sm.releaseReplicated()
	return nil
}

// applyEntry changes the committed state, in the same way on every replica.
func (sm *stateMachine) applyEntry(now time.Time, e *pb.Entry) error {
	c, isCommand := raftlog.DecodeCommand(e.GetData())
	frame, hasKeys := sm.keys.TakeFrame(raftid.Index(e.GetIndex()))

	switch {
	case !isCommand && !hasKeys:
		return sm.applyBatch(now, e, nil)
	case !isCommand:
		return sm.applyBatch(now, e, &frame)
	case c.Version != 1:
		return newerCommand(c, nil)
	case c.Kind == seglog.KindKeys:
		return sm.applyKeysFrame(e, c)
	case c.Kind == seglog.KindDuplicates:
		return sm.applyDuplicates(now, e, c)
	default:
		return sm.applyCommand(now, c)
	}
}

// applyBatch records a committed batch in the producer state, and advances the high watermark.
// frame is the keys frame directly before the batch, or nil.
func (sm *stateMachine) applyBatch(now time.Time, e *pb.Entry, frame *keyrules.KeysFrame) error {
	h, ok := batch.ParseHeader(e.GetData())
	invariant.Check(ok, "applied entry has no batch header")

	// All checks come before the first change, so that an error leaves the state as it was.
	if h.BaseOffset != sm.highWatermark {
		return &MismatchError{Header: h, Detail: fmt.Sprintf("expected offset %d", sm.highWatermark)}
	}
	if frame != nil && !frame.Belongs(h) {
		return &MismatchError{Header: h, Detail: "the keys frame before it is that of another batch"}
	}

	// Every replica repeats the leader's decision. With another outcome, its producer state could
	// not be trusted to recognize retries.
	id := h.Identity()
	d := sm.table.Decide(id)
	if d.Outcome != dedupe.Append {
		return &MismatchError{Header: h, Decision: d, Detail: fmt.Sprintf("%v, %v", d.Outcome, d.Reason)}
	}
	if h.Transactional() {
		if err := sm.txns.applied.ApplyBatch(h, e.GetData()); err != nil {
			return &MismatchError{Header: h, Detail: err.Error()}
		}
	}

	if d.Reason == dedupe.NewEpoch {
		sm.noteNewEpoch(h)
	}

	// From here on this replica recognizes a retry of the batch, should it ever lead.
	sm.savePriorWindow(now, e, id)
	sm.table.Record(id, h.BaseOffset, h.AppendTime())
	sm.table.NoteArrival(id.ID, sm.logTime(now))
	sm.sequenceGaps.Applied(id)

	sections.NoteGaps(&sm.offsetGaps, sm.table.Rules(), h, e.GetData(), frame)
	if h.HasGaps() {
		sm.sparseEnd = h.NextOffset()
	}
	sm.highWatermark = h.NextOffset()
	sm.next = max(sm.next, sm.highWatermark) // a leader's proposals may be further ahead
	sm.segmentAge.add(h, now, sm.table.Clock())
	sm.appendTimes.latest = now

	if frame != nil {
		sm.keys.ApplyBatch(*frame, h, sm.table.Clock())
	}
	return nil
}

// savePriorWindow keeps a producer's window from before its first batch under a new leader, for
// retries that still wait at the old one. It must be called before e changes that window.
func (sm *stateMachine) savePriorWindow(now time.Time, e *pb.Entry, id batch.Identity) {
	if sm.raft.IsReplicated() {
		sm.priorWindows.BeginTerm(batch.Term(e.GetTerm()), sm.highWatermark, now)
		sm.priorWindows.Save(sm.table, id.ID)
	}
}

// onApplied updates the pending state for an applied entry that this replica proposed.
func (sm *stateMachine) onApplied(f *inFlight) {
	// If the replica has stepped down since, its pending state no longer includes the entry.
	leads := sm.stillLeads(f)
	if c, ok := f.command.(appliedObserver); ok {
		c.applied(sm, leads)
	}

	if f.isBatch() && leads {
		sm.pending.Applied(f.id)
		if f.keyed != nil {
			sm.keys.RemovePending(f.keyed, f.next)
		}
	}
}

// stillLeads reports whether this replica is still the leader of the term in which it proposed f.
func (sm *stateMachine) stillLeads(f *inFlight) bool {
	return sm.raft.TermStart() > 0 && f.term == sm.raft.Term()
}

// MismatchError reports a committed entry that contradicts the partition's state. It takes the
// replica offline.
type MismatchError struct {
	// Header is the batch's header. Its Size is 0 if the entry is not a batch.
	Header   batch.Header
	Decision dedupe.Decision
	Detail   string
}

func (e *MismatchError) Error() string {
	h := e.Header
	if h.Size == 0 {
		return "committed entry contradicts the partition state: " + e.Detail
	}
	return fmt.Sprintf("committed batch at offset %d (producer %d epoch %d sequence %d, %d records) "+
		"contradicts the partition state: %s",
		h.BaseOffset, h.ProducerID, h.ProducerEpoch, h.BaseSequence, h.Count, e.Detail)
}
