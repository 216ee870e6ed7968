package faultdisk

import (
	"syscall"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

// Op is a kind of file operation. Every errfs.Kind is valid.
type Op = errfs.Kind

// The common kinds of operation. Read includes sendfile.
const (
	Read    = errfs.OpRead
	Write   = errfs.OpWrite
	Sync    = errfs.OpSyncData
	Create  = errfs.OpCreate
	Open    = errfs.OpOpen
	Rename  = errfs.OpRename
	Remove  = errfs.OpRemove
	SyncDir = errfs.OpSyncDir
	Space   = errfs.OpSpace
)

// Values of Rule.Path for the parts of a data directory.
const (
	// PartitionFiles matches the directories of all partitions and their files.
	PartitionFiles = `^groups/0*[1-9a-f]`
	// PartitionSegments matches the segments of all partitions.
	PartitionSegments = PartitionFiles + `.*\.log$`
	// MetadataFiles matches the directory of the metadata group and its files.
	MetadataFiles = `^groups/0{16}`
	// StateFile matches the state file.
	StateFile = `^state-`
	// WALFiles matches the files of the write-ahead log.
	WALFiles = `^wal/`
)

// Rule is a fault of the operations that it matches. An operation that matches several rules
// suffers them in the order in which they were added, up to the first error.
type Rule struct {
	// Ops are the kinds of operation to match. Empty matches all.
	Ops []Op
	// Path is a regular expression for the path relative to the data directory. Empty matches all.
	// An open file has the name under which it was opened, and a rename has the old name.
	Path string
	// Times, unless 0, limits the rule to its first matches in each process.
	Times int64

	// Delay holds each operation for this long. Concurrent operations wait concurrently.
	Delay time.Duration
	// Hang holds each operation until the rule is removed.
	Hang bool
	// Err, unless 0, fails the operation after any Delay. The operation has no effect.
	Err syscall.Errno
	// LoseWrites makes a failed Sync lose data, as a kernel does that drops dirty pages: the next
	// process reads zeros in the first half of what was appended since the last successful Sync.
	// It is only for errors on which the process exits.
	LoseWrites bool
}

// RuleID identifies a rule of one Remote.
type RuleID int

// faults is the whole state that a Remote passes to a disk.
type faults struct {
	Rules    map[RuleID]Rule
	Capacity int64 // bytes; 0 means the real disk
	Occupied int64 // bytes of Capacity that another program uses
	// CacheOnly is set by Remote.KeepInPageCache.
	CacheOnly bool
	// Volatile is set by Remote.AllowPowerCuts, and Cut during Remote.CutPower.
	Volatile, Cut bool
}

// Stats describes the disk since its process started.
type Stats struct {
	// Hits counts the operations that each current rule has matched.
	Hits map[RuleID]int64
	// Held is the total time for which each current rule held the operations that it has released.
	Held map[RuleID]time.Duration
	// ReadBytes includes sendfile.
	ReadBytes, WrittenBytes int64
	// UsedBytes is the space that the data directory takes, in whole 4 KiB pages.
	UsedBytes int64
	// FreeBytes is the space left below the capacity, or 0 if there is no capacity.
	FreeBytes int64
	// Rejected counts the operations that failed with ENOSPC because of the capacity.
	Rejected int64
}
