package repair

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/leadertable"
	"github.com/oncemq/oncemq/internal/cluster/localreplicas"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/repairadvice"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

const (
	// patchBackoffMax limits the time between attempts to patch a replica, which starts at
	// faultInterval and doubles. An attempt reads the corrupt segments.
	patchBackoffMax = time.Hour
	// patchAttempts is how often patching fails before a replica is rebuilt. Each further rebuild
	// of the same partition takes that many more, so that a failing disk does not copy it without
	// pause.
	patchAttempts = 3
	// maxRepairSteps is how many replicas are patched or verified at once, so that one with a slow
	// lender or much corruption does not delay the others.
	maxRepairSteps = 4
	// rereadInterval is how often corrupt segments are read again, besides after each patch.
	rereadInterval = time.Minute
)

// RepairerConfig is what a Repairer needs. All fields are required.
type RepairerConfig struct {
	Self          int32
	Dir           *datadir.Dir
	Logs          *Logs
	Faults        *Faults
	Patcher       *Patcher
	Rebuilds      *Rebuilder
	LocalReplicas *localreplicas.Manager
	Leaders       *leadertable.Table
	View          func() *metadata.View
	// CorruptionLog returns the function to which a read-only replica reports its failed reads.
	CorruptionLog func(*slog.Logger) func(error)
}

// Repairer patches the corrupt local replicas from their peers, and has those rebuilt that it
// cannot patch.
//
// A rebuild copies the leader's log, which helps only if that log is intact. If entry 10 is corrupt
// here and entry 20 on the leader, each needs the other's copy. So the Repairer first borrows just
// the corrupt entries from any replica that has them, while its node lends the intact ones. It
// asks for a rebuild only after patchAttempts failures, and only while an intact leader responds.
type Repairer struct {
	cfg      RepairerConfig
	connects atomic.Int64  // counts the connections to peers
	turns    chan struct{} // a semaphore of maxRepairSteps

	// Owned by Run.
	steps    sync.WaitGroup
	cases    map[raftid.Group]*repairCase
	rebuilds map[raftid.Group]int // requested by escalate, and granted
}

// repairCase is the history of one corrupt replica. It outlasts a reopening of the log.
type repairCase struct {
	// busy is set while a step owns the other fields. repaired ends the case.
	busy     atomic.Bool
	repaired bool

	replica  raftid.Replica
	rebuilds int       // of the partition's earlier replicas on this node
	unopened bool      // the log had failed to open as of the last step
	reread   time.Time // when the corrupt segments were last read again
	failures int
	reason   error // why the last attempt left corruption
	silent   silence
	backoff  time.Duration
	due      time.Time
	// connects, leader and findings are Repairer.connects, intactLeader and the number of corrupt
	// files as of the last attempt.
	connects int64
	leader   int32
	findings int
	// escalated is set while a rebuild is requested, or was advised for the metadata group.
	escalated bool
}

func (c *repairCase) endBackoff() {
	c.backoff = 0
	c.due = time.Time{}
}

// NewRepairer returns a Repairer that does nothing until Run.
func NewRepairer(cfg RepairerConfig) *Repairer {
	return &Repairer{
		cfg:      cfg,
		turns:    make(chan struct{}, maxRepairSteps),
		cases:    map[raftid.Group]*repairCase{},
		rebuilds: map[raftid.Group]int{},
	}
}

// PeerUp ends all backoffs, since the peer that has connected may lend what is missing.
func (r *Repairer) PeerUp() { r.connects.Add(1) }

// Run repairs the suspects until ctx ends. All logs must have been opened, and the metadata must
// be current.
func (r *Repairer) Run(ctx context.Context) {
	r.cfg.Faults.repeatWhileSuspect(ctx, r.cfg.Faults.repair, func() {
		r.closeCases()
		r.startSteps(ctx)
	})
	r.steps.Wait()
}

