package node

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peers"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

var errNoMajority = errors.New("fewer than a majority of the nodes responded")

// ledPartition is a partition that this node leads, and its log at the start of a retention check.
type ledPartition struct {
	topic   [16]byte
	index   int32
	replica *partition.Replica
	extent  partition.LogExtent
}

// applyRetention deletes the records that are expired according to a poll. The logs are read before
// the metadata is confirmed, so a record that was written after a change of settings is never
// judged by the old ones.
func (n *Node) applyRetention() {
	// rolling and removing segments must not wait for other nodes
	n.scheduleOnAll(raftgroup.TaskRetention)
	led := n.ledPartitions()
	if len(led) == 0 {
		return
	}
	p, err := n.takePoll(n.running)
	if err != nil {
		n.env.Logger.Debug("retention check skipped", "error", err)
		return
	}
	warned := false
	for _, l := range led {
		topic, exists := p.view.ByID(l.topic)
		if !exists {
			continue
		}
		voters := n.deciders(p, topic, l.index)
		now, ok := p.now(voters)
		if !ok {
			continue
		}
		limits := eachNodeFor(p, topic, func(s *partition.Settings) batch.Offset { return l.extent.ExpiredBefore(s, now) })
		limit, start := slices.Min(limits), l.replica.Status().LogStart
		if limit > start {
			l.replica.ApplyRetention(limit)
		}
		if !warned && slices.Max(limits) > max(limit, start) {
			warned = true // one partition per check is enough to explain a disk that fills
			longest := slices.Index(limits, limit)
			v := topicSettings(p.settings[longest], topic).Expiry()
			n.events.Warn("records are kept for a longer retention than some nodes have", "topic", topic.Name, "partition", l.index,
				"settings_of", p.sources[longest], "retention_ms", v["log.retention.ms"], "retention_bytes", v["log.retention.bytes"],
				"cleanup_policy", v["log.cleanup.policy"])
		}
	}
}

// deciders returns the nodes of which a majority must agree on the time by which a partition's
// records expire.
func (n *Node) deciders(p *poll, topic *metadata.Topic, index int32) []int32 {
	// not Replicas, which has the nodes that a move is still waiting for
	voters := metadata.NodesOf(topic.Partitions[index].Placement().Voters)
	if len(voters) == 1 { // its node must not decide alone either
		return n.electorate(p)
	}
	return voters
}

func (n *Node) ledPartitions() []ledPartition {
	var led []ledPartition
	for _, topic := range n.Topics().All() {
		for index := range int32(len(topic.Partitions)) {
			if r, local := n.Partition(topic.ID, index); local {
				if extent, leads := r.Extent(); leads {
					led = append(led, ledPartition{topic.ID, index, r, extent})
				}
			}
		}
	}
	return led
}

// expireProducers has all partitions expire the producers that are idle for longer than the
// producer.id.expiration.ms of every node.
func (n *Node) expireProducers() {
	expiration := time.Duration(math.MaxInt64)
	if p, err := n.takePoll(n.running); err == nil {
		expiration = slices.Max(eachNode(p, func(v settings.Values) time.Duration { return v.ProducerExpiration }))
	}
	n.producerExpirationMin.Store(int64(expiration))
	n.scheduleOnAll(raftgroup.TaskExpireProducers)
}

// OffsetExpiryCutoff returns the time before which committed offsets are expired, by the
// offsets.retention.minutes of every node. now is the time that the clocks of this node and of a
// majority have reached, for offsets with their own retention. It asks the peers and waits at most
// 4 s. After an error nothing may be expired.
func (n *Node) OffsetExpiryCutoff(ctx context.Context) (now, cutoff time.Time, err error) {
	return n.expiryCutoff(ctx, func(v settings.Values) time.Duration { return v.OffsetsRetention })
}

// TransactionExpiryCutoff is like OffsetExpiryCutoff for transactional.id.expiration.ms.
func (n *Node) TransactionExpiryCutoff(ctx context.Context) (time.Time, error) {
	_, cutoff, err := n.expiryCutoff(ctx, func(v settings.Values) time.Duration { return v.TransactionalIDExpiration })
	return cutoff, err
}

// ReachedTime returns a time that the ClusterTime of every node has passed, even if a minority of the
// clocks is wrong. It asks the peers as OffsetExpiryCutoff does.
func (n *Node) ReachedTime(ctx context.Context) (time.Time, error) {
	_, reached, err := n.expiryCutoff(ctx, func(settings.Values) time.Duration { return peers.ClockSkewMax })
	return reached, err
}

func (n *Node) expiryCutoff(ctx context.Context, age func(settings.Values) time.Duration) (now, cutoff time.Time, err error) {
	p, err := n.takePoll(ctx)
	if err != nil {
		return now, cutoff, err
	}
	now, ok := p.now(n.electorate(p))
	if !ok {
		return time.Time{}, cutoff, errNoMajority
	}
	return now, now.Add(-slices.Max(eachNode(p, age))), nil
}
