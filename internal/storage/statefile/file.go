package statefile

import (
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/iolock"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// ErrNotExist means that a directory holds no state file, so no node has used it.
var ErrNotExist = errors.New("no state file: no broker has used this directory")

var (
	errStateClosed   = errors.New("state file is closed")
	errStateReadOnly = errors.New("state file is read-only")
)

// minStateRewriteBytes is the size below which a state file is never rewritten.
const minStateRewriteBytes = 1 << 20

// NodeIdentity identifies the owner of a data directory.
type NodeIdentity struct {
	Cluster [16]byte
	Node    uint32 // at least 1
}

// Position is a position in the state file, after everything written by the call that returned
// it. Positions increase, and stay valid when the file is rewritten.
type Position uint64

// File holds the terms, votes, recovery points and replica records of all Raft groups on a
// node. It is a single append-only file, so that the votes of thousands of groups share one
// fdatasync. A Set method writes records, which then survive a process crash, and Sync makes them
// durable. A response that depends on a record must wait for its Sync.
//
// The methods are safe for concurrent use, except for the steps of a WAL replay that say otherwise.
//
// The first write or sync error is permanent: every later write or sync returns it (vfs.ErrSync),
// because the file's content is unknown until a restart reads it back. A full disk is the
// exception. The call returns vfs.ErrDiskFull but its records count as accepted, and the next write
// first completes them with the same bytes at the same position, so a partial record is never
// continued by other data.
//
// Invariants, under mu:
//
//  1. The file holds the records up to sequence written and ends at end. buf holds the later ones,
//     up to nextLink; part of them may already follow end.
//  2. durable <= written, and the records up to durable are on disk.
//  3. table reflects all records in the file and in buf, unless err is set.
//  4. At most one goroutine syncs (syncing), and file is not replaced meanwhile.
type File struct {
	fs   vfs.FS
	dir  string
	boot [16]byte // current boot ID; recorded by FinishRecovery
	// owner is table.identity, for readers that must not wait for mu, which is held across writes.
	owner NodeIdentity
	// unreplayed is set while the WAL of an earlier process awaits its replay.
	unreplayed atomic.Bool
	previewed  Replayed // set by Preview
	// kept has the groups that may have a file of kept.go. Only a replay changes it.
	kept map[raftid.Group]bool
	// unchecked are the groups for which EndUnchecked is true. It is guarded by mu after the replay.
	unchecked []raftid.Group
	// lostPower is set if the machine has restarted without a clean stop. running is set by BeginRun.
	lostPower bool
	running   atomic.Bool

	mu         iolock.Mutex
	syncDone   *sync.Cond // broadcast when a sync ends
	table      *stateTable
	file       vfs.File
	name       string
	generation uint64
	end        int64
	written    uint64 // sequence of the last record
	durable    uint64 // sequence up to which records are durable
	sum        uint32 // CRC of the last record
	buf        []byte // accepted records that are not in the file yet
	nextLink   link   // link state after the last record in buf
	// the file is not rewritten below this size, because the last attempt ran out of space
	nextRewriteSize int64
	syncing         bool
	claimUnwritten  bool // see Claim
	// interrupted holds the groups with a record that hit a full disk; see SyncInterrupted.
	interrupted map[raftid.Group]bool
	err         error
}

// Node returns the owner of the file. It does not wait for the disk.
func (f *File) Node() NodeIdentity { return f.owner }

// FS returns the file system of Dir.
func (f *File) FS() vfs.FS { return f.fs }

// Dir returns the node's data directory, which holds the state file and the WAL.
func (f *File) Dir() string { return f.dir }

// appendAndSync writes records and syncs them.
func (f *File) appendAndSync(records ...stateRecord) error {
	pos, err := f.append(records...)
	if err != nil {
		return err
	}
	return f.Sync(pos)
}

// Sync returns once everything up to pos is durable. Callers that arrive during a sync share the
// next one.
//
// For example, flushers A and B have written records 7 and 8. A finds no sync running and syncs up
// to 8, the last record written before its fdatasync started. B waits for A and returns without
// syncing. C writes record 9 during A's fdatasync, which may or may not cover it. So C waits for A,
// finds the durable sequence at 8, and syncs next, for itself and all other writers since.
func (f *File) Sync(pos Position) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	invariant.Check(uint64(pos) <= f.written, "sync of the state file beyond its end")

	for f.err == nil && f.durable < uint64(pos) {
		if f.syncing {
			f.syncDone.Wait()
			continue
		}
		f.syncWritten()
	}
	return f.err
}

