package moves

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/moverules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

const (
	// reconcileInterval is how often rounds start while a Raft group is unsettled. The pause after
	// a round that changes nothing doubles from there to reconcilePauseMax.
	reconcileInterval = 50 * time.Millisecond
	reconcilePauseMax = time.Second
	// StepTimeout limits one step of a Raft group, and one proposal of reports.
	StepTimeout = 5 * time.Second
	// reportsMax limits the reports in one metadata command, to about 200 KiB.
	reportsMax = 1024
)

// DriverConfig is what a Driver needs. All fields are required.
type DriverConfig struct {
	Self     int32
	Metadata Metadata
	// Member returns the local replica of a Raft group, if it is open.
	Member        func(raftid.Group) (raftgroup.Member, bool)
	Verifications *Verifications
	Rejoins       *RejoinFilter
	// OnSettled is called when a move has ended. The preferred leader may then be a new one.
	OnSettled func()
	Logger    *slog.Logger
}

// Driver runs the rounds of package moverules for the unsettled Raft groups that this node leads.
// The groups share metadata confirmations and proposals, but each takes its steps on a goroutine of
// its own, so none waits for another. It does nothing while all groups are settled.
type Driver struct {
	cfg     DriverConfig
	changed chan struct{} // triggers Run; capacity 1

	// These belong to Run. groups are the unsettled groups of view with a local replica, and those
	// with a round in flight.
	view   *metadata.View
	groups map[raftid.Group]*unsettledGroup
	tasks  sync.WaitGroup

	mu       sync.Mutex
	reports  []pendingReport // at most one for each group
	reported chan struct{}   // triggers runReports; capacity 1
}

// unsettledGroup schedules the rounds of one Raft group.
type unsettledGroup struct {
	id metadata.PartitionID
	// revision and seen are the placement's revision and the latest View in which it was unsettled.
	// They belong to Driver.Run.
	revision uint64
	seen     *metadata.View
	// busy is set during a round, which then owns the fields below.
	busy    atomic.Bool
	planned uint64 // the revision at the start of the last round
	pause   time.Duration
	next    time.Time
	// unverified are the replicas that the last round waited for.
	unverified []raftid.Replica
}

type pendingReport struct {
	group  *unsettledGroup
	report metadata.Report
}

// endRound schedules the group's next round.
func (g *unsettledGroup) endRound(progress bool) {
	g.pause = delay.NextBackoff(g.pause, reconcileInterval, reconcilePauseMax)
	if progress {
		g.pause = 0
	}
	g.next = monotonic.Now().Add(g.pause)
	g.busy.Store(false)
}

// NewDriver returns a Driver that does nothing until Run.
func NewDriver(cfg DriverConfig) *Driver {
	return &Driver{
		cfg:      cfg,
		changed:  make(chan struct{}, 1),
		groups:   map[raftid.Group]*unsettledGroup{},
		reported: make(chan struct{}, 1),
	}
}

// Wake reports that a placement may have changed. It does not block.
func (d *Driver) Wake() { workqueue.Signal(d.changed) }

// Run drives the moves until ctx ends.
func (d *Driver) Run(ctx context.Context) {
	defer d.tasks.Wait()
	d.tasks.Go(func() { d.runReports(ctx) })

	for {
		view, err := d.cfg.Metadata.LatestView()
		if err != nil {
			return
		}
		d.scan(view)
		d.startRounds(ctx)

		// During moves only the timer counts, so that many changes share one scan of all
		// partitions.
		var due <-chan time.Time
		changed := d.changed
		if len(d.groups) > 0 {
			due = time.After(reconcileInterval)
			changed = nil
		}

		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-due:
		}
	}
}

// scan updates the unsettled groups.
func (d *Driver) scan(view *metadata.View) {
	if view != d.view {
		d.view = view
		d.trackUnsettled()
	}

	for group, g := range d.groups {
		if g.seen != view && !g.busy.Load() {
			delete(d.groups, group)
			d.cfg.OnSettled()
		}
	}
}

func (d *Driver) trackUnsettled() {
	if p, _ := d.view.Placement(metadata.MetadataGroup); !p.Settled() {
		d.track(datadir.MetadataGroup, metadata.MetadataGroup, p)
	}

	if d.view.PartitionsSettled() {
		return
	}
	for _, t := range d.view.All() {
		for i, p := range t.Partitions {
			if !p.Settled() {
				d.track(raftid.Group(p.Group), metadata.PartitionID{Topic: t.ID, Partition: int32(i)}, p.Placement())
			}
		}
	}
}

