package sim

import (
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/replication/catchup"
)

// network carries Raft messages. Like the real transport, each direction has two connections: one
// for entries and snapshots, one for the rest. Each delivers in order unless the swarm reorders
// messages.
type network struct {
	world *world
	links map[[2]uint32]*link // keyed by sender and receiver
}

// link is one direction between two nodes.
type link struct {
	cut  bool
	last [2]time.Duration // arrival of the latest message on each connection
	// resets counts connection resets, each of which loses the messages in flight.
	resets int
}

func newNetwork(w *world) *network {
	n := &network{world: w, links: map[[2]uint32]*link{}}
	for _, a := range w.nodes {
		for _, b := range w.nodes {
			n.links[[2]uint32{a.id, b.id}] = &link{}
		}
	}
	return n
}

func (n *network) link(from, to uint32) *link { return n.links[[2]uint32{from, to}] }

func nodeOf(id uint64) uint32 { return uint32(raftid.Replica(id).Node()) }

// peers implements raftgroup.Peers for one process.
type peers struct{ process *process }

// Send implements raftgroup.Peers. It copies the messages immediately, as the real transport does.
func (p *peers) Send(group raftid.Group, messages []*pb.Message) {
	for _, m := range messages {
		p.process.node.world.net.send(p.process, group, proto.Clone(m).(*pb.Message))
	}
}

func (n *network) send(from *process, group raftid.Group, m *pb.Message) {
	w := n.world
	to := w.node(nodeOf(m.GetTo()))
	if to == nil || from.ended || nodeOf(m.GetFrom()) != from.node.id {
		w.fail("node %d sends %s of group %d from %x to %x", from.node.id, m.GetType(), group, m.GetFrom(), m.GetTo())
		return
	}
	w.checkSent(m)
	if r := from.replicas[group]; r != nil && r.catchUp != nil && len(m.GetEntries()) > 0 {
		overlaps := r.catchUp.SentRounds(to.id) > 1
		w.countIf(entriesOverlapped, overlaps && !catchup.IsFilePart(m))
		w.countIf(partsOverlapped, overlaps && catchup.IsFilePart(m))
	}
	w.groups[group].active[raftid.Replica(m.GetFrom())] = true
	l := n.link(from.node.id, to.id)
	if deaf := w.groups[group].deaf; deaf == from.node.id || deaf == to.id || l.cut || from.mute || to.process == nil || w.fault(w.swarm.Loss) {
		n.lost(from, group, m)
		return
	}
	if w.deduplicating() && group > 0 && !catchup.IsFilePart(m) {
		w.strikeFrame(from, m)
	}
	n.carry(l, from, to.process, group, m)
	if w.fault(w.swarm.Duplicate) && m.GetType() != pb.MsgSnap {
		n.carry(l, from, to.process, group, proto.Clone(m).(*pb.Message))
	}
}

// carry delivers a message unless the connection breaks first.
func (n *network) carry(l *link, from, to *process, group raftid.Group, m *pb.Message) {
	w := n.world
	connection := 0
	if len(m.GetEntries()) > 0 || m.GetType() == pb.MsgSnap {
		connection = 1
	}
	at := w.now + w.between(50*time.Microsecond, w.swarm.Latency)
	if m.GetType() == pb.MsgSnap {
		at += w.between(0, 20*w.swarm.Latency)
		if spec := w.groups[group]; group > 0 && w.swarm.Delete+w.swarm.Retain > 0 && !w.swarm.Untimed {
			w.after(w.between(0, at-w.now), func() { w.deleteRecords(spec) })
		}
	}
	if w.fault(w.swarm.Reorder) {
		at += w.between(0, 20*w.swarm.Latency)
	} else {
		at = max(at, l.last[connection])
		l.last[connection] = at
	}
	resets := l.resets
	w.after(at-w.now, func() {
		// Every snapshot transfer gets a result. One to a paused process times out.
		if l.cut || resets != l.resets || to.ended || m.GetType() == pb.MsgSnap && (to.frozen || to.backlog(l) != nil) {
			n.lost(from, group, m)
			return
		}
		to.laterFrom(l, 0, func() {
			w.counts[m.GetType().String()]++
			n.overtaken(from, group, m)
			w.trace.add(w.now, "%d>%d g%d %s t%d i%d n%d c%d", from.node.id, to.node.id, group, m.GetType(), m.GetTerm(), m.GetIndex(), len(m.GetEntries()), m.GetCommit())
			if r := to.replicas[group]; r != nil {
				to.strikeAppend(m)
				r.raft.Receive(m)
				r.wake()
			}
		})
		if m.GetType() == pb.MsgSnap { // even if the receiver exits before it reads the message
			from.snapshotSent(group, raftid.Replica(m.GetTo()), true)
		}
	})
}

// lost reports a dropped message to its sender: always for a snapshot, otherwise sometimes.
func (n *network) lost(from *process, group raftid.Group, m *pb.Message) {
	if m.GetType() == pb.MsgSnap {
		from.snapshotSent(group, raftid.Replica(m.GetTo()), false)
	}
	if n.world.chance(500) {
		from.later(n.world.between(0, 100*time.Millisecond), func() {
			from.scheduler.Unreachable(nodeOf(m.GetTo()))
			if r := from.replicas[0]; r != nil {
				r.raft.ReportUnreachable(nodeOf(m.GetTo()))
			}
			from.wake()
		})
	}
}

func (p *process) snapshotSent(group raftid.Group, to raftid.Replica, ok bool) {
	p.later(p.node.world.between(0, p.node.world.swarm.Latency), func() {
		if r := p.replicas[group]; r != nil {
			r.raft.ReportSnapshot(to, ok)
			r.wake()
		}
	})
}

// reset resets the connections between two nodes. Messages in flight are lost, and each node
// considers the other down.
func (n *network) reset(a, b uint32) {
	n.link(a, b).resets++
	n.link(b, a).resets++
	n.reportDown(a, b)
	n.reportDown(b, a)
}

// reportDown tells node at that both connections to node of have closed, unless the link is
// partitioned.
func (n *network) reportDown(at, of uint32) {
	p := n.world.node(at).process
	if p == nil || n.link(of, at).cut {
		return
	}
	p.later(n.world.between(time.Millisecond, 20*time.Millisecond), func() {
		n.world.trace.add(n.world.now, "node %d sees node %d as down", at, of)
		for _, r := range p.ordered() {
			if r.spec.on(of) {
				r.countFalseNodeDown(of)
			}
		}
		p.countSleep(nodeDownAsleep)
		delete(p.pings, of)
		p.scheduler.NodeDown(of)
		if r := p.replicas[0]; r != nil {
			r.raft.ReportNodeDown(of)
		}
		p.wake()
	})
}
