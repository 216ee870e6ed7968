package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/advice"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/placer"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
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
	// A start with a corrupt metadata group fails after startupPatchAttempts without progress in
	// which every peer has responded, or after startupPatchTimeout without progress.
	startupPatchAttempts = 5
	startupPatchTimeout  = 30 * time.Second
)

// repairer patches the corrupt local replicas from their peers, and has those rebuilt that it
// cannot patch.
//
// A rebuild copies the leader's log, which helps only if that log is intact. If entry 10 is corrupt
// here and entry 20 on the leader, each needs the other's copy. So the repairer first borrows just
// the corrupt entries from any replica that has them, and lends its own intact ones meanwhile. It
// asks for a rebuild only after patchAttempts failures, and only while an intact leader responds.
type repairer struct {
	node *Node

	logs storedLogs
	// connects counts the connections to peers. A new one ends all backoffs.
	connects atomic.Int64
	// ranges, entries and snapshots count what was patched.
	ranges, entries, snapshots atomic.Int64

	scrub scrubProgress
	probe diskProbe
	// mismatches has the Raft groups in which a peer has reported a differing producer state.
	mismatches sync.Map

	steps chan struct{} // a semaphore of maxRepairSteps
	// slowLenders tells for each node ID whether its latest loan took slowLoan or longer.
	slowLenders sync.Map

	// Owned by repairReplicas.
	cases    map[seglog.GroupID]*repairCase
	rebuilds map[seglog.GroupID]int // requested by escalate, and granted
}

// repairCase is the history of one corrupt replica. It outlasts a reopening of the log.
type repairCase struct {
	// busy is set while a step owns the other fields. repaired ends the case.
	busy     atomic.Bool
	repaired bool

	replica  seglog.ReplicaID
	rebuilds int       // of the partition's earlier replicas on this node
	unopened bool      // the log had failed to open as of the last step
	verified time.Time // when the corrupt segments were last read again
	failures int
	reason   error          // why the last attempt left corruption
	silent   map[int32]bool // see borrowing
	backoff  time.Duration
	due      time.Time
	// connects, leader and findings are repairer.connects, intactLeader and the number of corrupt
	// files as of the last attempt. Another one is due at once if they have changed.
	connects int64
	leader   int32
	findings int
	// escalated is set while a rebuild is requested, or was advised for the metadata group.
	escalated bool
}

// start runs until the node is closed. All logs must have been opened, and the metadata
// must be current.
func (r *repairer) start() {
	n := r.node
	r.cases, r.rebuilds = map[seglog.GroupID]*repairCase{}, map[seglog.GroupID]int{}
	r.steps = make(chan struct{}, maxRepairSteps)
	for _, s := range n.faults.all() {
		if stored := r.logs.get(s.id.Group); stored != nil {
			r.serveReadOnly(stored)
		}
	}
	n.tasks.Go(func() { n.faults.repeatWhileSuspect(n.faults.repair, r.repairReplicas) })
	n.tasks.Go(func() {
		workqueue.Repeat(n.running, comparisonInterval, nil, func() {
			for _, g := range r.logs.groups() {
				if stored := r.logs.get(g); stored != nil { // get also forgets deleted replicas
					r.compareProducers(stored)
					r.checkLostEntries(stored)
				}
			}
		})
	})
	if n.cfg.Settings.ScrubRate > 0 {
		n.tasks.Go(r.runScrubber)
	}
	if n.cluster.multiNode() {
		r.startProbe()
	}
}

