package raftgroup

import (
	"log/slog"
	"time"

	"github.com/oncemq/oncemq/internal/replication/catchup"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

// Clock tells the time. Its readings must include a monotonic part, like those of time.Now.
type Clock interface{ Now() time.Time }

// Host is the node that runs a replica. No method may block.
type Host interface {
	// Background runs job later on one of a limited number of goroutines. A dropped job is not
	// repeated until the replica is reopened. A job that runs after Close does nothing.
	Background(job func())
	// ReportCorruption is called each time a read finds corruption, and when corruption takes the
	// replica offline.
	ReportCorruption(err error)
	// LeadershipChanged is called when the replica's view of its Raft group's leadership changes.
	LeadershipChanged(Leadership)
}

// Config holds what a replica needs from its node.
type Config struct {
	// Log is the replica's log. The owner of the Loop closes it after Loop.Close.
	Log *raftlog.Log
	// Flushers must keep running until the last replica is closed.
	Flushers *raftlog.Flushers
	Clock    Clock
	// Logger names the Raft group in its attributes. The loop logs through it, so it should not
	// block on lines below the error level.
	Logger *slog.Logger
	Host   Host
	// Peers may be nil if the Raft group never has another member.
	Peers Peers
	// Conditions, if set, is passed to Core.AddConditions.
	Conditions func() Conditions
	// CatchUp is the node's budget for lagging followers. Its size is also the window of live
	// appends. If it is nil, the replica has a small one of its own and never waits for other Raft
	// groups.
	CatchUp *catchup.Budget
	// Backlog is the node's budget for received appends. If it is nil, only Raft limits them.
	Backlog *BacklogBudget
	// Throttle returns the limits for a learner on a node. It must not block. If it is nil,
	// learners catch up like voters.
	Throttle func(node uint32) catchup.Throttle
	// Go runs a read for a lagging follower on a new goroutine, so that a hung read delays nothing
	// else. If it is nil, Host.Background is used.
	Go func(read func())
	// DiskLow, if not nil, reports that the disk is near its low-water mark. A leader then keeps
	// no obsolete segments for its followers. It must not block.
	DiskLow func() bool
	// ClaimSpace reports whether a follower under the condition DiskFull may write this many bytes
	// that its leader cannot commit otherwise. It must not block. nil allows everything.
	ClaimSpace func(bytes int) bool
	// SpendSpace, if not nil, is told of each other batch that a follower takes, and reports
	// whether DiskFull may hold after it. It must not block.
	SpendSpace func(bytes int) (low bool)
	// AdmitPart reports whether a follower without DiskFull may write a part of a snapshot's files, and
	// counts its bytes if so. It must not block. nil allows everything.
	AdmitPart func(bytes int) bool
	// Preferred makes this replica of a replicated group campaign first when it is opened.
	Preferred bool
	// After calls f once on any goroutine after d, like time.AfterFunc. If it is nil, scheduled
	// campaigns start at the next Tick.
	After func(d time.Duration, f func())
	// Scheduler, if set, ticks the replica and lets it sleep while its Raft group is idle.
	// Otherwise the node must call Member.Tick, ReportNodeDown and ReportUnreachable itself.
	Scheduler *Scheduler
	// Watched, if not nil, reports whether clients wait for new entries. It must not block.
	Watched func() bool
	// LateCommits lets this replica, as a follower, learn of a commit up to 200 ms late while
	// nothing calls Loop.ReportRead.
	LateCommits bool
	// Stepped is for simulations. If it is set, the Loop starts no goroutine and passes it a
	// function that runs one turn and reports whether there was any work.
	Stepped func(step func() bool)
}