// track records that a group is unsettled in d.view, if it has a local replica.
func (d *Driver) track(group raftid.Group, id metadata.PartitionID, p metadata.Placement) {
	if _, local := p.On(d.cfg.Self); !local {
		return
	}

	g := d.groups[group]
	if g == nil {
		g = &unsettledGroup{id: id}
		d.groups[group] = g
	}
	g.revision = p.Revision
	g.seen = d.view
}

// round is a round that has begun in a group that this node leads.
type round struct {
	moverules.Round
	group  *unsettledGroup
	member raftgroup.Member
}

// startRounds starts a round for each group that is led here and due.
func (d *Driver) startRounds(ctx context.Context) {
	// Each round notes its leader's term before the metadata is confirmed. So no leader acts on an
	// older placement than one of its predecessors has.
	rounds := d.beginRounds()
	if len(rounds) == 0 || d.cfg.Metadata.Confirm(ctx) != nil {
		return
	}

	view := d.cfg.Metadata.View()
	for _, r := range rounds {
		if step, due := r.plan(view); due {
			r.group.busy.Store(true)
			d.tasks.Go(func() { d.takeStep(ctx, r.group, r.member, step) })
		}
	}
}

func (d *Driver) beginRounds() (rounds []round) {
	now := monotonic.Now()
	for group, g := range d.groups {
		member, open := d.cfg.Member(group)
		if !open || g.busy.Load() {
			continue
		}
		if g.planned == g.revision && now.Before(g.next) { // a new revision ends the pause
			continue
		}

		if begun, leads := moverules.Begin(g.id, member.Leadership()); leads {
			rounds = append(rounds, round{Round: begun, group: g, member: member})
		}
	}
	return rounds
}

// plan returns the round's step under a confirmed View, if one is due.
func (r round) plan(view *metadata.View) (moverules.Step, bool) {
	g := r.group
	p, exists := view.Placement(g.id)
	step, due := r.Plan(p, r.member.Membership())
	if !exists || !due {
		return step, false
	}

	if g.planned != p.Revision {
		g.planned = p.Revision
		g.pause = 0
		g.unverified = nil
	}

	step.Target.Verify = g.id != metadata.MetadataGroup && moverules.NeedsVerification(view, p, r.member.Membership())
	step.Target.Repair = step.Target.Repair || moverules.GrowsFirst(view, g.id.Topic, p)
	return step, true
}

// takeStep ends the group's round, or queues its report.
func (d *Driver) takeStep(ctx context.Context, g *unsettledGroup, member raftgroup.Member, step moverules.Step) {
	// The timeout starts afterward, because this may wait for the calls of many other moves.
	step.Target.Verified = d.cfg.Verifications.verifiedAmong(ctx, g.unverified, g.id, g.planned)

	ctx, cancel := context.WithTimeout(ctx, StepTimeout)
	defer cancel()
	if g.id == metadata.MetadataGroup {
		step.Target = d.cfg.Rejoins.narrow(ctx, step.Target, member.Membership())
	}
	result, err := member.Reconcile(ctx, step.Term, step.Target, step.Prove)
	if err != nil {
		g.endRound(false)
		return
	}

	// A new wait counts as progress, so that the next round asks for the verification at once.
	newlyWaiting := len(g.unverified) == 0 && len(result.Unverified) > 0
	g.unverified = result.Unverified
	report, due := step.Report(result)
	if !due {
		g.endRound(result.Stepped || result.Membership.Joint() || newlyWaiting)
		return
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	d.reports = append(d.reports, pendingReport{group: g, report: report})
	workqueue.Signal(d.reported)
}

// runReports proposes the reports. Those that arrive during a proposal share the next one.
func (d *Driver) runReports(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-d.reported:
		}

		if pending := d.takeReports(); len(pending) > 0 {
			d.propose(ctx, pending)
		}
	}
}

// takeReports returns the reports for one command.
func (d *Driver) takeReports() []pendingReport {
	d.mu.Lock()
	defer d.mu.Unlock()

	count := min(len(d.reports), reportsMax)
	pending := d.reports[:count:count]
	d.reports = d.reports[count:]
	if len(d.reports) > 0 {
		workqueue.Signal(d.reported)
	}
	return pending
}

// propose ends the rounds of the reports. After a failure their next rounds report again.
func (d *Driver) propose(ctx context.Context, pending []pendingReport) {
	command := &metadata.ReportMembers{}
	for _, p := range pending {
		command.Reports = append(command.Reports, p.report)
	}

	limited, cancel := context.WithTimeout(ctx, StepTimeout)
	defer cancel()
	if err := d.cfg.Metadata.Execute(limited, command); err != nil && ctx.Err() == nil {
		d.cfg.Logger.Warn("failed to report replica changes to the metadata leader; retrying",
			"raft_groups", len(pending), "error", err)
	}

	for _, p := range pending {
		p.group.endRound(false) // an ignored report must not be repeated at once
	}
}
