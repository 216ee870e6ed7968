package offlinelog

import (
	"cmp"
	"errors"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/statefile"
)

// Inspection is the result of Inspect.
type Inspection struct {
	// State is the Raft group's entry in the state file.
	State statefile.GroupState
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
	// LacksStart reports that no valid snapshot precedes the first records of the log, so that
	// they can be neither backed up nor replicated. Log.Findings then has that as its only
	// finding.
	LacksStart bool
	// Salvageable reports that there is corruption or an unfinished loss, and that DiscardCorrupt can
	// remove it, at the cost of Loss. That includes what an interrupted call has already given up.
	Salvageable bool
	Loss        Loss
	// KeyState is the section with snapshot.KeyRunsTag of the newest valid snapshot that has one.
	// It is nil if a later entry has lowered the key floor.
	KeyState []byte

	hasKeys bool        // a snapshot or an entry has idempotency keys or their settings
	plan    discardPlan // set if Salvageable
	salvage *prefix.Salvage
	// framedFrom is the offset after the log's first entry if that is a batch, and otherwise 0. An
	// earlier loss may have removed that batch's keys frame.
	framedFrom batch.Offset
	// learnedBelow is the end of the keys that a mirror has learned by the entries of the log. No keys
	// frame has them.
	learnedBelow batch.Offset
	// interrupted is the loss file, or nil.
	interrupted *lossFile
}

// SnapshotInspection describes one snapshot file.
type SnapshotInspection struct {
	Index raftid.Index
	Err   error // nil if the snapshot is valid

	snap snapshot.Snapshot
}

var intentNames = map[statefile.IntentKind]string{
	statefile.IntentTruncate: "truncate", statefile.IntentInstall: "install", statefile.IntentDelete: "delete", statefile.IntentDiscard: "give up",
	statefile.IntentForce: "force", statefile.IntentSetAside: "set aside",
}

// Inspect reports what OpenGroup would find in a Raft group that is not open. It changes nothing,
// so the state file may come from statefile.Read.
func Inspect(cfg raftlog.Config) Inspection {
	var i Inspection
	known, exists := cfg.State.Group(cfg.Identity.Group)
	i.State = known
	active, pending := cfg.State.Pending(cfg.Identity.Group)
	if pending {
		i.PendingIntent = intentNames[active.Kind]
	}
	if !exists || !known.Live {
		i.Err = errors.New("node has no replica of this group")
		return i
	}
	if pending && active.Kind == statefile.IntentInstall {
		// The existing log will be removed whatever its state; only the received snapshot matters.
		i.Err = raftlog.Closed(cfg).CheckInstall(active.Index)
		return i
	}
	i.Err = i.readAll(cfg)
	if i.Err != nil {
		return i
	}
	i.LogStart = max(i.LogStart, raftlog.Closed(cfg).DiscardLogStart())
	newest, err := raftlog.Closed(cfg).NewestSnapshot()
	if err == nil {
		err = raftlog.Closed(cfg).CheckOpenable(newest, i.Prefix)
	}
	corrupt := err != nil || len(i.Log.Findings) > 0
	i.Err, i.LacksStart = cmp.Or(i.Prefix.OpenErr, err), !corrupt && !i.hasStart(cfg, i.runOf(newest))
	if corrupt || i.LacksStart {
		i.makePlan(cfg)
	} else if len(i.Prefix.Findings) > 0 || i.interrupted != nil {
		i.planPrefixRepair(cfg, newest)
	}
	if i.LacksStart {
		first := i.Log.Segments[0]
		i.Log.Findings = []seglog.Finding{{
			File: snapshot.Path(cfg.Dir, first.First-1), Offset: -1, Detail: "no valid snapshot precedes the first records of the log",
		}}
	}
	if i.interrupted != nil {
		i.Err = raftlog.Closed(cfg).UnfinishedLoss()
	}
	return i
}

// readAll reads the loss file, the snapshots, the prefix and the log.
func (i *Inspection) readAll(cfg raftlog.Config) error {
	indexes, err := snapshot.List(cfg.FS, cfg.Dir)
	if err == nil {
		i.interrupted, err = readLossFile(cfg)
	}
	if err != nil {
		return err
	}

	var keyStateAt raftid.Index
	for _, index := range indexes {
		snap, err := raftlog.Closed(cfg).Snapshot(index)
		if err == nil {
			i.LogStart = max(i.LogStart, snap.LogStart)
		}
		if keys, ok := snap.Sections[snapshot.KeyRunsTag]; ok && err == nil {
			i.KeyState = keys
			keyStateAt = snap.Index
			i.hasKeys = true
		}

		// A log can have many snapshots, so the large parts that no plan needs are not kept. The
		// sections were just decoded, so nothing else shares them.
		snap.Body = nil
		delete(snap.Sections, snapshot.KeyRunsTag)
		i.Snapshots = append(i.Snapshots, SnapshotInspection{Index: index, Err: err, snap: snap})
	}
	if err := i.readPrefix(cfg); err != nil {
		return err
	}

	first := true
	i.Log, err = seglog.Inspect(raftlog.Closed(cfg).Segments(), seglog.OpenOptions{
		RecoveryPoint: i.State.RecoveryPoint, SameBoot: cfg.SameBoot,
		Visit: func(index raftid.Index, e seglog.Entry, h batch.Header) error {
			i.hasKeys = i.hasKeys || e.Kind == seglog.KindKeys || e.Kind == seglog.KindKeySettings
			if first && e.Kind == seglog.KindBatch {
				i.framedFrom = h.NextOffset()
			}
			if e.Kind == seglog.KindKeySettings && keyindex.LearnedBelow(e.Data) > 0 {
				i.learnedBelow = max(i.learnedBelow, keyindex.LearnedBelow(e.Data))
				if index > keyStateAt {
					i.KeyState = nil
				}
			}
			first = false
			return nil
		},
	})
	i.LogStart = max(i.LogStart, i.Log.LogStart)
	return err
}
