package raftlog

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// arrivedSuffix ends the name of a base snapshot that came from another replica, until the log begins with it: no start takes
// it for one of the log that is still there.
const receivedSuffix = ".arrived"

func receivedPath(dir string, index seglog.Index) string {
	return snapshotPath(dir, index) + receivedSuffix
}

// install lets the log begin anew behind b, durable on return, for whoever writes the log: by then no mark of what goes is on
// its way. First b is on disk, under a name that means nothing yet, and all that was there is whole. From the intent on b is
// what counts: a crash leaves the rest to the next OpenGroup. After ErrFull the call is to be repeated before anything else is
// written: it goes on with the b that is on disk, and writes it again when it is not there any more, or not good.
func (l *Log) install(b Snapshot) error {
	if err := l.snapshots.lockFiles(); err != nil { // AddBase and DropBefore wait, and then find nothing that they could change
		return err
	}
	defer l.snapshots.filesMu.Unlock()
	begin := stateRecord{
		recordType: recordIntent, group: l.group, intent: intentInstall, index: b.Index, term: uint64(b.Term),
	}
	active, pending := l.cfg.State.pendingIntent(l.group)
	resuming := pending && active == begin
	if resuming {
		_, err := readReceived(l.cfg, b.Index)
		resuming = err == nil
	}
	if !resuming {
		file, err := writeDurable(l.cfg.FS, l.cfg.Dir, receivedPath(l.cfg.Dir, b.Index), b.AppendTo(nil))
		if err == nil {
			err = file.Close()
		}
		if err != nil {
			return fmt.Errorf("write arrived base snapshot: %w", err)
		}
	}
	if err := l.cfg.State.record(begin); err != nil {
		return err
	}
	l.snapshots.reset(b.Index)
	if err := promoteReceived(l.cfg, b.Index); err != nil {
		return err
	}
	if err := l.segments.Reset(b.Index+1, b.Term, b.NextOffset); err != nil {
		return err
	}
	return l.cfg.State.finishIntent(l.group, seglog.RecoveryPoint{})
}

// carryOutInstall does what the intent to begin the log anew behind an entry wants, as a whole, however much of it was done
// before. Nothing is removed unless the base snapshot is good.
func executeInstall(cfg Config, index seglog.Index) error {
	snap, err := readReceived(cfg, index)
	if err != nil {
		return err
	}
	if err := promoteReceived(cfg, index); err != nil {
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
	return cfg.State.finishIntent(cfg.Identity.Group, seglog.RecoveryPoint{})
}

// arrived reads the base snapshot of an install that was begun: it has its final name already, or not yet.
func readReceived(cfg Config, index seglog.Index) (Snapshot, error) {
	snap, err := decodeReceived(cfg, index)
	if errors.Is(err, fs.ErrNotExist) {
		snap, err = readGroupSnapshot(cfg, index)
	}
	if errors.Is(err, fs.ErrNotExist) {
		err = &SnapshotCorruptionError{Path: snapshotPath(cfg.Dir, index), Detail: "it is missing, and the log was about to begin with it"}
	}
	return snap, err
}

func decodeReceived(cfg Config, index seglog.Index) (Snapshot, error) {
	path := receivedPath(cfg.Dir, index)
	file, err := cfg.FS.Open(path)
	if err != nil {
		return Snapshot{}, fmt.Errorf("read arrived base snapshot: %w", err)
	}
	b, err := readSnapshotBytes(file, path)
	if err = errors.Join(err, file.Close()); err != nil {
		return Snapshot{}, fmt.Errorf("read base snapshot %s: %w", path, err)
	}
	snap, err := DecodeSnapshot(path, b)
	if err == nil && (snap.Cluster != cfg.Identity.Cluster || snap.Group != cfg.Identity.Group || snap.Index != index) {
		err = &SnapshotCorruptionError{Path: path, Detail: fmt.Sprintf(
			"it belongs to cluster %x group %d and stands at index %d", snap.Cluster, snap.Group, snap.Index)}
	}
	return snap, err
}

// takePlace gives the base snapshot that has arrived its name, and removes all others, newest first, durable on return. None
// is removed when it is not there, under either name.
func promoteReceived(cfg Config, index seglog.Index) error {
	err := cfg.FS.Rename(receivedPath(cfg.Dir, index), snapshotPath(cfg.Dir, index))
	if errors.Is(err, fs.ErrNotExist) { // it should have its name already
		_, err = readGroupSnapshot(cfg, index)
	}
	if err != nil {
		return fmt.Errorf("name arrived base snapshot: %w", err)
	}
	if err := syncDir(cfg); err != nil {
		return err
	}
	others, err := ListSnapshots(cfg.FS, cfg.Dir)
	if err != nil {
		return err
	}
	for _, other := range slices.Backward(others) {
		if other == index {
			continue
		}
		if err := cfg.FS.Remove(snapshotPath(cfg.Dir, other)); err != nil {
			return fmt.Errorf("remove base snapshot: %w", err)
		}
	}
	return syncDir(cfg)
}

// syncDir makes the names in the directory of a group durable.
func syncDir(cfg Config) error {
	if err := cfg.FS.SyncDir(cfg.Dir); err != nil {
		return fmt.Errorf("sync directory %s: %w: %w", filepath.Base(cfg.Dir), seglog.ErrSync, err)
	}
	return nil
}