// closeCases forgets the replicas that are repaired, deleted or replaced.
func (r *Repairer) closeCases() {
	for group, c := range r.cases {
		if c.busy.Load() {
			continue
		}

		s := r.cfg.Logs.get(group)
		gone := s == nil || s.cfg.Identity.Replica != c.replica
		if gone && c.escalated {
			r.rebuilds[group]++
		}
		if gone || c.repaired {
			delete(r.cases, group)
		}
	}
}

// startSteps starts the next step for each corrupt replica whose previous step has ended.
func (r *Repairer) startSteps(ctx context.Context) {
	for _, suspect := range r.cfg.Faults.all() {
		group := suspect.id.Group
		s := r.cfg.Logs.get(group)
		c := r.cases[group]
		if s == nil || c == nil && r.findings(s) == 0 {
			continue
		}

		if c == nil {
			c = &repairCase{replica: s.cfg.Identity.Replica, rebuilds: r.rebuilds[group], reread: monotonic.Now()}
			r.cases[group] = c
		}

		// busy comes first, because a running step owns the other fields.
		if c.busy.Load() || c.repaired || c.replica != s.cfg.Identity.Replica || s.reopening {
			continue
		}

		c.busy.Store(true)
		r.steps.Go(func() {
			r.turns <- struct{}{}
			if ctx.Err() == nil {
				r.step(ctx, s, c)
			}
			<-r.turns
			c.busy.Store(false)
		})
	}
}

// findings returns the number of a log's files that are known to be corrupt, and at least 1 if its
// replica is offline because of corruption.
func (r *Repairer) findings(s *storedLog) int {
	if s.log == nil {
		return 1
	}

	count := len(s.log.Segments().CorruptSegments()) + len(r.cfg.Logs.badSnapshots(s))
	if s.log.Prefix().Corruption() != nil {
		count++
	}
	if _, offline := r.offlineByCorruption(s); offline {
		return max(count, 1)
	}
	return count
}

// step takes the next step of a case.
func (r *Repairer) step(ctx context.Context, s *storedLog, c *repairCase) {
	// Once the log opens, the earlier attempts no longer count. They concerned only what kept it
	// from opening. Once it is closed, its key runs can be written again.
	if c.unopened && s.log != nil {
		c.failures = 0
	}
	if c.unopened != (s.log == nil) {
		c.endBackoff()
	}
	c.unopened = s.log == nil

	// The error may have been transient.
	if s.log != nil && monotonic.Since(c.reread) >= rereadInterval {
		c.reread = monotonic.Now()
		s.log.Segments().VerifyCorrupt(ctx)
	}

	r.serveReadOnly(s)
	r.patchIfDue(ctx, s, c)
	if s.reopening {
		return // the case continues with the reopened log
	}

	c.findings = r.findings(s)
	r.escalate(s, c)
	c.repaired = c.findings == 0
}

// patchIfDue makes an attempt after the backoff, or sooner if the result may differ from the last:
// after a new connection, a new finding, or the election of another intact leader.
func (r *Repairer) patchIfDue(ctx context.Context, s *storedLog, c *repairCase) {
	findings := r.findings(s)
	if findings == 0 {
		return
	}

	if connects := r.connects.Load(); connects != c.connects || findings > c.findings {
		c.connects = connects
		c.endBackoff()
	}

	leader := r.intactLeader(s)
	newLeader := leader != 0 && leader != c.leader
	if newLeader || !monotonic.Now().Before(c.due) {
		c.leader = leader
		c.findings = findings
		r.attemptPatch(ctx, s, c)
	}
}

