package raftgroup

import (
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/testutil/replicatest"
)

// The cluster tests run a partition, which imports this package, so they are external tests. They
// must not call these methods concurrently with a turn.

const CampaignStagger = campaignStagger

// This compiles only if package replicatest has the same limit.
var _ [0]bool = [maxMessageBytes - replicatest.MaxMessageBytes]bool{}

func (l *Loop[S]) Core() *Core { return l.core }

// LimitDrops replaces maxDropBytes.
func (l *Loop[S]) LimitDrops(bytes int64) { l.snapshots.dropBytes = bytes }

// FailWrite simulates a failure of the flushers.
func (l *Loop[S]) FailWrite(err error) { l.box.Failed(err) }

func (c *Core) RawNode() *raft.RawNode { return c.node }

func (c *Core) Campaign() error { return c.campaign() }

// Ticks returns the number of ticks that the replica has run.
func (c *Core) Ticks() uint { return c.space.ticks }

// State returns the body that a snapshot would have now.
func (c *Core) State() []byte { return c.sm.Snapshot().Body.AppendTo(nil) }

// Validate returns why a message from another replica would be dropped, or nil.
func (c *Core) Validate(m *pb.Message) error { return c.validate(m) }

// Reconcile is Member.Reconcile with a callback, which may run in this turn or a later one.
func (c *Core) Reconcile(now time.Time, term batch.Term, target Target, prove bool, done func(Reconciled, error)) {
	c.reconcile(now, term, target, reconcileCall{proof: prove, canceled: func() bool { return false }, done: done})
}

// Progress is Member.Progress within a turn.
func (c *Core) Progress(now time.Time) ([]ReplicaProgress, error) { return c.progress(now) }

// IgnoreDisk makes the replica consider its disk fast, whatever it does.
func (c *Core) IgnoreDisk() { c.health.measure = func() raftlog.Delay { return raftlog.Delay{} } }

// FailStorage simulates a failed read of the log by Raft.
func (c *Core) FailStorage(err error) {
	c.endSolo()
	c.storage.failed = err
}
