package catchup

import (
	"log/slog"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

// task is a function that runs on the loop goroutine.
type task = func(now time.Time)

// Config is what a Sender and a Receiver share with their replica.
type Config struct {
	ID     uint64 // of the replica
	Group  raftid.Group
	Log    *raftlog.Log
	Logger *slog.Logger
	Budget *Budget
	// Jobs may be filled in later, but before the first turn.
	Jobs  *Jobs
	Clock interface{ Now() time.Time }
	// Throttle returns the limits for a learner on a node. If it is nil, learners catch up like voters.
	Throttle func(node uint32) Throttle
	// DiskLow, if not nil, reports that nothing should be kept for followers.
	DiskLow func() bool
}

// Jobs connects the work outside the loop to the loop. None of its functions blocks.
type Jobs struct {
	// Run runs job on another goroutine, and then the function that it returns on the loop.
	Run func(job func() func(now time.Time))
	// Wake starts a turn of the loop. Any goroutine may call it.
	Wake func()
	// Failed is told, on the loop, of a failed read or write of a prefix file or key run.
	Failed func(error)
}

// Position is where a replica stands in its log.
type Position struct {
	Term batch.Term
	// TermStart is the first entry of this leader's term, or 0 if the replica does not lead.
	TermStart raftid.Index
	// Last ends Raft's log, written or not. Flushed is the last entry that this leader has fsynced,
	// or 0 before the first of its term.
	Applied, Flushed, Last raftid.Index
}

// Replica is what both sides need from their replica. All methods of it, of Leader and of Recipient
// are called on the loop goroutine.
type Replica interface {
	Position() Position
	// Send queues a message behind those of Raft.
	Send(*pb.Message)
}

// Leader is the replica of a Sender.
type Leader interface {
	Replica
	// Raft is used only to read the progress of the members.
	Raft() *raft.RawNode
	// Follower returns nil if id is not a member. The result is valid until the membership changes.
	Follower(id uint64) *Follower
	// FullFollower reports whether a follower's disk is full, and the last entry that it takes anyway.
	FullFollower(id uint64) (needed raftid.Index, full bool)
	// WritesDependOn reports whether writes wait for a follower, or are rejected until it has caught
	// up.
	WritesDependOn(now time.Time, id uint64) bool
	// Repairs reports whether the learners restore lost replicas, and so go before those of a move.
	Repairs() bool
	// ShouldDrop reports whether a message must not be sent.
	ShouldDrop(*pb.Message) bool
	// LogStart returns the log start offset of the state machine.
	LogStart() batch.Offset
	// RequestSweep has the obsolete segments deleted that are no longer held.
	RequestSweep()
}

// Recipient is the replica of a Receiver.
type Recipient interface {
	Replica
	// Installing reports whether a snapshot is replacing the log.
	Installing() bool
	DiskFull() bool
	// Needed reports whether the leader needs this replica to take the snapshot at index despite its
	// full disk.
	Needed(now time.Time, index raftid.Index) bool
	// ClaimSpace reports whether bytes may be written for the snapshot at index. The leader sends a
	// rejected part again.
	ClaimSpace(now time.Time, index raftid.Index, bytes int) bool
}

func nodeOf(replica uint64) uint32 { return uint32(raftid.Replica(replica).Node()) }
