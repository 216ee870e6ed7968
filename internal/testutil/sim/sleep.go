package sim

import (
	"fmt"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

const (
	// liveTicks is how long after its last ping a node counts as live, as in the transport.
	liveTicks = 10
	// drillMax limits each step of a drill, and backstopMax those that only the heartbeats of
	// sleeping leaders, or their absence, can bring about. Both come on top of
	// replica.lag.time.max.ms.
	drillMax    = 12 * time.Second
	backstopMax = 110 * time.Second
	// stepDownMax is how long a sleeping leader may lead without a majority: a second without pings
	// and two quorum checks.
	stepDownMax = 4 * time.Second
)

// ping is the latest round trip from a process to another node.
type ping struct {
	process uint64
	age     int // ticks
}

// livePeers pings the other nodes and returns those that have responded lately.
func (p *process) livePeers() (live []raftgroup.LivePeer) {
	w, self := p.node.world, p.node.id
	for _, n := range w.nodes {
		if n.id == self {
			continue
		}
		last, known := p.pings[n.id]
		last.age++
		if other := n.process; other != nil && !other.frozen && !w.net.link(self, n.id).cut && !w.net.link(n.id, self).cut {
			last, known = ping{process: other.id}, true
		}
		if !known {
			continue
		}
		if p.pings[n.id] = last; last.age < liveTicks {
			live = append(live, raftgroup.LivePeer{Node: n.id, Process: last.process})
		}
	}
	return live
}

// lull pauses all clients for long enough that the Raft groups sleep. The faults go on.
func (w *world) lull() {
	if w.lulled() {
		return
	}
	w.lullEnd = w.now + w.between(2*time.Second, 10*time.Second)
	w.trace.add(w.now, "clients are idle until %v", w.lullEnd)
}

func (w *world) lulled() bool { return w.now < w.lullEnd }

// countSleep counts a situation if a replica of the process sleeps.
func (p *process) countSleep(situation string) {
	if _, asleep := p.scheduler.Counts(); asleep > 0 && !p.node.world.healed {
		p.node.world.counts[situation]++
	}
}

// drill lets the healed cluster fall asleep, injects one fault, and requires that the Raft groups
// respond to the fault and to its end without any client to wake them.
func (w *world) drill() {
	if slices.ContainsFunc(w.partitions, func(p *groupSpec) bool { return p.corruptNode != 0 || p.newer() || len(p.nodes) < 3 }) {
		return
	}
	// The timers that end the faults of the safety phase would also end the drill's.
	w.runUntil(w.swarm.Safety+w.skipped+max(w.swarm.MaxDowntime, 2*time.Second), func() bool { return false })
	if !w.await(backstopMax, "the healed cluster", w.restful) {
		return
	}
	w.counts[drills]++
	n := w.victim()
	if n.removed() {
		return
	}
	switch kind := w.rng.IntN(7); kind {
	case 0:
		w.drillCrash(n)
	case 1:
		w.drillIsolation(n)
	case 2:
		n.full = true
		w.await(backstopMax/2, "a full disk", func() error { return w.ledWithout(n, w.partitions) })
		n.full = false
	case 3, 4:
		w.drillClose(n, kind == 4)
	case 5:
		w.drillQuickRestart(n)
	case 6:
		w.drillPause(n)
	}
	w.await(drillMax, "the end of the fault", w.restful)
}

func (w *world) drillCrash(n *node) {
	n.held = true
	n.crash(n.process)
	w.await(drillMax, "a crash", func() error { return w.restsWithout(n) })
	n.held = false
	n.restart()
}

// drillQuickRestart restarts a node before any peer has missed a ping.
func (w *world) drillQuickRestart(n *node) {
	n.crash(n.process)
	n.restart()
}

// drillPause pauses a node and drops what is sent to it, as the transport does. Its replicas notice
// nothing, and have no reason to speak up afterwards.
func (w *world) drillPause(n *node) {
	w.setCut(n, true)
	n.process.frozen = true
	w.await(drillMax, "a pause", func() error { return w.restsWithout(n) })
	w.setCut(n, false)
	n.process.thaw()
}

func (w *world) setCut(n *node, cut bool) {
	for _, other := range w.nodes {
		w.net.link(n.id, other.id).cut, w.net.link(other.id, n.id).cut = cut, cut
	}
}

func (w *world) drillIsolation(n *node) {
	w.setCut(n, true)
	w.runUntil(w.now+stepDownMax, func() bool { return false })
	for _, spec := range w.partitions {
		if m := w.replica(spec, n.id); m != nil && m.raft.Leadership().Ready {
			w.fail("node %d still leads group %d, %v after a network partition", n.id, spec.group, stepDownMax)
		}
	}
	w.await(drillMax, "a network partition", func() error { return w.ledWithout(n, w.partitions) })
	w.setCut(n, false)
}

// drillClose closes one replica of a running process. With unheard, its last messages are lost.
func (w *world) drillClose(n *node, unheard bool) {
	m := n.process.replicas[w.partitions[w.rng.IntN(len(w.partitions))].group]
	if m == nil {
		return
	}
	w.trace.add(w.now, "node %d closes group %d, unheard: %t", n.id, m.spec.group, unheard)
	limit := drillMax
	if n.process.mute = unheard; unheard {
		limit = backstopMax
	}
	m.closed = true
	if err := m.close(); err != nil {
		w.fail("node %d: close group %d: %v", n.id, m.spec.group, err)
	}
	n.process.mute = false
	delete(n.process.replicas, m.spec.group)
	n.process.unopened[m.spec.group] = raftgroup.ErrStopped // until the restart
	w.await(limit, "a closed replica", func() error { return w.ledWithout(n, []*groupSpec{m.spec}) })
	w.drillQuickRestart(n)
}

// await runs until check succeeds, and fails the run if that takes too long after what happened.
func (w *world) await(limit time.Duration, what string, check func() error) bool {
	w.trace.add(w.now, "drill: waiting after %s", what)
	limit += max(w.swarm.Settings.LagMax, 0)
	var err error
	for end := w.now + limit; w.now < end && !w.failed(); {
		w.runUntil(w.now+3*tickTime, func() bool { return false })
		if err = check(); err == nil {
			return true
		}
	}
	if !w.failed() {
		w.fail("%v after %s, without clients: %v", limit, what, err)
	}
	return false
}

// restful checks that all replicas are in sync and asleep.
func (w *world) restful() error { return w.restsWithout(nil) }

// restsWithout checks that the other nodes lead all partitions without the node down, if there is
// one, and that all their replicas sleep.
func (w *world) restsWithout(down *node) error {
	for _, n := range w.nodes {
		if n == down || n.removed() {
			continue
		}
		if n.process == nil {
			return fmt.Errorf("node %d is down", n.id)
		}
		if awake, _ := n.process.scheduler.Counts(); awake > 0 {
			return fmt.Errorf("%d replicas of node %d are awake", awake, n.id)
		}
	}
	return w.ledWithout(down, w.partitions)
}

// ledWithout checks that each partition has a leader whose ISR is all replicas but that of the
// faulty node, if there is one.
func (w *world) ledWithout(faulty *node, groups []*groupSpec) error {
	for _, spec := range groups {
		m := w.leader(spec)
		if m == nil {
			return fmt.Errorf("group %d has no leader", spec.group)
		}
		var want []raftid.Replica
		for _, id := range spec.nodes {
			if w.node(id) != faulty {
				want = append(want, w.replicaOn(spec, id))
			}
		}
		if l := m.raft.Leadership(); m.process.node == faulty || !slices.Equal(l.InSync, want) {
			return fmt.Errorf("group %d has leader %x and ISR %x, want ISR %x", spec.group, l.Leader, l.InSync, want)
		}
	}
	return nil
}
