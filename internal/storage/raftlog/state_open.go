package raftlog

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
	statePrefix     = "state-"
	temporarySuffix = ".tmp"
	// maxStateBytes limits what OpenState reads into memory: four times the live size of a million
	// groups.
	maxStateBytes = 1 << 30
)

// StateReport describes what OpenState found.
type StateReport struct {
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

// CreateState durably creates the state file of a new node. dir must exist, and boot is the
// machine's current boot ID.
func CreateState(fsys vfs.FS, dir string, id NodeIdentity, boot [16]byte) (*StateFile, error) {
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
	// A mark of an earlier state file would claim records that this one never had.
	_ = fsys.Remove(filepath.Join(dir, syncMarkName))
	s := &StateFile{fs: fsys, dir: dir, boot: boot, owner: id, table: newStateTable()}
	s.syncDone = sync.NewCond(&s.mu)
	node := stateRecord{recordType: recordNode, format: stateFormat, oldestReader: stateFormat, identity: id}
	if err := s.table.apply(node, 0); err != nil {
		invariant.Bug("new state file: %v", err)
	}
	s.table.boot = boot
	if err := s.writeGeneration(1); err != nil {
		return nil, err
	}
	writeSyncMark(fsys, dir, s.durable)
	return s, nil
}

// OpenState opens the newest generation of the state file and makes its content durable. It
// truncates a torn tail and removes older generations and temporary files. boot is the machine's
// current boot ID, which FinishRecovery records.
//
// These errors change nothing: ErrNoState, *NewerFormatError, and *StateCorruptionError, after
// which a vote may be lost and the node must not start. After ErrDiskFull the call may be retried.
func OpenState(fsys vfs.FS, dir string, boot [16]byte) (*StateFile, StateReport, error) {
	found, err := listState(fsys, dir)
	if err != nil {
		return nil, StateReport{}, err
	}
	s, read, err := readNewest(fsys, dir, boot, found)
	if err != nil {
		return nil, StateReport{}, err
	}
	err = s.repairTail(read)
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
		return nil, StateReport{}, errors.Join(err, s.file.Close())
	}
	writeSyncMark(fsys, dir, s.durable)
	return s, read.report, nil
}

// ReadState is a read-only OpenState with the same errors. Writes to the result fail, and its Close
// does nothing.
func ReadState(fsys vfs.FS, dir string, boot [16]byte) (*StateFile, StateReport, error) {
	found, err := listState(fsys, dir)
	if err != nil {
		return nil, StateReport{}, err
	}
	s, read, err := readNewest(fsys, dir, boot, found)
	if err != nil {
		return nil, StateReport{}, err
	}
	s.err = errStateReadOnly
	if err := s.file.Close(); err != nil {
		return nil, StateReport{}, fmt.Errorf("close state file: %w", err)
	}
	return s, read.report, nil
}

// stateContent is a state file as it was read.
type stateContent struct {
	recovery
	report StateReport
	bytes  []byte // padded with zeros to a multiple of 8
	size   int64  // of the file
}

// readNewest opens the newest generation and recovers the state from it. It changes nothing.
func readNewest(fsys vfs.FS, dir string, boot [16]byte, found stateFiles) (*StateFile, stateContent, error) {
	if len(found.generations) == 0 {
		return nil, stateContent{}, fmt.Errorf("%s: %w", dir, ErrNoState)
	}
	s := &StateFile{fs: fsys, dir: dir, boot: boot, generation: found.generations[len(found.generations)-1]}
	s.syncDone = sync.NewCond(&s.mu)
	s.name = filepath.Join(dir, stateName(s.generation))
	file, err := fsys.Open(s.name)
	if err != nil {
		return nil, stateContent{}, fmt.Errorf("open state file: %w", err)
	}
	s.file = file
	read, err := s.read()
	if err != nil {
		return nil, stateContent{}, errors.Join(err, file.Close())
	}
	return s, read, nil
}

// read recovers the state from the open file.
func (s *StateFile) read() (read stateContent, err error) {
	if read.size, err = s.file.Size(); err != nil {
		return read, fmt.Errorf("read state file: %w", err)
	}
	if read.size > maxStateBytes {
		return read, &StateCorruptionError{File: s.name, Position: maxStateBytes, Detail: "file is too large"}
	}
	read.bytes = make([]byte, aligned(int(read.size)))
	if n, err := s.file.ReadAt(read.bytes[:read.size], 0); n < int(read.size) {
		return read, fmt.Errorf("read state file: %w", err)
	}
	sameBoot := func(t *stateTable) bool { return t.boot == s.boot }
	synced, marked := readSyncMark(s.fs, s.dir)
	unmarked := func(t *stateTable) bool { return !marked && sameBoot(t) }
	if read.recovery, err = recoverState(s.name, read.bytes, synced, unmarked); err != nil {
		return read, err
	}
	s.table, s.owner, s.end, s.sum = read.table, read.table.identity, read.end, read.sum
	s.written, s.durable = read.last.sequence, read.last.sequence
	s.unreplayed.Store(s.table.wal.inUse())
	s.lostPower = !sameBoot(s.table) && !s.table.stopped
	read.report = StateReport{SameBoot: sameBoot(read.table), TruncatedBytes: read.tornBytes}
	return read, nil
}

// repairTail truncates the torn tail and rewrites the records that the file does not prove durable.
// After a failed sync the page cache marks unwritten bytes as clean, and no later sync would write
// them.
func (s *StateFile) repairTail(r stateContent) error {
	if r.end < r.size {
		// Sync the truncation first, or part of the old tail could reappear after new records.
		if err := errors.Join(s.file.Truncate(r.end), s.file.SyncData()); err != nil {
			return fmt.Errorf("truncate state file at byte %d: %w", r.end, err)
		}
	}
	if r.unprovenFrom == r.end {
		return nil
	}
	if err := s.file.WriteVAt([][]byte{r.bytes[r.unprovenFrom:r.end]}, r.unprovenFrom); err != nil {
		return fmt.Errorf("rewrite state file from byte %d: %w", r.unprovenFrom, asFull(err))
	}
	if err := s.file.SyncData(); err != nil {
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
		return stateFiles{}, fmt.Errorf("%s: %w", dir, ErrNoState)
	}
	if err != nil {
		return stateFiles{}, fmt.Errorf("list state files: %w", err)
	}
	var found stateFiles
	for _, name := range names { // names have equal length, so they are sorted by generation
		if strings.HasPrefix(name, keptPrefix) && strings.HasSuffix(name, temporarySuffix) {
			found.temporary = append(found.temporary, name)
		}
		hex, ok := strings.CutPrefix(name, statePrefix)
		if !ok {
			continue
		}
		hex, temporary := strings.CutSuffix(hex, temporarySuffix)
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
