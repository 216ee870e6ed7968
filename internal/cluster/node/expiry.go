package node

import (
	"context"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/expiry"
	"github.com/oncemq/oncemq/internal/cluster/localreplicas"
	"github.com/oncemq/oncemq/internal/cluster/peers"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

func (n *Node) poller() *expiry.Poller {
	return &expiry.Poller{
		Self:    n.NodeID(),
		Now:     n.env.Clock.Now,
		Static:  n.cfg.Settings,
		View:    n.Topics,
		Confirm: n.Refresh,
		Voters:  n.votingNodes,
		Peers:   n.Peers,
		Ask: func(ctx context.Context, peer transport.NodeID) (expiry.Vote, error) {
			status, err := n.peers.Fetch(ctx, peer, 0)
			return expiry.Vote{Now: time.UnixMilli(status.Clock), Static: status.Settings}, err
		},
	}
}

func (n *Node) recordExpiry() expiry.Records {
	return expiry.Records{
		Poller:          n.poller(),
		Replica:         n.localReplicas.Replica,
		TopicSettings:   topicSettings,
		ReplicaSettings: partitionSettings,
		Logger:          n.env.Logger,
		Events:          n.events.Logger,
	}
}

// applyRetention deletes the expired records.
func (n *Node) applyRetention() {
	// Rolling and removing segments must not wait for the poll of the other nodes.
	n.scheduleOnAll(raftgroup.TaskRetention)
	n.recordExpiry().ApplyRetention(n.running)
}

// applyCompaction is cleaning.Config.Decide.
func (n *Node) applyCompaction(compacted []*localreplicas.Set) {
	if n.ready.Load() {
		n.recordExpiry().ApplyCompaction(n.running, compacted)
	}
}

// expireProducers has all partitions expire the producers that are idle for longer than the
// producer.id.expiration.ms of every node.
func (n *Node) expireProducers() {
	expiration := n.poller().ProducerExpiration(n.running)
	n.producers.SetExpirationMin(expiration)
	n.scheduleOnAll(raftgroup.TaskExpireProducers)
}

// OffsetExpiryCutoff returns the time before which committed offsets are expired, by the
// offsets.retention.minutes of every node. now is the time that the clocks of this node and of a
// majority have reached, for offsets with their own retention. It asks the peers and waits at most
// 4 s. After an error nothing may be expired.
func (n *Node) OffsetExpiryCutoff(ctx context.Context) (now, cutoff time.Time, err error) {
	return n.poller().Cutoff(ctx, func(v settings.Values) time.Duration { return v.OffsetsRetention })
}

// TransactionExpiryCutoff is like OffsetExpiryCutoff for transactional.id.expiration.ms.
func (n *Node) TransactionExpiryCutoff(ctx context.Context) (time.Time, error) {
	age := func(v settings.Values) time.Duration { return v.TransactionalIDExpiration }
	_, cutoff, err := n.poller().Cutoff(ctx, age)
	return cutoff, err
}

// ReachedTime returns a time that the ClusterTime of every node has passed, even if a minority of
// the clocks is wrong. It asks the peers as OffsetExpiryCutoff does.
func (n *Node) ReachedTime(ctx context.Context) (time.Time, error) {
	_, reached, err := n.poller().Cutoff(ctx, func(settings.Values) time.Duration { return peers.ClockSkewMax })
	return reached, err
}
