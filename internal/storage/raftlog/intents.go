package raftlog

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// resumeIntent executes a pending intent that must complete before the log is opened. A pending
// truncation is only noted, for finishTruncate.
func (l *Log) resumeIntent() error {
	active, pending := l.cfg.State.Pending(l.group)
	switch {
	case !pending:
		return nil
	case active.Kind == statefile.IntentDiscard:
		return Closed(l.cfg).ExecuteDiscard(active.Index)
	case active.Kind == statefile.IntentInstall:
		return executeInstall(l.cfg, active.Index)
	case active.Kind == statefile.IntentForce:
		return executeForce(l.cfg, batch.Term(active.Term))
	case active.Kind.EndsReplica():
		return fmt.Errorf("group is being deleted: %w", fs.ErrNotExist)
	}
	l.truncateFrom = active.Index
	return nil
}

// truncateWithIntent durably removes the entries from index from on and moves the recovery point to
// the new end. The caller owns the log's writes and has canceled any scheduled recovery point. A
// crash leaves a pending intent. After vfs.ErrDiskFull, repeat the call before any other write.
func (l *Log) truncateWithIntent(from raftid.Index) error {
	state, _ := l.cfg.State.Group(l.group)
	newest := l.snapshots.newest()
	invariant.Check(from > newest && from > state.Commit,
		"truncation of group %d from entry %d conflicts with snapshot index %d or recorded commit index %d",
		l.group, from, newest, state.Commit)

	err := l.cfg.State.Begin(statefile.Intent{Kind: statefile.IntentTruncate, Index: from}, l.group)
	if err != nil {
		return err
	}
	return l.executeTruncate(from)
}

// executeTruncate executes the intent to remove the entries from index from on.
func (l *Log) executeTruncate(from raftid.Index) error {
	var err error
	if l.segments.LastIndex() >= from {
		err = l.segments.TruncateSuffix(from)
	} else { // an earlier attempt may have ended before its sync succeeded
		err = l.segments.SyncSize()
	}
	if err != nil {
		return err
	}
	return l.cfg.State.Finish(l.group, l.segments.End())
}

// finishTruncate executes a pending truncation, if any, and applies it to the ring.
func (l *Log) finishTruncate() error {
	if l.truncateFrom == 0 {
		return nil
	}
	if err := l.executeTruncate(l.truncateFrom); err != nil {
		return err
	}

	l.truncateRing(max(l.truncateFrom, l.ringBase+1))
	l.truncateFrom = 0
	return nil
}

// receivedSuffix marks a snapshot from another replica until it is installed, so that startup does
// not take it for a snapshot of the old log.
const receivedSuffix = ".arrived"

func receivedPath(dir string, index raftid.Index) string {
	return snapshot.Path(dir, index) + receivedSuffix
}

// install durably replaces the log with an empty one after snapshot b, and the prefix with that of
// b, whose files must be here. The caller owns the log's writes and has canceled any scheduled
// recovery point. After vfs.ErrDiskFull, repeat the call before any other write.
func (l *Log) install(b snapshot.Snapshot) error {
	// AddSnapshot and DropBefore wait, and then find nothing to change.
	if err := l.snapshots.lockFiles(); err != nil {
		return err
	}
	defer l.snapshots.filesMu.Unlock()

	// The manifest and the snapshot first get names that a start ignores, which leaves the old log
	// intact.
	if err := l.stagePrefix(b); err != nil {
		return err
	}
	b.Manifest = nil

	// A repeated call reuses the stored snapshot, unless that is missing or corrupt.
	intent := statefile.Intent{Kind: statefile.IntentInstall, Index: b.Index, Term: uint64(b.Term)}
	active, pending := l.cfg.State.Pending(l.group)
	resuming := pending && active == intent
	if resuming {
		_, err := readReceived(l.cfg, b.Index)
		resuming = err == nil
	}
	if !resuming {
		err := vfs.WriteDurable(l.cfg.FS, l.cfg.Dir, receivedPath(l.cfg.Dir, b.Index), b.AppendTo(nil))
		if err != nil {
			return fmt.Errorf("write received snapshot: %w", err)
		}
	}

	// Once the intent is durable, b is the group's state, and OpenGroup finishes the work after a
	// crash.
	if err := l.cfg.State.Begin(intent, l.group); err != nil {
		return err
	}
	l.snapshots.reset(b.Index)
	if err := promoteReceived(l.cfg, b.Index); err != nil {
		return err
	}
	if err := l.segments.Reset(b.Index+1, b.Term, b.NextOffset); err != nil {
		return err
	}

	// The prefix comes last, so that no pass that has read the old log can publish.
	if err := l.installing.Promote(); err != nil {
		return err
	}
	if err := l.cfg.State.Finish(l.group, seglog.RecoveryPoint{}); err != nil {
		return err
	}
	l.installing = nil
	return nil
}

