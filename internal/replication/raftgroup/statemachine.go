package raftgroup

import (
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// StateMachine is the replicated state of a Raft group, together with the requests that wait for
// its entries. A Core calls its methods on the loop goroutine only.
type StateMachine interface {
	// Apply applies the next committed entry. For a record batch, e.Data may hold only the header,
	// and is valid only during the call. An error takes the replica offline: a newer version wrote the
	// entry (ErrNewerLog), or the entry contradicts the state.
	Apply(now time.Time, e *pb.Entry) error
	// Snapshot returns the state after the last applied entry. It is called at segment boundaries
	// and must be fast.
	Snapshot() Snapshot
	// ParseSnapshot decodes a snapshot's Body and Keys without side effects.
	ParseSnapshot(b raftlog.Snapshot) (any, error)
	// Restore replaces the state with the result of ParseSnapshot for b.
	Restore(now time.Time, b raftlog.Snapshot, parsed any)
	// LogStart returns the offset below which the log is no longer needed.
	LogStart() batch.Offset

	// StartServing is called when this replica has applied the first entry of its term as leader.
	// It may propose from then on.
	StartServing()
	// StepDown is called when this replica stops being the leader.
	StepDown()
	// Replicated is called when Core.FlushedIndex or Core.MinISRIndex may have advanced.
	Replicated()
	// Truncate reports that the unapplied entries from index from on were removed from the log.
	Truncate(from seglog.Index)
	// Fail fails all waiting requests: this replica will never learn their outcome.
	Fail(err error)
}

// Snapshot is a point-in-time copy of a StateMachine.
type Snapshot struct {
	LogStart, NextOffset batch.Offset
	Compaction           raftlog.Compaction
	// Keys and KeysNeeded are those of raftlog.Snapshot. Keys must not be modified afterward.
	Keys       []byte
	KeysNeeded batch.Offset
	// Prepare, if set, is called on a background goroutine before the snapshot is written, to make the
	// keys below KeysNeeded durable. It may block. After an error the snapshot is tried again later,
	// unless an install has replaced its log. It may be called several times, or never.
	Prepare func() error
	// Body appends the canonical encoding. It is called on a background goroutine, so it must share
	// no mutable state with the StateMachine.
	Body interface{ AppendTo(dst []byte) []byte }
	// Size is the approximate memory that Body holds, in bytes.
	Size int
}
