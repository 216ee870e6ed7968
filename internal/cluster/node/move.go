package node

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/copyspace"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/reconciler"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// moves connects the metadata group's loop to the tasks that follow the placements.
type moves struct {
	// announced is the metadata index of the latest placement change. The loop stores it before the
	// View shows the change.
	announced atomic.Uint64
	// quorum is the placement of the metadata group, also at cluster version 1.
	quorum atomic.Pointer[metadata.Placement]
	// changed triggers the reconciler, review the copyReviewer, and sweep the removal of files that
	// were set aside, if hasAside is set. Their capacity is 1.
	changed, review, sweep chan struct{}
	copies                 *copyspace.Gate
	hasAside               atomic.Bool
	rebuilds               rebuilder
	verifier               verifier
	throttledSenders       throttledSenders
	// rebuilt and removed count local replicas for Stats.
	rebuilt, removed atomic.Int64
	// newerMetadata has the replicas that withoutNewerMetadata has logged.
	newerMetadata sync.Map
}

func (m *moves) init(founding metadata.Placement) {
	m.quorum.Store(&founding)
	m.changed, m.sweep = make(chan struct{}, 1), make(chan struct{}, 1)
	m.review = make(chan struct{}, 1)
	m.verifier.added = make(chan struct{}, 1)
	m.verifier.calls = make(chan struct{}, verifyCallsMax)
	m.rebuilds.init()
}

// announce reports that the metadata up to index may have changed a placement. It does not block.
func (m *moves) announce(index seglog.Index) {
	m.announced.Store(uint64(index))
	workqueue.Signal(m.changed)
	workqueue.Signal(m.review)
	if m.hasAside.Load() {
		workqueue.Signal(m.sweep)
	}
}

// announcedView returns a View with every announced change. It fails only if the node is closed.
func (n *Node) announcedView() (*metadata.View, error) {
	err := n.metadata.WaitApplied(n.running, seglog.Index(n.moves.announced.Load()))
	return n.Topics(), err
}

// quorumChanged records the placement of the metadata group. The metadata group's loop calls it.
func (n *Node) quorumChanged(view *metadata.View) {
	p, ok := view.Placement(metadata.MetadataGroup)
	if !ok {
		p = n.dir.FoundingPlacement()
	}
	n.events.Metadata.QuorumMoved(*n.moves.quorum.Swap(&p), p)
}

// startMoveTasks runs the tasks of n.moves until the node is closed.
func (n *Node) startMoveTasks() {
	d := &reconcileDriver{node: n, groups: map[seglog.GroupID]*unsettledGroup{}, reported: make(chan struct{}, 1)}
	n.tasks.Go(d.run)
	n.tasks.Go(d.runReports)
	n.tasks.Go(n.moves.rebuilds.run)
	n.tasks.Go(n.moves.verifier.run)
	n.tasks.Go(n.runSweeps)
	if n.cluster.multiNode() {
		n.tasks.Go((&copyReviewer{node: n}).run)
	}
}

// metadataVoters returns the nodes that vote in the metadata group, as last reported.
func (m *moves) metadataVoters() []int32 { return metadata.NodesOf(m.quorum.Load().Voters) }

const (
	// reconcileInterval is how often rounds start while a Raft group is unsettled. The pause after
	// a round that changes nothing doubles from there to reconcilePauseMax.
	reconcileInterval, reconcilePauseMax = 50 * time.Millisecond, time.Second
	// reconcileTimeout limits one step of a Raft group, and one proposal of reports.
	reconcileTimeout = 5 * time.Second
	// reportsMax limits the reports in one metadata command, to about 200 KiB.
	reportsMax = 1024
)

// reconcileDriver runs the rounds of package reconciler for the unsettled Raft groups that this
// node leads. The groups share metadata confirmations and proposals, but each takes its steps on a
// goroutine of its own, so none waits for another. It does nothing while all groups are settled.
type reconcileDriver struct {
	node *Node
	// view and groups belong to run. groups are the unsettled groups of view with a local replica,
	// and those with a round in flight.
	view   *metadata.View
	groups map[seglog.GroupID]*unsettledGroup

	mu       sync.Mutex
	reports  []pendingReport // at most one for each group
	reported chan struct{}   // triggers runReports; capacity 1
}

// unsettledGroup schedules the rounds of one Raft group.
type unsettledGroup struct {
	id metadata.PartitionID
	// revision and seen are the placement's revision and the latest View in which it was unsettled.
	// They belong to run.
	revision uint64
	seen     *metadata.View
	// busy is set during a round, which then owns the fields below.
	busy    atomic.Bool
	planned uint64 // the revision at the start of the last round
	pause   time.Duration
	next    time.Time
	// unverified are the replicas that the last round waited for.
	unverified []seglog.ReplicaID
}

type pendingReport struct {
	group  *unsettledGroup
	report metadata.Report
}

// endRound schedules the group's next round.
func (g *unsettledGroup) endRound(progress bool) {
	g.pause = min(max(2*g.pause, reconcileInterval), reconcilePauseMax)
	if progress {
		g.pause = 0
	}
	g.next = monotonic.Now().Add(g.pause)
	g.busy.Store(false)
}