// executeInstall executes the install intent for the snapshot at index. It is idempotent, and
// removes nothing unless the snapshot is valid.
func executeInstall(cfg Config, index raftid.Index) error {
	snap, err := readReceived(cfg, index)
	if err != nil {
		return err
	}

	if err := promoteReceived(cfg, index); err != nil {
		return err
	}
	if err := prefix.PromoteReceived(cfg.prefix()); err != nil {
		return err
	}

	if err := seglog.Erase(cfg.segments()); err != nil {
		return err
	}
	segments, err := seglog.Create(cfg.segments(), snap.Index+1, snap.Term, snap.NextOffset)
	if err != nil {
		return err
	}
	if err := segments.Close(); err != nil {
		return err
	}

	return cfg.State.Finish(cfg.Identity.Group, seglog.RecoveryPoint{})
}

// readReceived reads the snapshot of a started install, under its temporary or its final name.
func readReceived(cfg Config, index raftid.Index) (snapshot.Snapshot, error) {
	snap, err := decodeReceived(cfg, index)
	if errors.Is(err, fs.ErrNotExist) {
		snap, err = readGroupSnapshot(cfg, index)
	}
	if errors.Is(err, fs.ErrNotExist) {
		path := snapshot.Path(cfg.Dir, index)
		err = &snapshot.CorruptionError{Path: path, Detail: "missing while its install is pending"}
	}
	return snap, err
}

func decodeReceived(cfg Config, index raftid.Index) (snapshot.Snapshot, error) {
	path := receivedPath(cfg.Dir, index)
	file, err := cfg.FS.Open(path)
	if err != nil {
		return snapshot.Snapshot{}, fmt.Errorf("read received snapshot: %w", err)
	}
	snap, err := snapshot.ReadAndClose(file, path, cfg.Sections)
	if err == nil && (snap.Cluster != cfg.Identity.Cluster || snap.Group != cfg.Identity.Group || snap.Index != index) {
		err = &snapshot.CorruptionError{Path: path, Detail: fmt.Sprintf(
			"belongs to cluster %x group %d index %d", snap.Cluster, snap.Group, snap.Index)}
	}
	return snap, err
}

// promoteReceived durably gives the received snapshot its final name and removes all other
// snapshots, newest first. It removes nothing if the snapshot is missing under both names.
func promoteReceived(cfg Config, index raftid.Index) error {
	err := cfg.FS.Rename(receivedPath(cfg.Dir, index), snapshot.Path(cfg.Dir, index))
	if errors.Is(err, fs.ErrNotExist) { // it should already have its final name
		_, err = readGroupSnapshot(cfg, index)
	}
	if err != nil {
		return fmt.Errorf("rename received snapshot: %w", err)
	}
	if err := syncDir(cfg); err != nil {
		return err
	}

	others, err := snapshot.List(cfg.FS, cfg.Dir)
	if err != nil {
		return err
	}
	for _, other := range slices.Backward(others) {
		if other == index {
			continue
		}
		if err := cfg.FS.Remove(snapshot.Path(cfg.Dir, other)); err != nil {
			return fmt.Errorf("remove snapshot: %w", err)
		}
	}
	return syncDir(cfg)
}

// syncDir makes the entries of a Raft group's directory durable.
func syncDir(cfg Config) error {
	if err := cfg.FS.SyncDir(cfg.Dir); err != nil {
		return fmt.Errorf("sync directory %s: %w: %w", filepath.Base(cfg.Dir), vfs.ErrSync, err)
	}
	return nil
}
