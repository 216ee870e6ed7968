package node

import (
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/eventlog"
	"github.com/oncemq/oncemq/internal/cluster/leadertable"
	"github.com/oncemq/oncemq/internal/cluster/repair"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// groupHost implements raftgroup.Host, for a partition or the metadata group.
type groupHost struct {
	group        raftid.Group
	jobs         *workqueue.Queue
	leaders      *leadertable.Table
	leaderLog    *eventlog.Replica // nil in an unreplicated group
	resignations *[raftgroup.Stalls]atomic.Int64

	faults     *repair.Faults
	suspect    *repair.Suspect // nil in the metadata group
	corruption corruptionLog
}

// A replica looks for this interface at run time.
var _ raftgroup.StallObserver = (*groupHost)(nil)

func (n *Node) newGroupHost(group raftid.Group, logger *slog.Logger, leaderLog *eventlog.Replica) *groupHost {
	return &groupHost{
		group:        group,
		jobs:         &n.jobs,
		leaders:      n.leaders,
		leaderLog:    leaderLog,
		resignations: &n.resignations,
		faults:       n.faults,
		corruption:   corruptionLog{logger: logger},
	}
}

// Background runs a job in the node's worker pool.
func (h *groupHost) Background(job func()) { h.jobs.Add(job) }

// Resigned implements raftgroup.StallObserver.
func (h *groupHost) Resigned(s raftgroup.Stall) { h.resignations[s].Add(1) }

// LeadershipChanged updates the leader table and logs the change.
func (h *groupHost) LeadershipChanged(l raftgroup.Leadership) {
	h.leaders.ApplyLocal(h.group, leadertable.Row{Leader: l.Leader, Term: l.Term, Ready: l.Ready, InSync: l.InSync})
	h.leaderLog.Observe(l)
}

// ReportCorruption implements raftgroup.Host.
func (h *groupHost) ReportCorruption(err error) {
	if h.suspect != nil && !h.faults.Has(h.group) { // it may be going offline
		h.faults.AddCorrupt(*h.suspect)
	}
	h.corruption.report(err)
}

// maxCorruptionLogs is the number of distinct corruption errors that are logged for one partition.
const maxCorruptionLogs = 100

// corruptionLog logs each distinct error once, however often clients fetch the corrupt records.
type corruptionLog struct {
	logger *slog.Logger

	mu     sync.Mutex
	logged map[string]bool // at most maxCorruptionLogs
}

func (c *corruptionLog) report(err error) {
	text := err.Error()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.logged[text] || len(c.logged) == maxCorruptionLogs {
		return
	}

	if c.logged == nil {
		c.logged = make(map[string]bool)
	}
	c.logged[text] = true
	c.logger.Error("log corruption detected", "error", err)
}
