package offlinelog

import (
	"errors"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// This file gives a log that has lost its beginning a snapshot at its new start. Without one, no
// backup and no new replica could get its first records.
//
// Suppose that entry 150 is corrupt, and that the snapshots are those after entries 99, 199 and
// 299. The state after entry 150 is lost with the entries before it, so it is derived from the
// snapshot at 199. A replay from there does not quite give that snapshot again: a producer's window
// lacks the batches before entry 151, for example. A new replica would thus differ from one that
// has loaded the snapshot at 299. So the snapshots at 199 and 299 are replaced with the results of
// that replay.

// hasStart reports whether a valid snapshot precedes all the records of a run that the log has to
// supply.
func (i *Inspection) hasStart(cfg raftlog.Config, run seglog.Run) bool {
	_, atStart := i.snapshotAtStart(cfg, run)
	return atStart || slices.ContainsFunc(i.Snapshots, func(b SnapshotInspection) bool {
		return i.isInside(b, run) && b.snap.NextOffset <= max(i.neededFrom(), run.FirstOffset)
	})
}

// isInside reports whether b is the valid snapshot of a segment that starts after a run's first
// entry.
func (i *Inspection) isInside(b SnapshotInspection, run seglog.Run) bool {
	return b.Err == nil && run.First <= b.Index && b.Index < run.Next && slices.ContainsFunc(i.Log.Segments, b.snap.MatchesSegment)
}

// rewind writes the snapshot at the start of the kept run, unless an interrupted call has, and
// replaces the later ones. The run must start a segment.
func (i *Inspection) rewind(cfg raftlog.Config, rules LossRules) error {
	run := i.plan.run
	starts, err := raftlog.NewSalvage(cfg).Starts()
	if err != nil {
		return err
	}
	var start seglog.SegmentInfo
	for _, s := range starts {
		if s.First <= run.Next && s.FirstOffset <= max(i.neededFrom(), run.FirstOffset) {
			start = s
		}
	}
	var later []raftid.Index
	for _, b := range i.Snapshots {
		if i.isInside(b, run) && b.Index >= start.First {
			later = append(later, b.Index)
		}
	}
	if !i.hasStart(cfg, run) {
		err = i.writeRewound(cfg, rules, start, later[0])
	}
	if err == nil && len(later) > 0 {
		err = replaySnapshots(cfg, rules, start.First-1, later)
	}
	if err != nil {
		return fmt.Errorf("write the snapshots from entry %d on: %w", start.First, err)
	}
	return nil
}

// writeRewound derives the snapshot of a segment from the later one at index last.
func (i *Inspection) writeRewound(cfg raftlog.Config, rules LossRules, start seglog.SegmentInfo, last raftid.Index) error {
	later, err := raftlog.Closed(cfg).Snapshot(last)
	if err != nil {
		return err
	}
	snap, membersChange := later, false
	snap.Index, snap.Term, snap.NextOffset = start.First-1, start.PreviousTerm, start.FirstOffset
	snap.LogStart, snap.KeysNeeded = min(max(i.LogStart, i.Loss.Kept().First), snap.NextOffset), min(later.KeysNeeded, snap.NextOffset)
	state, err := rules.Rewind(later, snap.NextOffset, i.Loss, func(visit func(seglog.Entry, batch.Header) error) error {
		return walkEntries(cfg, start.First, last, func(_ raftid.Index, e seglog.Entry, h batch.Header) error {
			if e.Kind == seglog.KindConfChangeV2 && !membersChange {
				change, err := snapshot.DecodeChange(e.Data)
				if err != nil {
					return err
				}
				snap.Members, membersChange = raftlog.Closed(cfg).PlaceholderMembers(change), true
			}
			return visit(e, h)
		})
	})
	if err != nil {
		return err
	}
	state.Encode(&snap)
	return snapshot.Write(cfg.FS, cfg.Dir, snap)
}

// replaySnapshots replays the log from the snapshot at index from, and puts the resulting state and
// membership into the snapshots at the ascending indexes later.
func replaySnapshots(cfg raftlog.Config, rules LossRules, from raftid.Index, later []raftid.Index) error {
	replayed, err := raftlog.Closed(cfg).Snapshot(from)
	if err != nil {
		return err
	}
	state, err := rules.Load(replayed)
	if err != nil {
		return err
	}
	return walkEntries(cfg, from+1, later[len(later)-1], func(index raftid.Index, e seglog.Entry, h batch.Header) error {
		if err := raftlog.AdvanceSnapshot(&replayed, e, h); err != nil {
			return err
		}
		if err := state.Apply(e, h); err != nil || index != later[0] {
			return err
		}
		snap, err := raftlog.Closed(cfg).Snapshot(index)
		if later = later[1:]; err != nil {
			return err
		}
		snap.Members = replayed.Members
		state.Encode(&snap)
		return snapshot.Write(cfg.FS, cfg.Dir, snap)
	})
}

var errWalked = errors.New("all entries were visited")

// walkEntries visits the entries from first, which starts a segment, through last. It fails unless
// all of them are intact.
func walkEntries(cfg raftlog.Config, first, last raftid.Index, visit func(raftid.Index, seglog.Entry, batch.Header) error) error {
	if last < first {
		return nil
	}
	next := first
	_, err := seglog.Inspect(raftlog.Closed(cfg).Segments(), seglog.OpenOptions{From: first, WholeBatches: true, Visit: func(index raftid.Index, e seglog.Entry, h batch.Header) error {
		if index != next { // the entry follows corruption
			return nil
		}
		if err := visit(index, e, h); err != nil {
			return err
		}
		next++
		if next > last {
			return errWalked
		}
		return nil
	}})
	switch {
	case errors.Is(err, errWalked):
		return nil
	case err == nil:
		return &seglog.CorruptionError{File: cfg.Dir, Detail: fmt.Sprintf("entry %d cannot be read", next)}
	}
	return err
}