// repairReplicas starts the next step for each corrupt replica whose previous step has ended.
func (r *repairer) repairReplicas() {
	maps.DeleteFunc(r.cases, func(g seglog.GroupID, c *repairCase) bool {
		if c.busy.Load() {
			return false
		}
		s := r.logs.get(g)
		ended := s == nil || s.cfg.Identity.Replica != c.replica
		if ended && c.escalated {
			r.rebuilds[g]++
		}
		return ended || c.repaired
	})
	for _, suspect := range r.node.faults.all() {
		group := suspect.id.Group
		s, c := r.logs.get(group), r.cases[group]
		if s == nil || c == nil && r.findings(s) == 0 {
			continue
		}
		if c == nil {
			c = &repairCase{replica: s.cfg.Identity.Replica, rebuilds: r.rebuilds[group], verified: monotonic.Now()}
			r.cases[group] = c
		}
		if c.busy.Load() || c.repaired || c.replica != s.cfg.Identity.Replica || s.reopening {
			continue
		}
		c.busy.Store(true)
		r.node.tasks.Go(func() {
			r.steps <- struct{}{}
			if r.node.running.Err() == nil {
				r.repairReplica(s, c)
			}
			<-r.steps
			c.busy.Store(false)
		})
	}
}

// findings returns the number of a log's files that are known to be corrupt, and at least 1 if its
// replica is offline because of corruption.
func (r *repairer) findings(s *storedLog) int {
	if s.log == nil {
		return 1
	}
	count := len(s.log.Segments().CorruptSegments()) + len(r.logs.badSnapshots(s))
	if s.log.Prefix().Corruption() != nil {
		count++
	}
	if _, offline := r.offlineByCorruption(s); offline {
		return max(count, 1)
	}
	return count
}

// repairReplica takes the next step of a case.
func (r *repairer) repairReplica(s *storedLog, c *repairCase) {
	if c.unopened && s.log != nil { // the earlier attempts concerned only what kept it from opening
		c.failures, c.backoff, c.due = 0, 0, time.Time{}
	}
	c.unopened = s.log == nil
	if !c.unopened && monotonic.Since(c.verified) >= verifyInterval {
		c.verified = monotonic.Now()
		s.log.Segments().VerifyCorrupt(r.node.running)
	}
	r.serveReadOnly(s)
	if findings := r.findings(s); findings > 0 {
		if connects := r.connects.Load(); connects != c.connects || findings > c.findings {
			c.connects, c.backoff, c.due = connects, 0, time.Time{}
		}
		if leader := r.intactLeader(s); leader != 0 && leader != c.leader || !monotonic.Now().Before(c.due) {
			c.leader = leader
			r.attemptPatch(s, c)
		}
	}
	if s.reopening {
		return
	}
	c.findings = r.findings(s)
	r.escalate(s, c)
	c.repaired = c.findings == 0
}

// attemptPatch patches what it can of a log, and reopens a replica that may then work again.
func (r *repairer) attemptPatch(s *storedLog, c *repairCase) {
	b := r.borrowFrom(r.node.running, s.cfg.Identity.Group, r.replicaNodes(s))
	p, offline := r.offlineByCorruption(s)
	var patched raftlog.Patched
	var err error
	switch {
	case s.log != nil:
		patched, err = r.patchOpenLog(s, b.lenders)
	case len(b.lenders) == 0 || !offline: // left untouched for accept-loss, or still being opened
		return
	default:
		patched, err = r.patchClosedLog(r.node.running, s, b.lenders, func(change func() error) error {
			return r.whileInSlot(s, p, func(placer.Slot) error { return change() })
		})
		if isCorruptRun(s.openErr) {
			err = r.patchKeyRuns(s, p)
		}
	}
	r.reportPatch(s, patched, err)
	c.backoff = min(max(2*c.backoff, faultInterval), patchBackoffMax)
	c.due, c.silent, c.reason = monotonic.Now().Add(c.backoff), b.silent, cmp.Or(err, s.openErr, errNoIntactEntryFollows)
	if !datadir.IsDiskFull(err) {
		c.failures++
	}
	switch {
	case r.node.running.Err() != nil || s.reopening:
	case offline && (s.log != nil || patched != raftlog.Patched{} || err == nil && datadir.IsUnreadable(s.openErr)):
		s.reopening = r.reopenOffline(s, p) == nil
	case r.findings(s) > 0:
		r.node.members.Scheduler.Wake(s.cfg.Identity.Group) // a corrupt leader transfers leadership
		if c.failures == 1 && len(b.lenders) > 0 {
			s.logger.Warn("failed to patch corrupt replica from its peers; retrying", "error", c.reason)
		}
	}
}