// syncWritten makes all written records durable. The caller must hold mu, which is released during
// the fdatasync.
func (f *File) syncWritten() {
	// A rewrite makes everything durable too.
	if f.mustRewrite() {
		f.rewrite()
		return
	}

	// Others append during the sync, which may not cover their records.
	file := f.file
	written := f.written
	f.syncing = true
	f.mu.Unlock()

	// The sync mark is written before any caller learns of the sync. Corruption of the last records
	// could otherwise pass for a torn tail.
	err := file.SyncData()
	if err == nil {
		writeSyncMark(f.fs, f.dir, written)
	}

	f.mu.Lock()
	f.syncing = false
	if err != nil {
		f.fail("sync", err)
	} else {
		f.durable = written
	}
	f.syncDone.Broadcast()
}

// append adds records to the table and writes them to the file in one write, skipping redundant
// ones. It returns the position after everything written.
func (f *File) append(records ...stateRecord) (Position, error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	// Records that a full disk has held back come first. No new ones pile up behind them.
	if err := f.writeBuffered(); err != nil {
		return 0, err
	}

	for _, r := range records {
		if !f.table.isRedundant(r) {
			f.accept(r)
		}
	}
	if err := f.writeBuffered(); err != nil {
		f.noteInterrupted(records)
		return 0, err
	}

	// The file must not be replaced while another goroutine syncs it.
	if f.mustRewrite() && !f.syncing {
		f.rewrite()
	}
	return Position(f.written), f.err
}

// accept adds a record to the table and to buf. The caller must hold mu.
func (f *File) accept(r stateRecord) {
	// A claim must be in the file before any record raises the sequence; see Claim.
	if f.claimUnwritten {
		f.claimUnwritten = false
		f.accept(stateRecord{recordType: recordBoot, boot: f.table.boot})
	}
	if len(f.buf) == 0 {
		f.nextLink = link{sequence: f.written, previous: f.sum}
	}

	switch r.recordType {
	case recordBoot:
		r = f.table.withClaim(r)
	case recordIntent:
		f.CheckReplayed()
	case recordDone: // a rewrite of the file changes the sequence
		r.intentSequence = f.table.intents[r.group].sequence
	}

	f.nextLink.sequence++
	f.nextLink.durable = f.durable

	// Apply before writing, so that an invalid record never reaches the file.
	if err := f.table.apply(r, f.nextLink.sequence); err != nil {
		invariant.Bug("state file %s: %v", f.name, err)
	}
	f.buf, f.nextLink.previous = appendRecord(f.buf, f.nextLink, r)
}

// noteInterrupted records that the table is ahead of the disk for the groups of records. Lower
// bounds do not count. The caller must hold mu.
func (f *File) noteInterrupted(records []stateRecord) {
	for _, r := range records {
		if r.recordType == recordRecoveryPoint || r.recordType == recordCommit || r.recordType == recordBoot ||
			r.recordType == recordWAL {
			continue
		}
		if f.interrupted == nil {
			f.interrupted = make(map[raftid.Group]bool)
		}
		f.interrupted[r.group] = true
	}
}

// SyncInterrupted makes a group's records durable if a full disk or VoidWALRecords has left one of
// them only in memory. Call it before a log is opened or created, which must not act on a vote or
// an intent that a crash would undo.
func (f *File) SyncInterrupted(g raftid.Group) error {
	f.mu.Lock()
	interrupted := f.interrupted[g]
	f.mu.Unlock()
	if !interrupted {
		return nil
	}

	if err := f.appendAndSync(); err != nil {
		return err
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.interrupted, g)
	return nil
}

// writeBuffered writes buf to the file. The caller must hold mu.
func (f *File) writeBuffered() error {
	if f.err != nil || len(f.buf) == 0 {
		return f.err
	}

	// On a full disk buf and end stay, so the next call repeats the same bytes at the same
	// position.
	err := f.file.WriteVAt([][]byte{f.buf}, f.end)
	if vfs.IsDiskFull(err) {
		return fmt.Errorf("append to state file %s: %w", f.name, vfs.WrapDiskFull(err))
	}
	if err != nil {
		return f.fail("append to", err)
	}

	f.end += int64(len(f.buf))
	f.written = f.nextLink.sequence
	f.sum = f.nextLink.previous
	f.buf = f.buf[:0]
	return nil
}

