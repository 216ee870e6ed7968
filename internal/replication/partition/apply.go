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
func (p *stateMachine) Apply(now time.Time, e *pb.Entry) error {
	c, isCommand := raftlog.DecodeCommand(e.GetData())
	var err error
	frame, framed := p.takeKeysFrame(e)
	switch {
	case !isCommand && framed:
		err = p.applyBatch(now, e, &frame)
	case !isCommand:
		err = p.applyBatch(now, e, nil)
	case c.Version != 1:
		err = newerCommand(c, nil)
	case c.Kind == seglog.KindKeys:
		err = p.applyKeysFrame(e, c)
	case c.Kind == seglog.KindDuplicates:
		err = p.applyDuplicates(now, e, c)
	default:
		err = p.applyCommand(now, c)
	}
	if err != nil {
		return err
	}
	if f := p.flight.markApplied(seglog.Index(e.GetIndex()), batch.Term(e.GetTerm())); f != nil {
		p.onApplied(f)
		f.late.stored()
		p.shrink(&f.held, submissionBytes) // Raft no longer holds the batch
		p.releaseReplicated()
	}
	return nil
}

// applyBatch repeats the deduplication decision (invariant 4) and advances the high watermark.
// frame is the keys frame directly before the batch, or nil.
func (p *stateMachine) applyBatch(now time.Time, e *pb.Entry, frame *keyrules.KeysFrame) error {
	h, ok := batch.ParseHeader(e.GetData())
	invariant.Check(ok, "applied entry has no batch header")
	if h.BaseOffset != p.highWatermark {
		return &MismatchError{Header: h, Detail: fmt.Sprintf("expected offset %d", p.highWatermark)}
	}
	if frame != nil && !frame.Belongs(h) {
		return &MismatchError{Header: h, Detail: "the keys frame before it is that of another batch"}
	}
	id := h.Identity()
	if d := p.table.Decide(id); d.Outcome != dedupe.Append {
		return &MismatchError{Header: h, Decision: d, Detail: fmt.Sprintf("%v, %v", d.Outcome, d.Reason)}
	}
	if h.Transactional() {
		if err := p.txns.applied.ApplyBatch(h, e.GetData()); err != nil {
			return &MismatchError{Header: h, Detail: err.Error()}
		}
	}
	p.savePriorWindow(now, e, id)
	p.table.RecordWithTime(id, h.BaseOffset, h.AppendTime())
	p.table.NoteArrival(id.ID, p.logTime(now))
	p.gaps.Applied(id)
	p.highWatermark = h.NextOffset()
	p.next = max(p.next, p.highWatermark)
	if p.segmentClock < 0 {
		p.segmentClock = p.table.Clock()
	}
	if frame != nil {
		p.addKeys(*frame, h)
	}
	return nil
}

// savePriorWindow must be called before e changes the window of the batch's producer.
func (p *stateMachine) savePriorWindow(now time.Time, e *pb.Entry, id batch.Identity) {
	if p.raft.IsReplicated() {
		p.priorWindows.BeginTerm(batch.Term(e.GetTerm()), p.highWatermark, now)
		p.priorWindows.Save(p.table, id.ID)
	}
}

// onApplied updates the pending state for an applied entry that this replica proposed. If the
// replica has stepped down since, its pending state no longer includes the entry.
func (p *stateMachine) onApplied(f *inFlight) {
	leads := p.stillLeads(f)
	if c, ok := f.command.(appliedObserver); ok {
		c.applied(p, leads)
	}
	if f.isBatch() && leads {
		p.pending.Applied(f.id)
		if f.keyed != nil {
			p.keys.untrack(f)
		}
	}
}

// stillLeads reports whether this replica is still the leader of the term in which it proposed f.
func (p *stateMachine) stillLeads(f *inFlight) bool {
	return p.raft.TermStart() > 0 && f.term == p.raft.Term()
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
