package node

import (
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/leadership"
	"github.com/oncemq/oncemq/internal/cluster/leadertable"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// leaderParts has the parts that announce and transfer this node's leaderships.
type leaderParts struct {
	gossip    leadership.Gossip
	transfers leadership.Transfers
	calls     chan struct{} // holds a token for each peercall.Transfer in flight
}

func (n *Node) initLeadership(t *transport.Transport) {
	n.leading.calls = make(chan struct{}, transferCallsMax)
	n.leading.gossip = leadership.Gossip{
		Self:         transport.NodeID(n.NodeID()),
		Leaders:      n.leaders,
		Transport:    t,
		Roster:       &n.roster,
		Logger:       n.env.Logger,
		Via:          n.relay.Via,
		Status:       n.peers.Recent,
		MetadataOpen: n.metadataOpen.Load,
	}
	n.leading.transfers = leadership.Transfers{
		Self:           n.NodeID(),
		Leaders:        n.leaders,
		LocalReplicas:  n.localReplicas,
		Members:        n.members,
		Connected:      t.Connected,
		Drained:        n.avoidsLeadership,
		MetadataVoters: n.moves.metadataVoters,
		Running:        n.running,
	}
	n.balancer.Init(leadership.BalancerConfig{
		Transfers:      &n.leading.transfers,
		Interval:       n.cfg.Settings.LeaderBalanceInterval,
		Draining:       n.draining.Load,
		FlushDelay:     n.flushers.ExpectedDelay,
		NameMayBeStale: t.NameMayBeStale,
		Fetch:          n.peers.Fetch,
	})
}

// Leadership is a node's view of a partition's leader and ISR.
type Leadership = leadertable.Leadership

// Leadership returns the leader and ISR of a partition, which must exist in t. It does not block.
func (n *Node) Leadership(t *metadata.Topic, partition int32) Leadership {
	return n.leaders.Leadership(&t.Partitions[partition])
}

// Leader returns the newest known leader of a partition, which may not be ready. The node is 0 if
// there is none, or the metadata lacks the partition. It does not block.
func (n *Node) Leader(topic [16]byte, partition int32) (node int32, term batch.Term) {
	t, ok := n.Topics().ByID(topic)
	if !ok || int(partition) >= len(t.Partitions) { // a partition's log can be ahead of the metadata
		return 0, 0
	}
	return n.leaders.Leader(raftid.Group(t.Partitions[partition].Group))
}

// balanceIfReordered wakes leader balancing if a topic has new preferred leaders. A rebalance that
// only reorders replicas has no move whose end would do that.
func (n *Node) balanceIfReordered(t *metadata.Topic) {
	slot, known := n.localReplicas.Find(t.ID, 0)
	if !known || !n.metadataOpen.Load() {
		return
	}

	before := slot.Topic().Partitions
	for i := range min(len(before), len(t.Partitions)) {
		if before[i].Replicas[0] != t.Partitions[i].Replicas[0] {
			n.balancer.Wake()
			return
		}
	}
}
