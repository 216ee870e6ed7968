package raftlog

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Inspection is the result of Inspect.
type Inspection struct {
	// State is the Raft group's entry in the state file.
	State GroupState
	// PendingIntent names the operation that a crash interrupted and the next startup completes:
	// "truncate", "install", "delete", "force", "set aside", "give up" (DiscardCorrupt), or "".
	PendingIntent string
	// Snapshots lists the snapshots, oldest first.
	Snapshots []SnapshotInspection
	// Log is the result of scanning the whole log. A finding before the newest valid snapshot may
	// not keep the group from opening; a read of that position then fails.
	Log seglog.Inspection
	// Prefix is the result of reading the whole compacted prefix and all key runs.
	Prefix prefix.Inspection
	// LogStart is the highest log start in any valid snapshot or entry, or in the prefix's manifest.
	LogStart batch.Offset
	// Err is the error that OpenGroup would return, or nil.
	Err error
	// Salvageable reports that there is corruption and that DiscardCorrupt can remove it, at the
	// cost of Loss.
	Salvageable bool
	Loss        Loss
	// KeyState is Snapshot.Keys of the newest valid snapshot that has any.
	KeyState []byte

	hasKeys bool        // a snapshot or an entry has idempotency keys or their settings
	plan    discardPlan // set if Salvageable
	salvage *prefix.Salvage
}

// SnapshotInspection describes one snapshot file.
type SnapshotInspection struct {
	Index seglog.Index
	Path  string
	Err   error // nil if the snapshot is valid

	snap Snapshot
}

// Loss describes what DiscardCorrupt discards. Records below the log start were already deleted and
// do not count.
type Loss struct {
	// Head is lost from the beginning of the log, and Tail from its end. Either can be empty. If
	// the last entries cannot be read, more records than Tail counts may follow it.
	Head, Tail OffsetRange
	// Truncates reports that the end of the log is removed, even if Tail counts no record: new
	// records get offsets from Tail.First on.
	Truncates bool
	// Gaps are lost from a compacted partition, in order and in place of Head: its log start stays.
	// Compaction had already removed an unknown number of their records.
	Gaps []OffsetRange
	// Keys are the offsets of other records, which stay or were deleted before, whose idempotency keys
	// are forgotten. The keys of lost records always are.
	Keys []OffsetRange
}

// Kept returns the offsets that the log serves afterward.
func (l Loss) Kept() OffsetRange { return OffsetRange{l.Head.Next, l.Tail.First} }

// First returns the first lost offset, or the log start if no record is lost.
func (l Loss) First() batch.Offset {
	if len(l.Gaps) > 0 {
		return l.Gaps[0].First
	}
	if l.Head.Len() == 0 && l.Truncates {
		return l.Tail.First
	}
	return l.Head.First
}

// Records returns the number of records that are known to be lost.
func (l Loss) Records() int64 { return l.Head.Len() + l.Tail.Len() }

var intentNames = map[intent]string{
	intentTruncate: "truncate", intentInstall: "install", intentDelete: "delete", intentDiscard: "give up",
	intentForce: "force", intentSetAside: "set aside",
}

// Inspect reports what OpenGroup would find in a Raft group that is not open. It changes nothing,
// so the state file may come from ReadState.
func Inspect(cfg Config) Inspection {
	var i Inspection
	known, exists := cfg.State.Group(cfg.Identity.Group)
	i.State = known
	active, pending := cfg.State.pendingIntent(cfg.Identity.Group)
	if pending {
		i.PendingIntent = intentNames[active.intent]
	}
	if !exists || !known.Live {
		i.Err = errors.New("node has no replica of this group")
		return i
	}
	if pending && active.intent == intentInstall {
		// The existing log will be removed whatever its state; only the received snapshot matters.
		_, i.Err = readReceived(cfg, active.index)
		return i
	}
	if i.Err = i.readAll(cfg); i.Err != nil {
		return i
	}
	if pending && active.intent == intentDiscard {
		i.LogStart = max(i.LogStart, logStartOfIntent(active))
	}
	found, err := findSnapshots(cfg)
	if err == nil {
		err = i.checkOpenable(cfg, found.newest)
	}
	if i.Err = cmp.Or(i.Prefix.OpenErr, err); err != nil || len(i.Log.Findings) > 0 {
		i.makePlan(cfg)
	} else if len(i.Prefix.Findings) > 0 {
		i.planPrefixRepair(cfg, found.newest)
	}
	return i
}