var errNoIntactEntryFollows = errors.New("the end of the log is corrupt, or the disk does not keep what is written")

// replicaNodes returns the nodes that may have a replica of a log's Raft group.
func (r *repairer) replicaNodes(s *storedLog) (nodes []int32) {
	if s.cfg.Identity.Group != metadataGroup {
		placement, _ := r.node.Topics().Placement(s.partition())
		return metadata.NodesOf(placement.Live)
	}
	for _, peer := range r.node.Peers() {
		nodes = append(nodes, int32(peer.ID))
	}
	return nodes
}

func (r *repairer) patchOpenLog(s *storedLog, lenders []raftlog.Lender) (raftlog.Patched, error) {
	patched, err := s.log.Patch(r.node.running, lenders)
	err = errors.Join(err, recheckPrefix(r.node.running, s.log.Prefix()))
	for _, first := range r.logs.badSnapshots(s) {
		failed := s.log.PatchSnapshot(first, lenders)
		if err = errors.Join(err, failed); failed == nil {
			r.logs.setBadSnapshot(s, first, false)
			patched.Snapshots++
		}
	}
	return patched, err
}

func (r *repairer) patchClosedLog(ctx context.Context, s *storedLog, lenders []raftlog.Lender, guard func(func() error) error) (raftlog.Patched, error) {
	patched, err := raftlog.Patch(ctx, s.cfg, s.openErr, lenders, guard)
	if patched != (raftlog.Patched{}) {
		s.salvage.Store(raftlog.NewSalvage(s.cfg))
	}
	return patched, err
}

// reportPatch logs and counts the result of a patch.
func (r *repairer) reportPatch(s *storedLog, patched raftlog.Patched, err error) {
	if errors.Is(err, vfs.ErrSync) {
		r.node.env.Fatal(err)
	}
	if patched == (raftlog.Patched{}) {
		return
	}
	r.ranges.Add(int64(patched.Ranges))
	r.entries.Add(int64(patched.Entries))
	r.snapshots.Add(int64(patched.Snapshots))
	s.logger.Warn("patched corrupt data; check this disk", "ranges", patched.Ranges, "entries", patched.Entries, "snapshots", patched.Snapshots)
}

// intactLeader returns the other node that leads a log's partition and knows of no corruption in
// its own replica, or 0.
func (r *repairer) intactLeader(s *storedLog) int32 {
	id := s.partition()
	if topic, ok := r.node.Topics().ByID(id.Topic); ok {
		if l := r.node.Leadership(topic, id.Partition); l.Ready && l.Leader != r.node.NodeID() && !slices.Contains(l.Corrupt, l.Leader) {
			return l.Leader
		}
	}
	return 0
}

// escalate requests the rebuild of a replica that patching does not repair, for as long as an
// intactLeader exists that already led during the last attempt and responded to it. Without one,
// this replica may hold the only intact copy of some entries.
func (r *repairer) escalate(s *storedLog, c *repairCase) {
	hopeless := c.findings > 0 && c.failures >= patchAttempts*(1+c.rebuilds)
	if s.cfg.Identity.Group == metadataGroup {
		if hopeless && !c.escalated && len(c.silent) > 0 && !slices.Contains(slices.Collect(maps.Values(c.silent)), true) {
			c.escalated = true
			s.logger.Error("metadata group cannot be patched; stop this node, and "+advice.ReplaceDisk, "error", c.reason)
		}
		return
	}
	id := s.partition()
	if silent, asked := c.silent[c.leader]; hopeless && asked && !silent && c.leader == r.intactLeader(s) {
		c.escalated = true
		r.node.moves.rebuilds.request(id, c.reason)
		return
	}
	if c.escalated {
		c.escalated = false
		r.node.moves.rebuilds.cancel(id)
	}
}

