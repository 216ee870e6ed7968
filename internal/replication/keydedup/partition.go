package keydedup

import (
	"log/slog"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/replication/txnstate"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
)

// Config connects a State to its replica.
type Config struct {
	Partition Partition
	Node      Node
	Raft      *raftgroup.Core
	Logger    *slog.Logger
	// OpenIndex opens the key runs that the log has now.
	OpenIndex func() *keyindex.Index
}

// Node is all that a State needs from the node. partition.Host describes the further methods.
type Node interface {
	Host
	TopicHost
	Background(job func())
	MetadataStale() bool
	ClaimSpace(bytes int) bool
}

// Batch is an undecided submission. partition.Submission describes the fields that it shares.
type Batch struct {
	// Submission lets the Partition find its own record of the batch.
	Submission any

	Data   []byte
	Header batch.Header
	// Identity is that under which the batch is stored. It has no producer if Reused is set.
	Identity       batch.Identity
	Keys           *keyrules.Keys
	Source         *wire.KeySource
	KnownConflicts wire.Outcomes
	Probes         ProbeLimit

	Invalid, Mirrored bool
	// Unacknowledged means acks=0.
	Unacknowledged bool
	// Reused means that the batch has the sequences of a stored one with other records.
	Reused bool
}

// Partition is the state machine that owns a State. Only Post may be called off the loop goroutine.
type Partition interface {
	Log
	Producers
}

// Position is where a partition stands.
type Position struct {
	// LogStart <= LastStable <= HighWatermark <= Next, the offset of the next batch.
	LogStart, LastStable, HighWatermark, Next batch.Offset
	// CompactionTarget is the offset below which records may have been compacted.
	CompactionTarget batch.Offset
	// Clock is the log time of the latest proposed clock entry, or -1.
	Clock int64
}

// Log is the part of a Partition that concerns no single batch.
type Log interface {
	// Settings returns the topic's settings, which the log may not have yet, and their revision.
	Settings() (keyrules.Settings, uint64)
	Position() Position
	// LogTime returns the log time in milliseconds.
	LogTime(now time.Time) int64
	// Stored returns the applied batches, for a job.
	Stored() StoredLog
	// HasMinISR reports whether min.insync.replicas replicas are in sync.
	HasMinISR() bool

	// StageChange stages a settings entry, and passes it to State.AddPendingChange. evicted, if not
	// nil, is counted once the entry is applied.
	StageChange(c keyrules.Change, evicted *int64)
	// StageClock stages a clock entry if force is set or the producers need one.
	StageClock(now time.Time, force bool)
	// Propose proposes the staged entries. If Raft drops them, it calls State.RejectQueued and rebuilds
	// the pending state.
	Propose()

	// Post runs task on the loop goroutine.
	Post(task func(now time.Time))
	// NoteRejection lets a raftgroup.LocalError count against the replica's health.
	NoteRejection(now time.Time, err error)
	// FailCorrupt takes the replica offline.
	FailCorrupt(err error)
}

// Producers is the part of a Partition that knows the sequences, and responds. The decision on each
// Batch ends with exactly one rejection, one staging, or one method that returns false.
type Producers interface {
	// CheckNew returns true for a valid batch that is next in its producer's sequence, and otherwise
	// arranges its response. stale is Node.MetadataStale.
	CheckNew(now, arrived time.Time, b *Batch, stale bool) (dedupe.Decision, bool)
	// CheckMirrored is CheckNew for a mirrored batch.
	CheckMirrored(now time.Time, b *Batch, stale bool) bool
	// AwaitsComparison reports whether an earlier batch of the producer is being compared with its
	// original. State.DecideQueued is called when that has ended.
	AwaitsComparison(b *Batch) bool
	// AdmitProducer makes room for the producer of a batch that is about to be staged, or rejects it.
	AdmitProducer(now time.Time, b *Batch, d dedupe.Decision) bool

	// Stage stages a batch, and passes any Accepted.Proposal to State.AddPending. StagePlain stages one
	// whose keys do not count.
	Stage(now time.Time, b *Batch, d dedupe.Decision, a Accepted)
	StagePlain(now time.Time, b *Batch, d dedupe.Decision)

	RejectRetriable(b *Batch, reason error)
	// RejectInvalid rejects a batch for good. If its client sends it again all the same, ExpectRetry
	// must come first.
	RejectInvalid(now time.Time, b *Batch, d dedupe.Decision, reason error)
	ExpectRetry(b *Batch)
	// RefuseReused responds to a Reused batch on which the keys cannot decide.
	RefuseReused(now time.Time, b *Batch)

	// Canceled reports whether the client has stopped waiting. EndCanceled then ends the response,
	// once the batch is proposed.
	Canceled(b *Batch) bool
	EndCanceled()
}

// StoredLog is the applied part of a log at one time. It is safe for concurrent use, and fails with
// seglog.ErrOutOfRange below the log start offset.
type StoredLog interface {
	// Read appends about maxBytes of whole batches from an offset on to dst. It also returns the
	// aborted transactions among those below next, which must be stable.
	Read(dst []byte, from, next batch.Offset, maxBytes int) ([]byte, txnstate.Ranges, error)
	// ReadError translates the error of any other read at an offset.
	ReadError(from batch.Offset, err error) error
}
