package sim

import (
	"errors"
	"math"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// errSync is the error of an injected fsync failure.
var errSync = errors.New("injected fsync failure")

// plan schedules the faults and maintenance tasks of the swarm.
func (w *world) plan() {
	s := w.swarm
	onOne := func(mean time.Duration, act func(*node)) {
		w.every(mean, func() { act(w.victim()) })
	}
	onOne(s.Crash, func(n *node) { n.crash(n.process) })
	onOne(s.Power, (*node).powerOff)
	onOne(s.Stop, (*node).stop)
	w.every(s.Blackout, func() {
		for _, n := range w.nodes {
			n.powerOff()
		}
	})
	onOne(s.Pause, (*node).pause)
	onOne(s.Cut, (*node).isolate)
	w.every(s.Reset, func() {
		a, b := w.twoNodes()
		w.trace.add(w.now, "connections of %d and %d are reset", a, b)
		w.net.reset(a, b)
	})
	onOne(s.Full, (*node).fill)
	onOne(s.Hang, (*node).stall)
	w.every(s.Rot, func() {
		n := w.nodes[w.rng.IntN(len(w.nodes))]
		w.rot(n, w.partitions[w.rng.IntN(len(w.partitions))], anyFile)
	})
	w.every(s.Depose, func() { w.depose(w.groups[w.rng.IntN(len(w.groups))]) })
	onOne(s.SyncFailure, func(n *node) {
		w.trace.add(w.now, "node %d: the next fsync will fail", n.id)
		n.disk.FailSync(errSync)
	})
	onOne(s.ClockJump, func(n *node) {
		n.clock.wall = time.Duration(w.rng.Int64N(int64(2*maxClockOffset/time.Second)))*time.Second - maxClockOffset
		w.trace.add(w.now, "node %d: wall clock offset set to %v", n.id, n.clock.wall)
	})
	w.every(300*time.Millisecond, func() { w.nodes[w.rng.IntN(len(w.nodes))].disk.WriteBack(s.Unsynced, w.rng) })
	w.every(s.Transfer, w.transfer)
	w.every(s.Leap, func() { w.leap(w.victim()) })
	w.every(s.Rest, w.rest)
	w.every(s.Lull, w.lull)
	w.every(s.Compact, w.checkCompaction)
	onOne(2*time.Second, (*node).erase)
	w.every(s.SlowCleaner, w.slowCleaner)
	w.every(s.Interrupt, func() { w.interruptDue = true })
	if w.deduplicating() {
		w.every(s.Reconfigure, w.reconfigure)
		w.every(2*time.Second, func() { w.scheduleMaintenance(raftgroup.TaskExpireProducers) })
	}
	if w.sharingKeys() {
		w.planTopic()
	}
	if w.transacting() {
		w.planTransactions()
	}
	if w.queueing() {
		w.planShares()
	}
	w.every(s.Retain, func() { w.scheduleMaintenance(raftgroup.TaskRetention) })
	w.every(s.Expire, func() { w.scheduleMaintenance(raftgroup.TaskExpireProducers) })
}

// victim picks a node, a leader half of the time.
func (w *world) victim() *node {
	if m := w.leader(w.groups[w.rng.IntN(len(w.groups))]); m != nil && w.chance(500) {
		return m.process.node
	}
	return w.nodes[w.rng.IntN(len(w.nodes))]
}

// leap powers a machine off and then skips minutes of time, so that leaders stop keeping segments
// for it.
func (w *world) leap(n *node) {
	n.powerOff()
	w.after(w.between(0, 2*time.Second), func() {
		if w.healed {
			return
		}
		by := w.between(5*time.Minute, 12*time.Minute)
		w.trace.add(w.now, "time skips %v", by)
		w.now += by
		w.skipped += by
	})
}

// faultDuration draws how long a fault lasts.
func (w *world) faultDuration() time.Duration {
	return w.between(10*time.Millisecond, w.swarm.MaxDowntime)
}

// crash kills the node's process and schedules a restart. Written data survives.
func (n *node) crash(p *process) {
	if p == nil || p.ended {
		return
	}
	w := n.world
	w.trace.add(w.now, "node %d crashes", n.id)
	w.counts["crashes"]++
	n.countBuffered(walBufferKilled)
	n.countPartial(freeKilled)
	p.end()
	n.disk = n.disk.KillClone()
	n.onExit()
}

// stop shuts a process down cleanly: every waiter gets a response, and the files are closed.
func (n *node) stop() {
	p := n.process
	if p == nil || p.frozen || n.stalled {
		return
	}
	w := n.world
	w.trace.add(w.now, "node %d is stopped", n.id)
	w.counts["stops"]++
	for worked := true; worked; {
		worked = p.flushers.Step()
		for _, m := range p.ordered() {
			worked = m.step() || worked
			m.watch()
		}
	}
	var errs []error
	for _, m := range p.ordered() {
		if p.flushers.Parked() == 0 && !p.broken && m.watched.status.Offline == nil {
			m.spec.stopped[m.id] = m.spec.ledger.membersAt(m.raft.Membership().Index).index
		}
		errs = append(errs, m.close())
	}
	p.flushers.Close()
	errs = append(errs, p.state.Close())
	if err := errors.Join(errs...); err != nil && !errors.Is(err, errSync) && !errors.Is(err, vfs.ErrDiskFull) {
		w.fail("node %d: close: %v", n.id, err)
	}
	if held := p.appends.Held(); held != 0 {
		w.fail("node %d stopped with a backlog of %d bytes", n.id, held)
	}
	if p.waiting > 0 {
		w.fail("node %d stopped with %d batches still waiting for a response", n.id, p.waiting)
	}
	p.end()
	n.disk = n.disk.KillClone()
	n.onExit()
}

// powerOff simulates a power loss. Only part of the data that was not fsynced survives.
func (n *node) powerOff() {
	if n.process == nil {
		return
	}
	w := n.world
	w.trace.add(w.now, "node %d loses power", n.id)
	w.counts["power failures"]++
	n.countBuffered(walBufferCut)
	n.countPartial(freeCut)
	n.process.end()
	n.disk = n.disk.CrashClone(w.swarm.Unsynced, w.rng)
	n.boot++
	n.onExit()
}

func (n *node) onExit() {
	w := n.world
	n.disk.FailSync(nil)
	for _, other := range w.nodes {
		if other != n {
			w.net.reportDown(other.id, n.id)
		}
	}
	w.after(w.faultDuration(), n.restart)
}

// isolate partitions the node for a while: from one peer, in one direction from all peers, or
// completely.
func (n *node) isolate() {
	w := n.world
	mode := w.rng.IntN(4)
	one := w.nodes[w.rng.IntN(len(w.nodes))]
	var cut []*link
	for _, other := range w.nodes {
		if other == n || mode == 0 && other != one {
			continue
		}
		if mode != 1 {
			cut = append(cut, w.net.link(n.id, other.id))
		}
		if mode != 2 {
			cut = append(cut, w.net.link(other.id, n.id))
		}
	}
	w.trace.add(w.now, "node %d is partitioned, mode %d, peer %d", n.id, mode, one.id)
	if n.process != nil {
		n.process.countSleep(cutAsleep)
	}
	for _, l := range cut {
		l.cut = true
	}
	w.after(w.faultDuration(), func() {
		w.trace.add(w.now, "partition of node %d heals", n.id)
		for _, l := range cut {
			l.cut = false
		}
	})
}

// depose partitions a leader and reports it as down to the others. They elect a new leader, so
// whatever the old one still accepts is lost. Soon afterward it is made leader again.
func (w *world) depose(spec *groupSpec) {
	m := w.leader(spec)
	if m == nil {
		return
	}
	n := m.process.node
	w.trace.add(w.now, "g%d: leader %d is deposed", spec.group, n.id)
	var cut []*link
	for _, other := range w.nodes {
		if other != n {
			w.net.reportDown(other.id, n.id)
			cut = append(cut, w.net.link(n.id, other.id), w.net.link(other.id, n.id))
		}
	}
	for _, l := range cut {
		l.cut = true
	}
	if w.moving() && w.swarm.Rot > 0 && spec.group > 0 && w.chance(500) {
		w.after(w.between(0, 100*time.Millisecond), func() { w.rotTail(n, spec) })
	}
	if w.swarm.Expire > 0 {
		w.after(w.between(0, 100*time.Millisecond), func() { w.scheduleMaintenance(raftgroup.TaskExpireProducers) })
	}
	w.after(w.between(100*time.Millisecond, 1500*time.Millisecond), func() {
		w.trace.add(w.now, "node %d is back", n.id)
		for _, l := range cut {
			l.cut = false
		}
		w.after(w.between(50*time.Millisecond, 500*time.Millisecond), func() { w.leadAgain(spec, n.id) })
	})
}

func (w *world) twoNodes() (a, b uint32) {
	i := w.rng.IntN(len(w.nodes))
	j := (i + 1 + w.rng.IntN(len(w.nodes)-1)) % len(w.nodes)
	return w.nodes[i].id, w.nodes[j].id
}

// transfer transfers a random Raft group's leadership to a random replica.
func (w *world) transfer() {
	spec := w.groups[w.rng.IntN(len(w.groups))]
	to := spec.nodes[w.rng.IntN(len(spec.nodes))]
	if spec.corruptNode != 0 && w.chance(500) {
		to = spec.corruptNode
	}
	w.transferTo(spec, to)
}

// leadAgain is transferTo, but only in the safety phase.
func (w *world) leadAgain(spec *groupSpec, to uint32) {
	if !w.healed {
		w.transferTo(spec, to)
	}
}

func (w *world) transferTo(spec *groupSpec, to uint32) {
	if m := w.leader(spec); m != nil && !m.process.frozen {
		w.trace.add(w.now, "g%d: leader %d transfers leadership to %d", spec.group, m.process.node.id, to)
		m.raft.TransferLeadership(w.replicaOn(spec, to))
		m.process.wake()
	}
}

func (w *world) scheduleMaintenance(tasks raftgroup.MaintenanceTask) {
	for _, n := range w.nodes {
		if p := n.process; p != nil && !p.frozen {
			for _, m := range p.ordered() {
				if partition, ok := m.raft.(*partition.Replica); ok && tasks == raftgroup.TaskRetention {
					partition.ApplyRetention(math.MaxInt64)
				} else {
					m.raft.ScheduleMaintenance(tasks)
				}
			}
			p.wake()
		}
	}
}

// leader returns the ready leader with the highest term, or nil.
func (w *world) leader(spec *groupSpec) *member {
	var newest *member
	for _, id := range spec.nodes {
		p := w.node(id).process
		if p == nil {
			continue
		}
		m := p.replicas[spec.group]
		if m == nil {
			continue
		}
		if l := m.raft.Leadership(); l.Ready && (newest == nil || l.Term > newest.raft.Leadership().Term) {
			newest = m
		}
	}
	return newest
}

// heal ends all faults.
func (w *world) heal() {
	w.healed = true
	w.trace.add(w.now, "healed")
	if w.deduplicating() {
		w.healKeys()
		w.healTopic()
	}
	for _, l := range w.net.links {
		l.cut = false
	}
	for _, n := range w.nodes {
		n.disk.FailSync(nil)
		n.freeDisk()
		n.unstall()
		if n.process != nil {
			n.process.thaw()
		}
		n.restart()
	}
}

// dir returns the Raft group's directory.
func (p *groupSpec) dir() string { return groupDir(p.group) }

func groupDir(g raftid.Group) string { return dataDir + "/groups/" + string(rune('0'+g)) }
