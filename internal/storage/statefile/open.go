package statefile

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

const (
	statePrefix = "state-"
	// maxStateBytes limits what Open reads into memory: four times the live size of a million
	// groups.
	maxStateBytes = 1 << 30
)

// Report describes what Open found.
type Report struct {
	// SameBoot reports that the machine has not restarted since the last FinishRecovery or the
	// creation of the file, so at most the process has crashed.
	SameBoot bool
	// TruncatedBytes is the length of the torn tail: incomplete records that were never
	// acknowledged.
	TruncatedBytes int64
}

func stateName(generation uint64) string {
	return fmt.Sprintf("%s%016x", statePrefix, generation)
}

// Create durably creates the state file of a new node. dir must exist, and boot is the
// machine's current boot ID.
func Create(fsys vfs.FS, dir string, id NodeIdentity, boot [16]byte) (*File, error) {
	invariant.Check(id.Node > 0, "node ID is 0")
	found, err := listState(fsys, dir)
	if err != nil {
		return nil, err
	}
	if len(found.generations) > 0 {
		return nil, fmt.Errorf("create state file in %s: %w", dir, fs.ErrExist)
	}

	if err := removeAll(fsys, dir, found.temporary); err != nil {
		return nil, err
	}
	// A sync mark of an earlier state file would claim records that this one never had.
	_ = fsys.Remove(filepath.Join(dir, syncMarkName))

	f := &File{fs: fsys, dir: dir, boot: boot, owner: id, table: newStateTable()}
	f.syncDone = sync.NewCond(&f.mu)
	node := stateRecord{recordType: recordNode, format: stateFormat, oldestReader: stateFormat, identity: id}
	if err := f.table.apply(node, 0); err != nil {
		invariant.Bug("new state file: %v", err)
	}
	f.table.boot = boot

	if err := f.writeGeneration(1); err != nil {
		return nil, err
	}
	writeSyncMark(fsys, dir, f.durable)
	return f, nil
}

// Open opens the newest generation of the state file and makes its content durable. It
// truncates a torn tail and removes older generations and temporary files. boot is the machine's
// current boot ID, which FinishRecovery records.
//
// These errors change nothing: ErrNotExist, *seglog.NewerFormatError, and *CorruptionError, after
// which a vote may be lost and the node must not start. After vfs.ErrDiskFull the call may be
// retried.
func Open(fsys vfs.FS, dir string, boot [16]byte) (*File, Report, error) {
	found, err := listState(fsys, dir)
	if err != nil {
		return nil, Report{}, err
	}
	f, read, err := readNewest(fsys, dir, boot, found)
	if err != nil {
		return nil, Report{}, err
	}

	// The file is valid, so from here on the directory may change.
	err = f.repairTail(read)
	if err == nil {
		// Sync before removing older generations: the newest may have been renamed just before a
		// crash.
		err = fsys.SyncDir(dir)
	}

	for _, generation := range found.generations[:len(found.generations)-1] {
		found.temporary = append(found.temporary, stateName(generation))
	}
	if err == nil {
		err = removeAll(fsys, dir, found.temporary)
	}
	if err != nil {
		return nil, Report{}, errors.Join(err, f.file.Close())
	}

	writeSyncMark(fsys, dir, f.durable)
	return f, read.report, nil
}

// Read is a read-only Open with the same errors. Writes to the result fail, and its Close
// does nothing.
func Read(fsys vfs.FS, dir string, boot [16]byte) (*File, Report, error) {
	found, err := listState(fsys, dir)
	if err != nil {
		return nil, Report{}, err
	}
	f, read, err := readNewest(fsys, dir, boot, found)
	if err != nil {
		return nil, Report{}, err
	}

	f.err = errStateReadOnly
	if err := f.file.Close(); err != nil {
		return nil, Report{}, fmt.Errorf("close state file: %w", err)
	}
	return f, read.report, nil
}

// stateContent is a state file as it was read.
type stateContent struct {
	recovery
	report Report
	bytes  []byte // padded with zeros to a multiple of 8
	size   int64  // of the file
}

// readNewest opens the newest generation and recovers the state from it. It changes nothing.
func readNewest(fsys vfs.FS, dir string, boot [16]byte, found stateFiles) (*File, stateContent, error) {
	if len(found.generations) == 0 {
		return nil, stateContent{}, fmt.Errorf("%s: %w", dir, ErrNotExist)
	}

	f := &File{fs: fsys, dir: dir, boot: boot, generation: found.generations[len(found.generations)-1]}
	f.syncDone = sync.NewCond(&f.mu)
	f.name = filepath.Join(dir, stateName(f.generation))

	file, err := fsys.Open(f.name)
	if err != nil {
		return nil, stateContent{}, fmt.Errorf("open state file: %w", err)
	}
	f.file = file

	read, err := f.read()
	if err != nil {
		return nil, stateContent{}, errors.Join(err, file.Close())
	}
	return f, read, nil
}

