package raftlog

import (
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// AppendBatches durably appends batches without a producer ID to a Raft group that is not open,
// and sets their offsets and terms. It rejects a group with several members: only a single voter
// commits everything in its log when it starts. A crash leaves a prefix of the batches.
func AppendBatches(cfg Config, batches [][]byte) error {
	entries := make([]seglog.Entry, len(batches))
	for i, b := range batches {
		entries[i] = seglog.Entry{Kind: seglog.KindBatch, Data: b}
	}
	return appendAlone(cfg, entries)
}

// RaiseWatermarks durably marks all producers of a partition that is not open as possibly expired,
// because the end of its log may be lost. The term jumps as after DiscardCorrupt. Like
// AppendBatches, it rejects a group with several members.
func RaiseWatermarks(cfg Config) error {
	if err := appendAlone(cfg, []seglog.Entry{{Kind: seglog.KindRaiseWatermarks, Version: payloadVersion}}); err != nil {
		return err
	}
	return enterTerm(cfg, termAfterLoss(cfg))
}

func appendAlone(cfg Config, entries []seglog.Entry) error {
	l, _, err := OpenGroup(cfg)
	if err != nil {
		return err
	}
	err = l.appendAlone(entries)
	if err == nil {
		err = l.recordEnd()
	}
	if err := errors.Join(err, l.Close()); err != nil {
		return fmt.Errorf("append to group %d: %w", l.group, vfs.WrapDiskFull(err))
	}
	return nil
}

// recordEnd durably raises the recovery point to the synced end of the log. A start then notices if
// the segment is replaced with a copy that lacks what was appended.
func (l *Log) recordEnd() error {
	position, err := l.cfg.State.SetRecoveryPoint(l.group, l.segments.End())
	if err != nil {
		return err
	}
	return l.cfg.State.Sync(position)
}

func (l *Log) appendAlone(entries []seglog.Entry) error {
	if !l.cfg.Alone && (!l.snap.Members.IsOnly(uint64(l.cfg.Identity.Replica)) || l.LastMembershipEntry() > 0) {
		return errors.New("group has several replicas")
	}
	if err := l.cutToLog(); err != nil {
		return err
	}
	term, err := l.segments.Term(l.segments.LastIndex())
	if err != nil {
		return err
	}
	for _, e := range entries {
		e.Term = term
		if e.Kind == seglog.KindBatch {
			batch.SetOffsetAndTerm(e.Data, l.segments.NextOffset(), term)
		}
		if err := l.segments.Append([]seglog.Entry{e}); err != nil {
			return err
		}
	}
	return l.segments.Sync()
}

// AppendCommand durably appends a metadata command to a Raft group that is not open, and whose only
// member is this replica. It takes effect at the next start.
func AppendCommand(cfg Config, command []byte) error {
	l, _, err := OpenGroup(cfg)
	if err != nil {
		return err
	}
	term, err := l.segments.Term(l.segments.LastIndex())
	if err == nil {
		err = l.segments.Append([]seglog.Entry{{Kind: seglog.KindCommand, Version: payloadVersion, Term: term, Data: command}})
	}
	if err == nil {
		err = l.segments.Sync()
	}
	if err = errors.Join(err, l.Close()); err != nil {
		return fmt.Errorf("append to group %d: %w", l.group, vfs.WrapDiskFull(err))
	}
	return nil
}
