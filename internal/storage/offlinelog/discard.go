package offlinelog

import (
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// DiscardCorrupt removes the corruption from the log of a partition with one replica, at the cost
// of Inspection.Loss. The Raft group must not be open. Removed entries are kept in .cut files and
// unusable snapshots and corrupt prefix files in .bad files. The log start offset is preserved or
// raised. Every intact batch of a compacted prefix stays. All that is derived from the log then
// agrees with what remains, as after Settle.
//
// If the end of the log is removed, or the snapshot at its start is made up, an entry of
// KindRaiseWatermarks follows what is left, because an unknown producer may have written the lost
// batches. If any record is lost, the term rises by ForcedTermJump, by which a backup tells the
// loss from retention.
//
// confirmed is the Inspection.Loss that the operator has seen. The call changes nothing if it would
// now lose more or keep another range, as after a read error that comes and goes. The markers of its
// Transactions are appended to what is left.
//
// report, if set, is called when the log is repaired. After a crash or an error up to its end,
// OpenGroup fails until the call is repeated, and Inspect still shows the whole loss.
func DiscardCorrupt(cfg raftlog.Config, rules LossRules, confirmed Loss, report func() error) error {
	if err := discardCorrupt(cfg, rules, confirmed, report); err != nil {
		return fmt.Errorf("discard the corrupt part of group %d: %w", cfg.Identity.Group, vfs.WrapDiskFull(err))
	}
	return nil
}

func discardCorrupt(cfg raftlog.Config, rules LossRules, confirmed Loss, report func() error) error {
	if err := seglog.SettleTrims(raftlog.Closed(cfg).Segments(), snapshot.Suffix); err != nil {
		return err
	}
	i := Inspect(cfg)
	switch {
	case i.Err == nil && !i.Salvageable:
		return errors.New("log is not corrupt")
	case !i.Salvageable:
		return i.Err
	case i.Loss.exceeds(confirmed):
		return errors.New("the loss has grown since it was confirmed: check the disk, and run the command again")
	case i.Loss.Kept() != confirmed.Kept():
		// A marker could end a later transaction than the one for which it was found, and the caller
		// would move consumer groups past intact records.
		return errors.New("the loss has changed since it was confirmed: check the disk, and run the command again")
	}
	i.Loss.Transactions = confirmed.Transactions
	if len(i.Loss.skipped()) > 0 || i.Loss.Truncates {
		i.plan.term = termAfterLoss(cfg)
	}
	if err := i.giveUp(cfg, rules, report); err != nil {
		return err
	}
	return Inspect(cfg).Err
}

// discardHead removes what precedes the kept run, and records the intent to remove what follows it.
// The log start is made durable, in the snapshots and the intent, before any file that records it
// is quarantined. empty is the body of a fresh snapshot.
func (i *Inspection) discardHead(cfg raftlog.Config, empty []byte) error {
	s := i.plan
	if err := raftlog.Closed(cfg).QuarantineSnapshots(i.unusableSnapshot); err != nil {
		return err
	}
	if s.fresh {
		s.snap.Body = empty
		if err := snapshot.Write(cfg.FS, cfg.Dir, s.snap); err != nil {
			return err
		}
	}
	if err := i.raiseLogStart(cfg); err != nil {
		return err
	}
	// Before the intent clears the recovery point: without it, corruption in the last segment would
	// pass for a torn write after a power loss, and hide the run that follows it.
	if err := seglog.BeginSegment(raftlog.Closed(cfg).Segments(), s.run); err != nil {
		return err
	}
	if s.from > 0 {
		if err := raftlog.Closed(cfg).BeginDiscard(s.from, i.Loss.Kept().First); err != nil {
			return err
		}
	}
	if !s.trimsHead {
		return nil
	}
	return seglog.DiscardCorruptBefore(raftlog.Closed(cfg).Segments(), s.run.First)
}

// unusableSnapshot reports whether a snapshot inside the kept run would keep the group from
// opening, or would not follow from a fresh one. Snapshots after the run are quarantined with their
// entries, under the intent.
func (i *Inspection) unusableSnapshot(index raftid.Index) bool {
	s := i.plan
	if index < s.snap.Index || index == s.snap.Index && !s.fresh || index >= s.run.Next {
		return false
	}
	b, ok := i.validSnapshot(index)
	return !ok || s.fresh || index+1 != s.run.Next || b.NextOffset != s.run.NextOffset || b.Term != s.run.LastTerm
}

// raiseLogStart rewrites the snapshots of the kept run whose log start is below that run. Otherwise
// OpenGroup would report missing segments. After a prefix they get the log start as it is, since
// the entry that set it may be removed.
func (i *Inspection) raiseLogStart(cfg raftlog.Config) error {
	s, start := i.plan, i.startBefore(i.plan.run.FirstOffset)
	for _, b := range i.Snapshots {
		stays := b.Err == nil && s.run.First <= b.Index+1 && b.Index < s.run.Next && !i.unusableSnapshot(b.Index)
		if !stays || b.snap.LogStart >= start || b.snap.NextOffset < s.run.FirstOffset {
			continue
		}
		snap, err := raftlog.Closed(cfg).Snapshot(b.Index)
		if err == nil {
			snap.LogStart = start
			err = snapshot.Write(cfg.FS, cfg.Dir, snap)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
