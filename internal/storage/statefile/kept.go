package statefile

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/wal"
)

// A replay may find a group's files missing or incomplete, for example because an operator has moved
// them, or the disk may fail on them. The other groups must start, so the WAL is removed, but it may
// have the only copy of the last segment's end. The replay therefore keeps those bytes in a file of
// their own, and every later replay or opening of the group tries them again. Earlier segments need no
// such file, because they were synced when they were sealed.
//
// The file counts only while it ends at the replica's recovery point, and it is removed when the
// log opens. So it never overwrites newer entries. If a loss is accepted instead, or the file is
// unreadable, it becomes a quarantine file, which stays until the operator or its group's deletion
// removes it.

const keptPrefix = "unreplayed-"

// KeptPath returns the name of the file with a Raft group's kept records.
func (f *File) KeptPath(g raftid.Group) string {
	return filepath.Join(f.dir, fmt.Sprintf("%s%016x", keptPrefix, uint64(g)))
}

// VisitKept calls visit with the WAL records that earlier replays have kept and that still count.
// It is the first step of a replay, and nothing else may use the File during the call.
func (f *File) VisitKept(visit func(raftid.Group, *wal.Record)) error {
	names, err := f.fs.List(f.dir)
	f.kept = map[raftid.Group]bool{}
	f.unchecked = groupsNamed(names, uncheckedPrefix)

	for _, g := range groupsNamed(names, keptPrefix) {
		f.kept[g] = true
		records, err := f.Kept(g)
		if err != nil {
			return err
		}
		for _, record := range records {
			visit(g, record)
		}
	}
	return err
}

// groupsNamed returns the Raft groups whose IDs follow a prefix in names.
func groupsNamed(names []string, prefix string) (groups []raftid.Group) {
	for _, name := range names {
		if g, ok := groupNamed(name, prefix); ok {
			groups = append(groups, g)
		}
	}
	return groups
}

// groupNamed returns the Raft group whose ID follows a prefix in name.
func groupNamed(name, prefix string) (raftid.Group, bool) {
	hex, ok := strings.CutPrefix(name, prefix)
	number, err := strconv.ParseUint(hex, 16, 64)
	return raftid.Group(number), ok && err == nil
}

// Kept returns the records that are kept for a Raft group, which are all of one segment. There are
// none if their file is corrupt or no longer counts. The recovery point then makes raftlog.OpenGroup
// report any entries that the segment lacks. It must follow VisitKept.
func (f *File) Kept(g raftid.Group) ([]*wal.Record, error) {
	if !f.kept[g] {
		return nil, nil
	}

	records, err := f.readKept(g)
	if vfs.IsUnreadable(err) || errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return records, err
}

func (f *File) readKept(g raftid.Group) (_ []*wal.Record, err error) {
	file, err := f.fs.Open(f.KeptPath(g))
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, file.Close()) }()

	group := f.Recorded(g)
	size, err := file.Size()
	if err != nil || size > wal.FrameBytes(int64(group.RecoveryPoint.Position)) {
		return nil, err
	}
	frame := make([]byte, size)
	if n, err := file.ReadAt(frame, 0); n < len(frame) {
		return nil, err
	}

	// The file counts only while it ends at the recovery point, so it never overwrites newer
	// entries.
	records := wal.DecodeRecords(frame, f.owner.Cluster)
	endsLog := func(r *wal.Record) bool {
		return r.Group == g && r.Replica == group.Replica && r.End == group.RecoveryPoint
	}
	if !slices.ContainsFunc(records, endsLog) {
		return nil, nil
	}
	return records, nil
}

// Keep durably stores the WAL records of a Raft group's last segment, in place of any earlier
// ones. It must follow VisitKept, and nothing else may use the File during the call.
func (f *File) Keep(g raftid.Group, records []*wal.Record) error {
	if err := vfs.WriteDurable(f.fs, f.dir, f.KeptPath(g), wal.EncodeRecords(records, f.owner.Cluster)); err != nil {
		return err
	}
	f.kept[g] = true
	return nil
}

// RemoveKept durably removes a group's file, if the replay has found or written one. An unreadable file
// is quarantined instead, because its records were not written back.
func (f *File) RemoveKept(g raftid.Group) error {
	if !f.kept[g] {
		return nil
	}
	if _, err := f.readKept(g); vfs.IsUnreadable(err) {
		return f.QuarantineKept(g)
	}
	return f.syncChange(f.fs.Remove(f.KeptPath(g)))
}

// QuarantineKept durably renames a group's file to a quarantine file, if the replay has found or
// written one.
func (f *File) QuarantineKept(g raftid.Group) error {
	if !f.kept[g] {
		return nil
	}
	return f.syncChange(vfs.Quarantine(f.fs, f.KeptPath(g)))
}

// syncChange syncs the data directory after a removal or rename that has returned err. The file may
// have been gone before, by a call that did not get as far as the sync.
func (f *File) syncChange(err error) error {
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := f.fs.SyncDir(f.dir); err != nil {
		return fmt.Errorf("%w: %w", vfs.ErrSync, err)
	}
	return nil
}

// RemoveObsoleteKept durably removes the file of a replica that never opens again.
func (f *File) RemoveObsoleteKept(g raftid.Group) error {
	if !f.kept[g] {
		return nil
	}
	return f.removeObsolete(f.KeptPath(g))
}

// removeObsolete durably removes a file that counts for no replica, and so may stay if the disk fails
// on it.
func (f *File) removeObsolete(path string) error {
	if err := f.syncChange(f.fs.Remove(path)); !vfs.IsUnreadable(err) || errors.Is(err, vfs.ErrSync) {
		return err
	}
	return nil
}

// RemoveKeptOfDeleted removes the files of the Raft groups without a live replica, including their
// quarantine files. Nothing else may use the File during the call.
func (f *File) RemoveKeptOfDeleted() error {
	names, err := f.fs.List(f.dir)
	if err != nil {
		return err
	}

	for _, name := range names {
		stem, _, _ := strings.Cut(name, ".")
		g, ok := groupNamed(stem, keptPrefix)
		if !ok || f.table.groups[g].Live {
			continue
		}
		if err := f.removeObsolete(filepath.Join(f.dir, name)); err != nil {
			return err
		}
	}
	return nil
}