// fail stores the first error and returns it. The caller must hold mu.
func (f *File) fail(verb string, err error) error {
	if f.err == nil {
		f.err = fmt.Errorf("%s state file %s: %w: %w", verb, f.name, vfs.ErrSync, err)
	}
	return f.err
}

// Close syncs and closes the file. Records that a full disk keeps out are lost; they were never
// acknowledged.
func (f *File) Close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if errors.Is(f.err, errStateReadOnly) {
		return nil
	}

	_ = f.writeBuffered() // a permanent error is in f.err
	for f.syncing || f.err == nil && f.durable < f.written {
		if f.syncing {
			f.syncDone.Wait()
			continue
		}
		f.syncWritten()
	}

	if errors.Is(f.err, errStateClosed) {
		return f.err
	}
	err := f.err
	f.err = errStateClosed
	if closeErr := f.file.Close(); closeErr != nil {
		err = errors.Join(err, fmt.Errorf("close state file %s: %w", f.name, closeErr))
	}
	return err
}

// mustRewrite reports whether so little of the file is live that it should be rewritten. The caller
// must hold mu.
func (f *File) mustRewrite() bool {
	return f.end >= max(minStateRewriteBytes, 4*(f.table.live+f.table.wal.size()), f.nextRewriteSize)
}

// rewrite replaces the file with one that holds only the live records, which makes everything
// durable. The caller must hold mu throughout, or a concurrent record would be lost with the old
// file; other writers wait for two syncs, once per three times the live size written. An error is
// permanent and leaves all written records in the old file. On a full disk the old file stays in
// use, and the next attempt waits until it has grown.
func (f *File) rewrite() {
	old := f.file
	oldName := f.name
	err := f.writeGeneration(f.generation + 1)
	if errors.Is(err, vfs.ErrDiskFull) {
		f.nextRewriteSize = f.end + minStateRewriteBytes
		return
	}
	if err != nil {
		f.fail("rewrite", err)
		return
	}

	if err := errors.Join(old.Close(), f.fs.Remove(oldName)); err != nil {
		f.fail("rewrite", fmt.Errorf("remove %s: %w", oldName, err))
	}
}

// writeGeneration durably writes the table, including buffered records, to a new file and makes it
// current. The sequence continues. The file gets its final name only when it is complete, so each
// record may declare all of them durable.
func (f *File) writeGeneration(generation uint64) error {
	records := f.table.records()
	next := link{sequence: f.written, durable: f.written + uint64(len(records))}
	table := newStateTable() // rebuilt, because pending intents get new sequences
	var buf []byte
	for _, r := range records {
		next.sequence++
		if err := table.apply(r, next.sequence); err != nil {
			invariant.Bug("rewrite state file %s: %v", f.name, err)
		}
		buf, next.previous = appendRecord(buf, next, r)
	}

	name := filepath.Join(f.dir, stateName(generation))
	file, err := vfs.CreateDurable(f.fs, f.dir, name, buf)
	if err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}

	f.file = file
	f.name = name
	f.generation = generation
	f.table = table
	f.end = int64(len(buf))
	f.sum = next.previous
	f.written = next.sequence
	f.durable = next.sequence
	f.buf = f.buf[:0]
	f.nextRewriteSize = 0
	return nil
}

// SyncAll makes all written records durable and returns their position. No later Open finds a
// lower one, unless the file is replaced by an older copy. It does no I/O if all is durable.
func (f *File) SyncAll() (Position, error) {
	written := f.Written()
	return written, f.Sync(written)
}

// Written returns the position after everything written.
func (f *File) Written() Position {
	f.mu.Lock()
	defer f.mu.Unlock()
	return Position(f.written)
}

// acceptAll writes records, without a sync. They are accepted even on a full disk, and then
// precede the next record.
func (f *File) acceptAll(records []stateRecord) error {
	f.mu.Lock()
	defer f.mu.Unlock()

	for _, r := range records {
		if f.err == nil && !f.table.isRedundant(r) {
			f.accept(r)
		}
	}
	return ignoreFull(f.writeBuffered())
}

func ignoreFull(err error) error {
	if errors.Is(err, vfs.ErrDiskFull) {
		return nil
	}
	return err
}
