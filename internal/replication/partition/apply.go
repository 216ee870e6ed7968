package partition

import (
	"encoding/binary"
	"fmt"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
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
		err = newerCommand(c)
	case c.Kind == seglog.KindKeySettings || c.Kind == seglog.KindKeys || c.Kind == seglog.KindDuplicates:
		err = p.applyKeyCommand(now, e, c)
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
	p.savePriorWindow(now, e, id)
	p.table.RecordWithTime(id, h.BaseOffset, h.AppendTime())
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

func newerCommand(c raftlog.Command) error {
	return fmt.Errorf("%w: kind %d version %d, payload of %d bytes", raftgroup.ErrNewerLog, c.Kind, c.Version, len(c.Payload))
}

func (p *stateMachine) applyCommand(now time.Time, c raftlog.Command) error {
	number := int64(-1)
	if len(c.Payload) == 8 {
		number = int64(binary.BigEndian.Uint64(c.Payload))
	}
	switch {
	case c.Kind == seglog.KindClock && number >= 0:
		p.table.SetClock(number)
		p.appliedKeys().Expire(p.table.Clock())
		p.clockApplied = now
		if !p.raft.Ready() {
			p.inheritedClock = p.table.Clock()
		}
	case c.Kind == seglog.KindExpire || c.Kind == seglog.KindEvict:
		list, err := dedupe.ParseExpired(c.Payload)
		if err != nil {
			return fmt.Errorf("%w: %w", newerCommand(c), err)
		}
		p.table.Expire(list)
		p.priorWindows.ProducersRemoved(list)
	case c.Kind == seglog.KindLogStart && number >= 0:
		if batch.Offset(number) > p.highWatermark {
			return &MismatchError{Detail: fmt.Sprintf("log start %d above the high watermark %d", number, p.highWatermark)}
		}
		p.logStart = max(p.logStart, batch.Offset(number))
		p.startMoved = true
	case c.Kind == seglog.KindChecksum && len(c.Payload) == 8:
		p.verifyChecksum(now, uint64(number))
	case c.Kind == seglog.KindRaiseWatermarks && len(c.Payload) == 0:
		p.table.RaiseAllWatermarks()
		// The loss may have replaced the state, which the checksums before it then do not describe.
		p.comparison = Comparison{}
		p.raft.SetDiverged(false)
	case c.Kind == seglog.KindLeaderChange && number >= 0:
		if batch.Offset(number) > p.highWatermark {
			return &MismatchError{Detail: fmt.Sprintf("leader change at %d above the high watermark %d", number, p.highWatermark)}
		}
		p.table.SetLeaderStart(batch.Offset(number))
	case c.Kind == seglog.KindCompact:
		compaction, err := raftlog.ParseCompaction(c.Payload)
		if err != nil {
			return newerCommand(c)
		}
		return p.applyCompact(compaction)
	case c.Kind == seglog.KindRules && len(c.Payload) == 2:
		if err := p.table.SetRules(binary.BigEndian.Uint16(c.Payload)); err != nil {
			return fmt.Errorf("%w: %w", raftgroup.ErrNewerLog, err)
		}
	default:
		return newerCommand(c)
	}
	return nil
}

// onApplied updates the pending state for an applied entry that this replica proposed. If the
// replica has stepped down since, its pending state no longer includes the entry.
func (p *stateMachine) onApplied(f *inFlight) {
	leads := p.stillLeads(f)
	switch c := f.command; {
	case c == nil:
		if leads {
			p.pending.Applied(f.id)
		}
		if f.keyed != nil && leads {
			p.keys.untrack(f)
		}
	default:
		if c.remove != nil {
			p.host.ProducersRemoved(len(c.remove), c.kind == seglog.KindEvict)
			if leads {
				p.pending.ExpireApplied(c.remove)
			}
		}
		if c.applied != nil {
			c.applied()
		}
	}
}

// stillLeads reports whether this replica is still the leader of the term in which it proposed f.
func (p *stateMachine) stillLeads(f *inFlight) bool {
	return p.raft.TermStart() > 0 && f.term == p.raft.Term()
}

// Snapshot implements raftgroup.StateMachine.
func (p *stateMachine) Snapshot() raftgroup.Snapshot {
	p.segmentClock = -1
	s := raftgroup.Snapshot{
		LogStart: p.logStart, NextOffset: p.highWatermark, Compaction: p.compaction,
		Body: p.table.Clone(), Size: tableBytes + p.table.Producers()*producerBytes + p.table.TimedProducers()*appendTimesBytes,
	}
	p.snapshotKeys(&s)
	return s
}

// A cloned table takes about producerBytes per producer, appendTimesBytes more for each with log
// append times, and tableBytes for its expiry watermarks. Its encoding is never larger.
const (
	producerBytes    = 176
	appendTimesBytes = 88
	tableBytes       = 10 << 10
)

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
