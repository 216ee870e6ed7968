package partition

import (
	"fmt"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Apply implements raftgroup.StateMachine.
func (sm *stateMachine) Apply(now time.Time, e *pb.Entry) error {
	c, isCommand := raftlog.DecodeCommand(e.GetData())
	var err error
	frame, framed := sm.takeKeysFrame(e)
	switch {
	case !isCommand && framed:
		err = sm.applyBatch(now, e, &frame)
	case !isCommand:
		err = sm.applyBatch(now, e, nil)
	case c.Version != 1:
		err = newerCommand(c, nil)
	case c.Kind == seglog.KindKeys:
		err = sm.applyKeysFrame(e, c)
	case c.Kind == seglog.KindDuplicates:
		err = sm.applyDuplicates(now, e, c)
	default:
		err = sm.applyCommand(now, c)
	}
	if err != nil {
		return err
	}
	if f := sm.flight.markApplied(seglog.Index(e.GetIndex()), batch.Term(e.GetTerm())); f != nil {
		sm.onApplied(f)
		f.late.stored()
		sm.shrinkCharge(&f.held, submissionBytes) // Raft no longer holds the batch
		sm.releaseReplicated()
	}
	return nil
}

// applyBatch repeats the deduplication decision (invariant 4) and advances the high watermark.
// frame is the keys frame directly before the batch, or nil.
func (sm *stateMachine) applyBatch(now time.Time, e *pb.Entry, frame *keyrules.KeysFrame) error {
	h, ok := batch.ParseHeader(e.GetData())
	invariant.Check(ok, "applied entry has no batch header")
	if h.BaseOffset != sm.highWatermark {
		return &MismatchError{Header: h, Detail: fmt.Sprintf("expected offset %d", sm.highWatermark)}
	}
	if frame != nil && !frame.Belongs(h) {
		return &MismatchError{Header: h, Detail: "the keys frame before it is that of another batch"}
	}
	id := h.Identity()
	if d := sm.table.Decide(id); d.Outcome != dedupe.Append {
		return &MismatchError{Header: h, Decision: d, Detail: fmt.Sprintf("%v, %v", d.Outcome, d.Reason)}
	}
	if h.Transactional() {
		if err := sm.txns.applied.ApplyBatch(h, e.GetData()); err != nil {
			return &MismatchError{Header: h, Detail: err.Error()}
		}
	}
	sm.savePriorWindow(now, e, id)
	sm.table.RecordWithTime(id, h.BaseOffset, h.AppendTime())
	sm.table.NoteArrival(id.ID, sm.logTime(now))
	sm.gaps.Applied(id)
	sm.highWatermark = h.NextOffset()
	sm.next = max(sm.next, sm.highWatermark)
	if sm.segmentClock < 0 {
		sm.segmentClock = sm.table.Clock()
	}
	if frame != nil {
		sm.addKeys(*frame, h)
	}
	return nil
}

// savePriorWindow must be called before e changes the window of the batch's producer.
func (sm *stateMachine) savePriorWindow(now time.Time, e *pb.Entry, id batch.Identity) {
	if sm.raft.IsReplicated() {
		sm.priorWindows.BeginTerm(batch.Term(e.GetTerm()), sm.highWatermark, now)
		sm.priorWindows.Save(sm.table, id.ID)
	}
}

// onApplied updates the pending state for an applied entry that this replica proposed. If the
// replica has stepped down since, its pending state no longer includes the entry.
func (sm *stateMachine) onApplied(f *inFlight) {
	leads := sm.stillLeads(f)
	if c, ok := f.command.(appliedObserver); ok {
		c.applied(sm, leads)
	}
	if f.isBatch() && leads {
		sm.pending.Applied(f.id)
		if f.keyed != nil {
			sm.keys.removeFromHead(f)
		}
	}
}

// stillLeads reports whether this replica is still the leader of the term in which it proposed f.
func (sm *stateMachine) stillLeads(f *inFlight) bool {
	return sm.raft.TermStart() > 0 && f.term == sm.raft.Term()
}

// MismatchError reports a committed entry that contradicts the partition's state (invariant 4).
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
	return fmt.Sprintf("committed batch at offset %d (producer %d epoch %d sequence %d, %d records) contradicts the partition state: %s",
		h.BaseOffset, h.ProducerID, h.ProducerEpoch, h.BaseSequence, h.Count, e.Detail)
}