func (d *reconcileDriver) run() {
	n := d.node
	for {
		view, err := n.announcedView()
		if err != nil {
			return
		}
		d.scan(view)
		d.startRounds()
		var due <-chan time.Time
		changed := n.moves.changed
		if len(d.groups) > 0 {
			due, changed = time.After(reconcileInterval), nil
		}
		select {
		case <-n.running.Done():
			return
		case <-changed:
		case <-due:
		}
	}
}

// scan updates the unsettled groups.
func (d *reconcileDriver) scan(view *metadata.View) {
	n := d.node
	add := func(group seglog.GroupID, id metadata.PartitionID, p metadata.Placement) {
		if _, local := p.On(n.NodeID()); !local {
			return
		}
		if d.groups[group] == nil {
			d.groups[group] = &unsettledGroup{id: id}
		}
		d.groups[group].revision, d.groups[group].seen = p.Revision, view
	}
	if view != d.view && view.Version() >= metadata.Version2 {
		if p, _ := view.Placement(metadata.MetadataGroup); !p.Settled() {
			add(metadataGroup, metadata.MetadataGroup, p)
		}
		for _, t := range view.All() {
			for i, p := range t.Partitions {
				if !p.Settled() {
					add(seglog.GroupID(p.Group), metadata.PartitionID{Topic: t.ID, Partition: int32(i)}, p.Placement())
				}
			}
		}
	}
	d.view = view
	for group, g := range d.groups {
		if g.seen != view && !g.busy.Load() {
			delete(d.groups, group)
			n.balancer.Wake() // its preferred leader may be a new one
		}
	}
}

// startRounds starts a round for each group that is led here and due.
func (d *reconcileDriver) startRounds() {
	type begun struct {
		reconciler.Round
		group  *unsettledGroup
		member raftgroup.Member
	}
	n, now := d.node, monotonic.Now()
	var rounds []begun
	for group, g := range d.groups {
		member, open := n.members.Get(group)
		if !open || g.busy.Load() || g.planned == g.revision && now.Before(g.next) {
			continue
		}
		if round, leads := reconciler.Begin(g.id, member.Leadership()); leads {
			rounds = append(rounds, begun{round, g, member})
		}
	}
	if len(rounds) == 0 || n.client.Confirm(n.running) != nil {
		return
	}
	view := n.Topics()
	for _, r := range rounds {
		p, exists := view.Placement(r.group.id)
		step, due := r.Plan(p, r.member.Membership())
		if !exists || !due {
			continue
		}
		if r.group.planned != p.Revision {
			r.group.planned, r.group.pause, r.group.unverified = p.Revision, 0, nil
		}
		step.Target.Verify = r.group.id != metadata.MetadataGroup && reconciler.NeedsVerification(view, p, r.member.Membership())
		step.Target.Repair = step.Target.Repair || reconciler.GrowsFirst(view, r.group.id.Topic, p)
		r.group.busy.Store(true)
		n.tasks.Go(func() { d.takeStep(r.group, r.member, step) })
	}
}

func (d *reconcileDriver) takeStep(g *unsettledGroup, member raftgroup.Member, step reconciler.Step) {
	step.Target.Verified = d.node.moves.verifier.verifiedAmong(g.unverified, g.id, g.planned)
	ctx, cancel := context.WithTimeout(d.node.running, reconcileTimeout)
	defer cancel()
	if g.id == metadata.MetadataGroup {
		step.Target = d.node.withoutNewerMetadata(ctx, step.Target)
	}
	result, err := member.Reconcile(ctx, step.Term, step.Target, step.Prove)
	newlyWaiting := len(g.unverified) == 0 && len(result.Unverified) > 0
	if err == nil {
		g.unverified = result.Unverified
	}
	report, due := step.Report(result)
	if err != nil || !due {
		g.endRound(err == nil && (result.Stepped || result.Membership.Joint() || newlyWaiting))
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.reports = append(d.reports, pendingReport{g, report})
	workqueue.Signal(d.reported)
}

// runReports proposes the reports. Those that arrive during a proposal share the next one.
func (d *reconcileDriver) runReports() {
	n := d.node
	for {
		select {
		case <-n.running.Done():
			return
		case <-d.reported:
		}
		d.mu.Lock()
		count := min(len(d.reports), reportsMax)
		pending := d.reports[:count:count]
		d.reports = d.reports[count:]
		if len(d.reports) > 0 {
			workqueue.Signal(d.reported)
		}
		d.mu.Unlock()
		if count > 0 {
			d.propose(pending)
		}
	}
}

// propose ends the rounds of the reports. After a failure their next rounds report again.
func (d *reconcileDriver) propose(pending []pendingReport) {
	n, command := d.node, &metadata.ReportMembers{}
	for _, p := range pending {
		command.Reports = append(command.Reports, p.report)
	}
	ctx, cancel := context.WithTimeout(n.running, reconcileTimeout)
	defer cancel()
	if err := n.client.Execute(ctx, command); err != nil && n.running.Err() == nil {
		n.events.Warn("failed to report replica changes to the metadata leader; retrying", "raft_groups", len(pending), "error", err)
	}
	for _, p := range pending {
		p.group.endRound(false) // an ignored report must not be repeated at once
	}
}