// read recovers the state from the open file.
func (f *File) read() (read stateContent, err error) {
	if read.size, err = f.file.Size(); err != nil {
		return read, fmt.Errorf("read state file: %w", err)
	}
	if read.size > maxStateBytes {
		return read, &CorruptionError{File: f.name, Position: maxStateBytes, Detail: "file is too large"}
	}
	read.bytes = make([]byte, aligned(int(read.size)))
	if n, err := f.file.ReadAt(read.bytes[:read.size], 0); n < int(read.size) {
		return read, fmt.Errorf("read state file: %w", err)
	}

	// The previous boot ID is in the records, so it is known only once they are read.
	sameBoot := func(t *stateTable) bool { return t.boot == f.boot }
	synced, marked := readSyncMark(f.fs, f.dir)
	unmarked := func(t *stateTable) bool { return !marked && sameBoot(t) }
	if read.recovery, err = recoverState(f.name, read.bytes, synced, unmarked); err != nil {
		return read, err
	}

	f.table = read.table
	f.owner = read.table.identity
	f.end = read.end
	f.sum = read.sum

	// Open makes all of these records durable before the file is used.
	f.written = read.last.sequence
	f.durable = read.last.sequence

	f.unreplayed.Store(f.table.wal.inUse())
	f.lostPower = !sameBoot(f.table) && !f.table.stopped
	read.report = Report{SameBoot: sameBoot(read.table), TruncatedBytes: read.tornBytes}
	return read, nil
}

// repairTail truncates the torn tail and makes the remaining records durable.
func (f *File) repairTail(r stateContent) error {
	if r.end < r.size {
		// Sync the truncation first, or part of the old tail could reappear after new records.
		if err := errors.Join(f.file.Truncate(r.end), f.file.SyncData()); err != nil {
			return fmt.Errorf("truncate state file at byte %d: %w", r.end, err)
		}
	}

	// The records that the file does not prove durable are written again. After a failed sync the
	// page cache marks unwritten bytes as clean, and no later sync would write them.
	if r.unprovenFrom == r.end {
		return nil
	}
	if err := f.file.WriteVAt([][]byte{r.bytes[r.unprovenFrom:r.end]}, r.unprovenFrom); err != nil {
		return fmt.Errorf("rewrite state file from byte %d: %w", r.unprovenFrom, vfs.WrapDiskFull(err))
	}
	if err := f.file.SyncData(); err != nil {
		return fmt.Errorf("sync state file: %w", err)
	}
	return nil
}

// stateFiles lists the state files in a directory.
type stateFiles struct {
	generations []uint64 // ascending
	temporary   []string
}

func listState(fsys vfs.FS, dir string) (stateFiles, error) {
	names, err := fsys.List(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return stateFiles{}, fmt.Errorf("%s: %w", dir, ErrNotExist)
	}
	if err != nil {
		return stateFiles{}, fmt.Errorf("list state files: %w", err)
	}

	var found stateFiles
	for _, name := range names { // names have equal length, so they are sorted by generation
		ofReplay := strings.HasPrefix(name, keptPrefix) || strings.HasPrefix(name, uncheckedPrefix)
		if ofReplay && strings.HasSuffix(name, vfs.TemporarySuffix) {
			found.temporary = append(found.temporary, name)
		}

		hex, ok := strings.CutPrefix(name, statePrefix)
		if !ok {
			continue
		}
		hex, temporary := strings.CutSuffix(hex, vfs.TemporarySuffix)
		generation, err := strconv.ParseUint(hex, 16, 64)
		if err != nil || generation == 0 || strings.TrimPrefix(stateName(generation), statePrefix) != hex {
			continue
		}

		if temporary {
			found.temporary = append(found.temporary, name)
		} else {
			found.generations = append(found.generations, generation)
		}
	}
	return found, nil
}

func removeAll(fsys vfs.FS, dir string, names []string) error {
	for _, name := range names {
		if err := fsys.Remove(filepath.Join(dir, name)); err != nil {
			return fmt.Errorf("remove old state file: %w", err)
		}
	}
	return nil
}
