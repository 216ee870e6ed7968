package sim

import (
	"context"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/moverules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

const (
	// roundTimeout limits each wait of a round.
	roundTimeout = 2 * time.Second
	// downNoticed is the time after which every leader knows that a node is down.
	downNoticed = 2 * time.Second
)

// round is one round of package moverules. Any of its steps may be slow.
type round struct {
	moverules.Round
	world  *world
	member *member
}

// beginRound starts a round if the replica leads a Raft group that is not settled.
func (m *member) beginRound(view *metadata.View) {
	w := m.process.node.world
	placement, _ := view.Placement(m.spec.id())
	begun, leads := moverules.Begin(m.spec.id(), m.raft.Leadership())
	if m.reconciling || !leads || placement.Settled() {
		return
	}
	m.reconciling = true
	r := &round{begun, w, m}
	if confirm := func() { r.then(r.confirm) }; !r.overtaken(confirm) {
		confirm()
	}
}

func (r *round) end() { r.member.reconciling = false }

// then runs the next step after a delay.
func (r *round) then(step func()) {
	w := r.world
	delay := w.between(0, w.swarm.Latency)
	if w.fault(w.swarm.SlowRounds) {
		delay = w.between(0, 4*time.Second)
	}
	r.after(delay, step)
}

func (r *round) after(delay time.Duration, step func()) {
	r.member.process.later(delay, func() {
		if !r.member.closed {
			step()
		}
	})
}

// overtaken sometimes has the leader of a partition overtaken, and then calls resume.
func (r *round) overtaken(resume func()) bool {
	w, spec := r.world, r.member.spec
	if spec.group == 0 || spec.deaf != 0 || !w.fault(w.swarm.SlowRounds/2) {
		return false
	}
	w.overtake(r.member, resume)
	return true
}

// reconcileAsNextLeader holds a step until its replica has been made leader again, or a deadline.
func (r *round) reconcileAsNextLeader(step moverules.Step, deadline time.Duration) {
	w, m := r.world, r.member
	if l := m.raft.Leadership(); l.Ready && l.Term != step.Term || w.now > deadline || w.healed {
		r.reconcile(step)
		return
	}
	if leader := w.leader(m.spec); leader != nil && leader != m && !leader.process.frozen {
		leader.raft.ElectLeader(m.id)
		leader.wake()
	}
	r.after(300*time.Millisecond, func() { r.reconcileAsNextLeader(step, deadline) })
}

// metadataLeader returns the metadata replica that the process takes for the leader, or nil if it
// cannot be reached.
func (p *process) metadataLeader() *member {
	w := p.node.world
	m := w.replica(w.metadataGroup.groupSpec, nodeOf(uint64(p.replicas[0].raft.Leadership().Leader)))
	if m == nil || !p.reaches(m.process) {
		return nil
	}
	return m
}

// reaches reports whether a call to another process, which may be nil, gets a response.
func (p *process) reaches(other *process) bool {
	if other == nil || other == p {
		return other == p
	}
	net, a, b := p.node.world.net, p.node.id, other.node.id
	return !other.frozen && !net.link(a, b).cut && !net.link(b, a).cut
}

// confirm runs a ReadIndex round in the metadata group.
func (r *round) confirm() {
	leader := r.member.process.metadataLeader()
	if leader == nil {
		r.end()
		return
	}
	var err error
	r.world.calls.begin(leader.process, roundTimeout, func(ctx context.Context) { err = leader.raft.ReadIndex(ctx) }, func() {
		if err != nil {
			r.end()
			return
		}
		confirmed, deadline := leader.metadata.Applied(), r.world.now+roundTimeout
		r.then(func() { r.plan(confirmed, deadline) })
	})
}

// plan waits for the local metadata to include the confirmed index, and takes the target from it.
func (r *round) plan(confirmed raftid.Index, deadline time.Duration) {
	m, local := r.member, r.member.process.replicas[0].metadata
	placement, _ := local.View().Placement(m.spec.id())
	step, due := r.Plan(placement, m.raft.Membership())
	switch current := local.Applied() >= confirmed; {
	case current && due:
		if !r.overtaken(func() { r.reconcileAsNextLeader(step, r.world.now+5*time.Second) }) {
			r.then(func() { r.reconcile(step) })
		}
	case current || r.world.now > deadline:
		r.end()
	default:
		m.process.later(20*time.Millisecond, func() { r.plan(confirmed, deadline) })
	}
}

func (r *round) reconcile(step moverules.Step) {
	w, m := r.world, r.member
	if l := m.raft.Leadership(); l.Ready && l.Term != step.Term {
		w.counts["rounds that reached their leader in a later term"]++
	}
	var result raftgroup.Reconciled
	var err error
	committed, down := m.spec.ledger.last(), w.longDown()
	written := m.log.Segments().LastIndex()
	w.strike(m.process, m.spec, stepPropose)
	w.calls.begin(m.process, roundTimeout, func(ctx context.Context) {
		result, err = m.raft.Reconcile(ctx, step.Term, step.Target, step.Prove)
	}, func() {
		w.trace.add(w.now, "g%d: round of %x: stepped %t, proven %t, %v", m.spec.group, m.id, result.Stepped, result.Proven, err)
		r.check(step, result, committed)
		if result.Stepped && result.Membership.Index > written { // or else an earlier round proposed it
			r.checkJoint(result.Membership.Index, down)
		}
		if report, due := step.Report(result); err == nil && due {
			if send := func() { r.then(func() { r.report(report) }) }; !r.overtaken(send) {
				send()
			}
			return
		}
		r.end()
	})
}

// check checks that a round commits only in its own term, and that its proof is a new entry.
// committed is the last entry that was committed before the call.
func (r *round) check(step moverules.Step, result raftgroup.Reconciled, committed raftid.Index) {
	w, spec, index := r.world, r.member.spec, result.Membership.Index
	switch e := spec.ledger.at(index); {
	case result.Proven && index <= committed:
		w.fail("group %d: the proof at index %d is older than its call", spec.group, index)
	case (result.Proven || result.Stepped) && e != nil && e.term != step.Term:
		w.fail("group %d: a round of term %d has committed entry %d of term %d", spec.group, step.Term, index, e.term)
	}
}

// longDown returns the nodes that have been down for downNoticed.
func (w *world) longDown() (down []*node) {
	for _, n := range w.nodes {
		if n.process == nil && w.now-n.ended >= downNoticed {
			down = append(down, n)
		}
	}
	return down
}

// checkJoint checks that the joint configuration of a round has both majorities without the nodes
// in down. down is longDown at its start.
func (r *round) checkJoint(index raftid.Index, down []*node) {
	w, spec := r.world, r.member.spec
	up := func(id raftid.Replica) bool {
		still := w.longDown()
		return !slices.ContainsFunc(down, func(n *node) bool { return n.id == nodeOf(uint64(id)) && slices.Contains(still, n) })
	}
	if c := spec.ledger.membersAt(index); c.index == index && len(c.Outgoing) > 0 && !c.hasQuorum(up) {
		w.fail("group %d: the joint configuration %x needs a node that is down", spec.group, c.lists())
	}
}

func (r *round) report(report metadata.Report) {
	w, m := r.world, r.member
	leader := m.process.metadataLeader()
	if leader == nil {
		r.end()
		return
	}
	if report.Revision != w.placement(m.spec).Revision {
		w.counts[reportsOutdated]++
	}
	w.strike(m.process, m.spec, stepReport)
	w.metadataGroup.propose(leader, &metadata.ReportMembers{Reports: []metadata.Report{report}}, func(metadata.Result, error) { r.end() })
}
