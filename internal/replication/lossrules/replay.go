package lossrules

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/lostrange"
	"github.com/oncemq/oncemq/internal/replication/appendtimes"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/replication/sharestate"
	"github.com/oncemq/oncemq/internal/replication/txnstate"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

var errUnknownEntry = errors.New("unknown entry")

// state follows a log without a replica, and must reach exactly the state that a replica does. A
// replica could do the same at its next start, but holds all the entries that it has yet to apply
// in memory, and these may be those of a whole partition.
type state struct {
	sections.State
	table *dedupe.Table
	next  batch.Offset
	// frame is the previous entry if that is a keys frame, and otherwise zero.
	frame keyrules.KeysFrame
}

// Load implements offlinelog.LossRules.
func (Rules) Load(snap snapshot.Snapshot) (raftlog.ReplayedState, error) { return load(snap) }

func load(snap snapshot.Snapshot) (*state, error) {
	table, err := dedupe.Parse(snap.Body)
	if err != nil {
		return nil, err
	}
	decoded, err := sections.Decode(snap.Sections)
	return &state{State: decoded, table: table, next: snap.NextOffset}, err
}

// Encode implements raftlog.ReplayedState.
func (s *state) Encode(snap *snapshot.Snapshot) {
	snap.Body = s.table.AppendTo(nil)
	snap.Sections = s.State.Encode()
}

// Apply implements raftlog.ReplayedState. A replica has applied the entries before, so they are valid.
func (s *state) Apply(e seglog.Entry, h batch.Header) error {
	frame := s.frame
	s.frame = keyrules.KeysFrame{}
	switch e.Kind {
	case seglog.KindBatch:
		if err := s.checkAppends(h.Identity()); err != nil {
			return err
		}
		s.table.Record(h.Identity(), h.BaseOffset, h.AppendTime())
		s.next = h.NextOffset()
		s.Keys.AddKeys(s.table.Clock(), frame.Len(), s.next)
		s.Keys.Count(frame.Counts)
		if h.Transactional() {
			if err := s.Transactions.ApplyBatch(h, e.Data); err != nil {
				return err
			}
		}
		sections.NoteGaps(&s.Gaps, s.table.Rules(), h, e.Data, &frame)
	case seglog.KindBegin, seglog.KindAborted, seglog.KindLogStart:
		return s.applyTransactionCommand(e)
	case seglog.KindKeySettings, seglog.KindKeys, seglog.KindDuplicates:
		return s.applyKeyCommand(e)
	case seglog.KindCompact:
		var err error
		s.Compaction, err = sections.ParseCompaction(e.Data)
		return err
	case seglog.KindLostRange:
		var err error
		s.Lost, err = lostrange.Parse(e.Data)
		return err
	case seglog.KindAppendTime:
		point, err := appendtimes.ParsePoint(e.Data)
		if err != nil {
			return err
		}
		s.AppendTimes = s.AppendTimes.With(point)
	case seglog.KindShare:
		frame, err := sharestate.ParseFrame(e.Data)
		if err != nil {
			return err
		}
		s.Shares.Apply(frame)
	default:
		return s.applyCommand(e)
	}
	return nil
}

func (s *state) checkAppends(id batch.Identity) error {
	if d := s.table.Decide(id); d.Outcome != dedupe.Append {
		return fmt.Errorf("batch %+v at offset %d contradicts the producer state: %v, %v", id, s.next, d.Outcome, d.Reason)
	}
	return nil
}

func (s *state) applyCommand(e seglog.Entry) error {
	switch {
	case e.Kind.KeepsDedupState():
	case e.Kind == seglog.KindClock && len(e.Data) == 8:
		s.table.SetClock(int64(binary.BigEndian.Uint64(e.Data)))
		s.Keys.Expire(s.table.Clock())
	case e.Kind == seglog.KindExpire || e.Kind == seglog.KindEvict:
		list, err := dedupe.ParseExpired(e.Data)
		s.table.Expire(list)
		return err
	case e.Kind == seglog.KindDigests:
		list, err := dedupe.ParseDigests(e.Data)
		s.table.KeepDigests(list)
		return err
	case e.Kind == seglog.KindRaiseWatermarks:
		s.table.RaiseAllWatermarks()
	case e.Kind == seglog.KindLeaderChange && len(e.Data) == 8:
		s.table.SetLeaderStart(batch.Offset(binary.BigEndian.Uint64(e.Data)))
	case e.Kind == seglog.KindRules && len(e.Data) == 2:
		return s.table.SetRules(binary.BigEndian.Uint16(e.Data))
	default:
		return fmt.Errorf("%w of kind %d with %d bytes at offset %d", errUnknownEntry, e.Kind, len(e.Data), s.next)
	}
	return nil
}

func (s *state) applyTransactionCommand(e seglog.Entry) error {
	switch {
	case e.Kind == seglog.KindBegin:
		b, err := txnstate.ParseBegin(e.Data)
		if err != nil {
			return err
		}
		return s.Transactions.Begin(b, s.next)
	case e.Kind == seglog.KindAborted:
		frame, err := txnstate.ParseFrame(e.Data)
		if err != nil {
			return err
		}
		s.Transactions.ApplyFrame(frame)
	case len(e.Data) == 8:
		logStart := batch.Offset(binary.BigEndian.Uint64(e.Data))
		s.Transactions.DropBefore(logStart)
		s.Gaps.SetLogStart(logStart)
		s.AppendTimes = s.AppendTimes.From(logStart)
	}
	return nil
}

func (s *state) applyKeyCommand(e seglog.Entry) error {
	switch e.Kind {
	case seglog.KindKeySettings:
		change, err := keyrules.ParseChange(e.Data)
		if err != nil {
			return err
		}
		if s.Keys == nil {
			s.Keys = keyrules.NewState()
		}
		s.Keys.Apply(change)
	case seglog.KindKeys:
		var err error
		s.frame, err = keyrules.ParseKeys(bytes.Clone(e.Data)) // the frame outlasts the entry
		return err
	default:
		frame, err := keyrules.ParseDuplicates(e.Data)
		if err == nil {
			err = s.checkAppends(frame.Identity)
		}
		if err != nil {
			return err
		}
		s.table.RecordDuplicates(frame.Identity, s.next, frame.Response)
		s.Keys.Count(frame.Counts)
	}
	return nil
}
