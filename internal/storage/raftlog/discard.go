package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// This file removes the end of a corrupt log. Package offlinelog decides what goes, but the removal
// runs under an intent, which OpenGroup must be able to finish.

// BeginDiscard records the intent to remove the entries from index from on. The record carries the
// log start in its otherwise unused term field, because the entry that set it may be among them.
func (c Closed) BeginDiscard(from raftid.Index, logStart batch.Offset) error {
	group := c.Identity.Group
	intent := statefile.Intent{Kind: statefile.IntentDiscard, Index: from, Term: uint64(logStart)}
	if active, pending := c.State.Pending(group); pending && active != intent {
		// The log was corrupted further since an interrupted attempt.
		if err := c.State.Finish(group, seglog.RecoveryPoint{}); err != nil {
			return err
		}
	}
	return c.State.Begin(intent, group)
}

// DiscardLogStart returns the log start of a pending BeginDiscard, or 0.
func (c Closed) DiscardLogStart() batch.Offset {
	if active, pending := c.State.Pending(c.Identity.Group); pending && active.Kind == statefile.IntentDiscard {
		return batch.Offset(active.Term)
	}
	return 0
}

// ExecuteDiscard executes the intent to remove the entries from index from on. It is idempotent.
func (c Closed) ExecuteDiscard(from raftid.Index) error {
	cfg := Config(c)
	if err := seglog.DiscardCorrupt(cfg.segments(), from); err != nil {
		return err
	}
	if err := c.QuarantineSnapshots(func(index raftid.Index) bool { return index >= from }); err != nil {
		return err
	}
	segments, err := openRest(cfg)
	if err != nil {
		return err
	}
	err = appendClosingEntries(cfg, segments, c.DiscardLogStart())
	end := segments.End()
	if err = errors.Join(err, segments.Close()); err != nil {
		return err
	}
	return cfg.State.FinishDiscard(cfg.Identity.Group, end)
}

// appendClosingEntries durably restores the membership and the log start, and marks all producers
// as possibly expired.
func appendClosingEntries(cfg Config, segments *seglog.Log, logStart batch.Offset) error {
	term, err := segments.Term(segments.LastIndex())
	if err != nil {
		return err
	}
	if err := rollToSnapshot(cfg, segments); err != nil {
		return err
	}
	entries, err := soleVoterEntries(cfg, term)
	if err != nil {
		return err
	}
	if logStart = min(logStart, segments.NextOffset()); logStart > 0 {
		payload := binary.BigEndian.AppendUint64(nil, uint64(logStart))
		entries = append(entries, seglog.Entry{Kind: seglog.KindLogStart, Version: payloadVersion, Term: term, Data: payload})
	}
	entries = append(entries, seglog.Entry{Kind: seglog.KindRaiseWatermarks, Version: payloadVersion, Term: term})
	if err := segments.Append(entries); err != nil {
		return err
	}
	return segments.Sync()
}

// rollToSnapshot starts a segment for a snapshot at the end of the log, whose own segment was
// removed.
func rollToSnapshot(cfg Config, segments *seglog.Log) error {
	indexes, err := snapshot.List(cfg.FS, cfg.Dir)
	if err == nil && slices.Contains(indexes, segments.LastIndex()) {
		err = segments.Roll()
	}
	return err
}

// openRest opens the last remaining segment, or creates one after the newest snapshot. It ignores
// the recovery point, which may name a segment that was replaced; seglog.DiscardCorrupt has
// verified the entries.
func openRest(cfg Config) (*seglog.Log, error) {
	left, err := segmentNames(cfg)
	if err != nil {
		return nil, err
	}
	if len(left) > 0 {
		segments, _, err := seglog.Open(cfg.segments(), seglog.OpenOptions{SameBoot: cfg.SameBoot, From: left[len(left)-1]})
		return segments, err
	}
	found, err := findSnapshots(cfg)
	if err != nil {
		return nil, err
	}
	return seglog.Create(cfg.segments(), found.newest.Index+1, found.newest.Term, found.newest.NextOffset)
}

// QuarantineSnapshots durably renames the snapshots that which selects.
func (c Closed) QuarantineSnapshots(which func(raftid.Index) bool) error {
	indexes, err := snapshot.List(c.FS, c.Dir)
	if err != nil {
		return err
	}
	for _, index := range indexes {
		if !which(index) {
			continue
		}
		if err := vfs.Quarantine(c.FS, snapshot.Path(c.Dir, index)); err != nil {
			return fmt.Errorf("quarantine snapshot: %w", err)
		}
	}
	return c.FS.SyncDir(c.Dir)
}
