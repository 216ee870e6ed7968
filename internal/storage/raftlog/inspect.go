package raftlog

import (
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Inspection is what Inspect found.
type Inspection struct {
	// State is what the state file has of the group.
	State GroupState
	// Unfinished names what a crash has interrupted, and the next start carries out before it opens the group: "truncate",
	// "install", "delete" or "give up". "": nothing.
	PendingIntent string
	// Bases are the base snapshots, oldest first.
	Snapshots []SnapshotInspection
	// Log is all of the log, read to the last byte. A finding before the newest good base does not always keep the group from
	// being opened: it is met by whoever reads that place.
	Log seglog.Inspection
	// LogStart is the highest log start in any valid snapshot or entry.
	LogStart batch.Offset
	// Problem is why OpenGroup would fail, nil when it would not.
	Err error
	// Salvageable says that there is damage, and that GiveUp removes it; Loss is what that takes away.
	Salvageable bool
	Loss        Loss

	plan discardPlan // when it is Salvageable
}

// BaseInspection is one base snapshot.
type SnapshotInspection struct {
	Index seglog.Index
	Path  string
	Err   error // nil: it is good

	snap Snapshot
}

// Loss describes what GiveUp discards. Records below the log start were already deleted and do not
// count.
type Loss struct {
	// Head is lost from the beginning of the log, and Tail from its end. Either can be empty. If
	// the last entries cannot be read, more records than Tail counts may follow it.
	Head, Tail OffsetRange
	// Truncates reports that the end of the log is removed, even if Tail counts no record: new
	// records get offsets from Tail.First on.
	Truncates bool
}

// OffsetRange is the offsets from First up to, but not including, Next.
type OffsetRange struct{ First, Next batch.Offset }

// Len returns the number of offsets.
func (r OffsetRange) Len() int64 { return int64(r.Next - r.First) }

// Kept returns the offsets that the log serves afterwards.
func (l Loss) Kept() OffsetRange { return OffsetRange{l.Head.Next, l.Tail.First} }

// First returns the first lost offset, or the log start if no record is lost.
func (l Loss) First() batch.Offset {
	if l.Head.Len() == 0 && l.Truncates {
		return l.Tail.First
	}
	return l.Head.First
}

// Records returns the number of records that are known to be lost.
func (l Loss) Records() int64 { return l.Head.Len() + l.Tail.Len() }

var intentNames = map[intent]string{
	intentTruncate: "truncate", intentInstall: "install", intentDelete: "delete", intentDiscard: "give up",
}

// Inspect reads a group that is not open and says what OpenGroup would find. It changes nothing; the state file may be
// one of ReadState.
func Inspect(cfg Config) Inspection {
	var i Inspection
	known, exists := cfg.State.Group(cfg.Identity.Group)
	i.State = known
	active, pending := cfg.State.pendingIntent(cfg.Identity.Group)
	if pending {
		i.PendingIntent = intentNames[active.intent]
	}
	if !exists || !known.Live {
		i.Err = errors.New("no replica of the group lives here")
		return i
	}
	if pending && active.intent == intentInstall {
		// What is there of a log goes, whatever it is like; all hangs on the base snapshot that takes its place.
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
	if i.Err = err; err != nil || len(i.Log.Findings) > 0 {
		i.makePlan(cfg)
	}
	return i
}

// readAll reads the base snapshots and the log.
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
		i.Snapshots = append(i.Snapshots, SnapshotInspection{Index: index, Path: snapshotPath(cfg.Dir, index), Err: err, snap: snap})
	}
	i.Log, err = seglog.Inspect(cfg.segments(), seglog.OpenOptions{RecoveryPoint: i.State.RecoveryPoint, SameBoot: cfg.SameBoot})
	i.LogStart = max(i.LogStart, i.Log.LogStart)
	return err
}

// judge finds out what OpenGroup would say if base were the newest that is good.
func (i *Inspection) checkOpenable(cfg Config, snap Snapshot) error {
	found := logSummary{term: snap.Term, logStart: snap.LogStart}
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

// firstFinding returns the first corruption in a log as a *seglog.DamageError, or nil.
func firstFinding(log seglog.Inspection) error {
	if len(log.Findings) == 0 {
		return nil
	}
	f := log.Findings[0]
	return &seglog.CorruptionError{File: f.File, Position: f.Position, Detail: f.Detail}
}

// inspectFrom inspects the log as OpenGroup would read it if base were the newest that is good. It visits the entries
// behind base, in order, up to the end or to damage.
func inspectFrom(cfg Config, snap Snapshot, visit func(seglog.Entry) error) (seglog.Inspection, error) {
	known, _ := cfg.State.Group(cfg.Identity.Group)
	next := snap.Index + 1
	return seglog.Inspect(cfg.segments(), seglog.OpenOptions{
		RecoveryPoint: known.RecoveryPoint, SameBoot: cfg.SameBoot, From: next,
		Visit: func(index seglog.Index, e seglog.Entry, _ batch.Header) error {
			if index != next { // it lies behind damage
				return nil
			}
			next++
			return visit(e)
		},
	})
}

// ReadGroup reads a group that is not open and changes nothing: it returns the newest good base snapshot and calls visit
// with the entries behind it, in order, as far as they are whole: of a batch with its header only, of a frame with the whole
// payload. An entry is valid during the call; an error of visit ends the reading. The state file may be one of ReadState.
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