// attemptPatch patches what it can of a log, and reopens a replica that may then work again.
func (r *Repairer) attemptPatch(ctx context.Context, s *storedLog, c *repairCase) {
	lenders, silent := r.cfg.Patcher.lenders(ctx, s.group(), r.replicaNodes(s))
	p, offline := r.offlineByCorruption(s)
	unreadable := datadir.IsUnreadable(s.openErr)

	var patched raftlog.Patched
	var err error
	switch {
	case s.log != nil:
		patched, err = r.cfg.Patcher.patchOpen(ctx, s, lenders)
	case !offline:
		return // it is still being opened
	case len(lenders) > 0:
		patched, err = patchClosed(ctx, s, lenders, r.guardFiles(s, p))
	case !unreadable && !s.hasCorruptRun():
		return // an only replica is left untouched for accept-loss
	}
	if isCorruptRun(s.openErr) && !errors.Is(err, vfs.ErrSync) {
		err = r.patchKeyRuns(ctx, s, p)
	}

	// After a failed fsync the files may read as repaired although they are not. That ends the process
	// only for the metadata group.
	unsynced := errors.Is(err, vfs.ErrSync)
	if err = s.cfg.Blame(err); unsynced && !errors.Is(err, vfs.ErrSync) {
		s.keepClosed(err)
	}
	if reason := s.reasonToClose(ctx); reason != nil && p != nil && !offline {
		offline = p.FailCorrupt(ctx, reason) == nil
	}
	r.cfg.Patcher.report(s, patched, err)

	// The call that has kept the log from opening has only just failed at the first attempt.
	mayOpen := s.log != nil || patched != (raftlog.Patched{}) || unreadable && c.failures > 0

	// Every attempt is recorded as a failure, since the case ends if no finding is left.
	c.backoff = delay.NextBackoff(c.backoff, faultInterval, patchBackoffMax)
	c.due = monotonic.Now().Add(c.backoff)
	c.silent = silent
	c.reason = cmp.Or(err, s.openErr, errNoIntactEntryFollows)
	if !datadir.IsDiskFull(err) {
		c.failures++
	}
	if ctx.Err() != nil || s.reopening {
		return
	}

	switch {
	case offline && mayOpen:
		r.reopenOffline(s, p)
	case r.findings(s) > 0:
		r.cfg.Faults.wake(s.group())
		if c.failures == 1 && len(lenders) > 0 {
			s.logger.Warn("failed to patch corrupt replica from its peers; retrying", "error", c.reason)
		}
	}
}

// replicaNodes returns the nodes that may have a replica of a log's Raft group.
func (r *Repairer) replicaNodes(s *storedLog) []int32 {
	if s.group() == datadir.MetadataGroup {
		return r.cfg.Patcher.peerNodes()
	}
	placement, _ := r.cfg.View().Placement(s.partition())
	return metadata.NodesOf(placement.Live)
}

// intactLeader returns the other node that leads a log's partition and knows of no corruption in
// its own replica, or 0.
func (r *Repairer) intactLeader(s *storedLog) int32 {
	id := s.partition()
	topic, ok := r.cfg.View().ByID(id.Topic)
	if !ok {
		return 0
	}

	l := r.cfg.Leaders.Leadership(&topic.Partitions[id.Partition])
	if !l.Ready || l.Leader == r.cfg.Self || slices.Contains(l.Corrupt, l.Leader) {
		return 0
	}
	return l.Leader
}

// escalate requests the rebuild of a replica that patching does not repair, or withdraws that
// request.
func (r *Repairer) escalate(s *storedLog, c *repairCase) {
	patchesFailed := c.findings > 0 && c.failures >= patchAttempts*(1+c.rebuilds)

	// Only an operator can replace a replica of the metadata group.
	if s.group() == datadir.MetadataGroup {
		if patchesFailed && !c.escalated && len(c.silent) > 0 && c.silent.allResponded() {
			c.escalated = true
			s.logger.Error("metadata group cannot be patched; stop this node, and "+repairadvice.ReplaceDisk,
				"error", c.reason)
		}
		return
	}

	// A rebuild needs an intact leader that already led during the last attempt, and responded to
	// it. Without one, this replica may hold the only intact copy of some entries.
	switch {
	case patchesFailed && c.silent.responded(c.leader) && c.leader == r.intactLeader(s):
		c.escalated = true
		r.cfg.Rebuilds.Request(s.partition(), c.reason)
	case c.escalated:
		c.escalated = false
		r.cfg.Rebuilds.cancel(s.partition())
	}
}