// readAll reads the snapshots, the prefix and the log.
func (i *Inspection) readAll(cfg Config) error {
	indexes, err := ListSnapshots(cfg.FS, cfg.Dir)
	if err != nil {
		return err
	}
	for _, index := range indexes {
		snap, err := readGroupSnapshot(cfg, index)
		if snap.Body = nil; err == nil {
			i.LogStart = max(i.LogStart, snap.LogStart)
		}
		if len(snap.Keys) > 0 && err == nil {
			i.KeyState, i.hasKeys, snap.Keys = snap.Keys, true, nil
		}
		i.Snapshots = append(i.Snapshots, SnapshotInspection{Index: index, Path: snapshotPath(cfg.Dir, index), Err: err, snap: snap})
	}
	if err := i.readPrefix(cfg); err != nil {
		return err
	}
	i.Log, err = seglog.Inspect(cfg.segments(), seglog.OpenOptions{
		RecoveryPoint: i.State.RecoveryPoint, SameBoot: cfg.SameBoot,
		Visit: func(_ seglog.Index, e seglog.Entry, _ batch.Header) error {
			i.hasKeys = i.hasKeys || e.Kind == seglog.KindKeys || e.Kind == seglog.KindKeySettings
			return nil
		},
	})
	i.LogStart = max(i.LogStart, i.Log.LogStart)
	return err
}

// checkOpenable returns the error that OpenGroup would return for the segments if snap were the
// newest valid snapshot.
func (i *Inspection) checkOpenable(cfg Config, snap Snapshot) error {
	found := logSummary{term: snap.Term, logStart: snap.LogStart, cleanPoint: i.Prefix.CleanPoint, keysEnd: i.Prefix.KeysEnd}
	if i.Prefix.ManifestLost { // which is an error already, and no reason to change the log
		found.keysEnd = snap.KeysNeeded
	}
	log, err := inspectFrom(cfg, snap, func(e seglog.Entry) error {
		found.term, found.logStart = e.Term, max(found.logStart, logStartOf(e))
		return nil
	})
	if err == nil {
		err = firstFinding(log)
	}
	if err != nil {
		return err
	}
	found.segments, found.last = log.Segments, endOf(log.Segments)
	return validateGroup(cfg.Dir, snap, i.State, found)
}

// firstFinding returns the first corruption in a log as a *seglog.CorruptionError, or nil.
func firstFinding(log seglog.Inspection) error {
	if len(log.Findings) == 0 {
		return nil
	}
	f := log.Findings[0]
	return &seglog.CorruptionError{File: f.File, Position: f.Position, Detail: f.Detail}
}

// inspectFrom inspects the log as OpenGroup would read it from snap. It visits the entries after
// snap in order, up to the end or the first corruption.
func inspectFrom(cfg Config, snap Snapshot, visit func(seglog.Entry) error) (seglog.Inspection, error) {
	known, _ := cfg.State.Group(cfg.Identity.Group)
	next := snap.Index + 1
	return seglog.Inspect(cfg.segments(), seglog.OpenOptions{
		RecoveryPoint: known.RecoveryPoint, SameBoot: cfg.SameBoot, From: next,
		Visit: func(index seglog.Index, e seglog.Entry, _ batch.Header) error {
			if index != next { // the entry follows corruption
				return nil
			}
			next++
			return visit(e)
		},
	})
}

// ReadGroup returns the newest valid snapshot of a Raft group that is not open, and calls visit
// with the entries after it in order, up to the first corruption. visit gets the header of a batch
// or the whole payload of a frame, valid only during the call; an error from it aborts the read.
// ReadGroup changes nothing, so the state file may come from ReadState.
func ReadGroup(cfg Config, visit func(seglog.Entry) error) (Snapshot, error) {
	found, err := findSnapshots(cfg)
	if err == nil {
		_, err = inspectFrom(cfg, found.newest, visit)
	}
	if err != nil {
		return Snapshot{}, fmt.Errorf("read group %d: %w", cfg.Identity.Group, err)
	}
	return found.newest, nil
}

// endOf returns the index of the last entry in segments.
func endOf(segments []seglog.SegmentInfo) seglog.Index {
	if len(segments) == 0 {
		return 0
	}
	last := segments[len(segments)-1]
	return last.First + seglog.Index(last.Entries) - 1
}