// withRepairAdvice adds to an error of Open what an operator can do about it, if anything.
func (n *Node) withRepairAdvice(err error) error {
	if datadir.IsCorruptWAL(err) {
		return fmt.Errorf("%w; %s", err, n.dir.CorruptWALAdvice())
	}
	if !errors.Is(err, datadir.ErrCorrupt) || n.cfg.PeerListener == nil {
		return err
	}
	return fmt.Errorf("%w; %s", err, advice.ReplaceDisk)
}

// openMetadataLog opens the log of the metadata group. If it is corrupt, it first patches the log
// from the peers, and lends to them meanwhile.
func (r *repairer) openMetadataLog(ctx context.Context, cfg raftlog.Config, logger *slog.Logger) (*raftlog.Log, error) {
	log, err := r.node.openGroup(cfg, logger)
	s := r.logs.get(metadataGroup)
	if err == nil || s == nil || len(r.replicaNodes(s)) == 0 {
		return log, err
	}
	logger.Error("metadata group is corrupt; patching it from the other nodes", "error", err)
	r.node.reportWaiting("patching the corrupt metadata from the other nodes")
	defer r.node.reportWaiting("")
	reason := err
	for failures, since := 0, monotonic.Now(); failures < startupPatchAttempts && monotonic.Since(since) < startupPatchTimeout; {
		select {
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-time.After(faultInterval):
		}
		b := r.borrowFrom(ctx, metadataGroup, r.replicaNodes(s))
		patched, failed := r.patchClosedLog(ctx, s, b.lenders, nil)
		r.reportPatch(s, patched, failed)
		if errors.Is(failed, vfs.ErrSync) {
			return nil, failed
		}
		if reason = cmp.Or(failed, errNoIntactEntryFollows); !slices.Contains(slices.Collect(maps.Values(b.silent)), true) {
			failures++
		}
		if patched == (raftlog.Patched{}) {
			continue
		}
		before := err
		if log, err = r.node.openGroup(cfg, logger); !datadir.IsCorruption(err) && !datadir.IsUnreadable(err) {
			return log, err
		}
		if s = r.logs.get(metadataGroup); err.Error() != before.Error() {
			failures, since = 0, monotonic.Now()
		}
	}
	if !datadir.IsCorruption(err) {
		err = fmt.Errorf("%w: %w", datadir.ErrCorrupt, err)
	}
	return nil, fmt.Errorf("%w; patching failed: %s", err, reason.Error())
}

// RepairStats is a snapshot of the metrics of patching and scrubbing. Counters start at 0 when the
// node starts.
type RepairStats struct {
	// PatchedRanges counts the corrupt ranges of segments that were rewritten, PatchedEntries their
	// entries, and PatchedSnapshots the corrupt snapshots that were replaced or removed.
	PatchedRanges, PatchedEntries, PatchedSnapshots int64
	// ScrubbedBytes counts what the scrubber has read, and ScrubFindings the corrupt files in it.
	ScrubbedBytes, ScrubFindings int64
	// ScrubCompleted is when the scrubber last finished a pass, in Unix milliseconds, or 0.
	ScrubCompleted int64
	// WritesHung reports that the write to the probe file hangs or fails.
	WritesHung bool
}

// RepairStats returns the metrics of patching and scrubbing.
func (n *Node) RepairStats() RepairStats {
	r := &n.repair
	return RepairStats{
		PatchedRanges: r.ranges.Load(), PatchedEntries: r.entries.Load(), PatchedSnapshots: r.snapshots.Load(),
		ScrubbedBytes: r.scrub.bytes.Load(), ScrubFindings: r.scrub.findings.Load(), ScrubCompleted: r.scrub.completed.Load(),
		WritesHung: r.probe.failing.Load(),
	}
}
