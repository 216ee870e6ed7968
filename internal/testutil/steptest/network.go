package steptest

import (
	"slices"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/oncemq/oncemq/internal/base/raftid"
)

// Packet is a Raft message in flight between two nodes.
type Packet struct {
	From, To int
	Message  *pb.Message
	at       time.Time
}

// CarriesEntriesTo reports whether p is an append with entries for a node.
func (p Packet) CarriesEntriesTo(node int) bool {
	return p.To == node && p.Message.GetType() == pb.MsgApp && len(p.Message.GetEntries()) > 0
}

// Send implements raftgroup.Peers.
func (n *Node) Send(_ raftid.Group, messages []*pb.Message) {
	c := n.cluster
	for _, m := range messages {
		to := int(m.GetTo() >> 32)
		copies := 1
		if c.Rand.IntN(100) < c.Loss {
			copies = 2 * c.Rand.IntN(2)
		}
		if c.Cut[[2]int{n.ID, to}] {
			copies = 0
		}

		if copies == 0 && m.GetType() == pb.MsgSnap {
			n.replica.ReportSnapshot(raftid.Replica(m.GetTo()), false)
		}
		for range copies {
			at := c.Clock.Now().Add(c.Delay)
			if c.Late > 0 {
				at = at.Add(time.Duration(c.Rand.Int64N(int64(c.Late))))
			}
			c.Net = append(c.Net, Packet{From: n.ID, To: to, Message: proto.Clone(m).(*pb.Message), at: at})
		}
	}
}

// Deliver delivers or drops the messages that are due, and reports whether there were any.
func (c *Cluster) Deliver() bool {
	now := c.Clock.Now()
	var rest, due []Packet
	for _, p := range c.Net {
		if p.at.After(now) {
			rest = append(rest, p)
		} else {
			due = append(due, p)
		}
	}
	c.Net = rest
	slices.SortStableFunc(due, func(a, b Packet) int { return a.at.Compare(b.at) })

	for _, p := range due {
		from, to := c.nodes[p.From-1], c.nodes[p.To-1]
		lost := c.Lose != nil && c.Lose(p) || c.Cut[[2]int{p.From, p.To}] || to.Stopped
		if !lost {
			to.replica.Receive(p.Message)
		}
		if p.Message.GetType() == pb.MsgSnap && !from.Stopped {
			from.replica.ReportSnapshot(raftid.Replica(p.Message.GetTo()), !lost)
		}
	}
	return len(due) > 0
}

// Isolate partitions the node from the others, or reconnects it.
func (n *Node) Isolate(cut bool) {
	for _, other := range n.cluster.nodes {
		n.cluster.Cut[[2]int{n.ID, other.ID}] = cut
		n.cluster.Cut[[2]int{other.ID, n.ID}] = cut
	}
}

// reaches reports whether another node is running, and connected to n in both directions.
func (n *Node) reaches(other *Node) bool {
	cut := n.cluster.Cut
	return !other.Stopped && !cut[[2]int{n.ID, other.ID}] && !cut[[2]int{other.ID, n.ID}]
}
