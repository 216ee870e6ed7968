package node

import (
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// senderCountAge is how long a count of the nodes that send to throttled learners is reused.
const senderCountAge = time.Second

// throttledSenders caches, for each node, the leaders of its learners that have a follower
// throttle.
type throttledSenders struct {
	mu        sync.Mutex
	leaders   map[int32][]int32
	countedAt time.Time
}

// learnerThrottle returns the raftgroup.Config.Throttle of a partition.
func (n *Node) learnerThrottle(id metadata.PartitionID) func(node uint32) raftgroup.Throttle {
	return func(to uint32) raftgroup.Throttle {
		view, own, node := n.Topics(), n.settings(), int32(to)
		throttle := raftgroup.Throttle{Rate: own.CatchUpRate}
		t, ok := view.ByID(id.Topic)
		if !ok {
			return throttle
		}
		if settings.Throttles(t.Settings[settings.LeaderThrottledReplicas], id.Partition, n.NodeID()) {
			throttle.LeaderRate = rateShare(own.LeaderThrottledRate, 1)
		}
		if settings.Throttles(t.Settings[settings.FollowerThrottledReplicas], id.Partition, node) {
			rate := effectiveSettings(n.cfg.Settings, view, node).FollowerThrottledRate
			throttle.FollowerRate = rateShare(rate, n.countThrottledSenders(view, node))
		}
		return throttle
	}
}

// rateShare divides one of Kafka's throttle rates. For raftgroup.Throttle, 0 means no limit.
func rateShare(rate int64, shares int) int64 {
	if rate == settings.Unthrottled {
		return 0
	}
	return max(rate/int64(max(shares, 1)), 1)
}

// countThrottledSenders returns how many nodes lead a partition with a throttled learner on a node.
// Leaders enforce that node's rate, so each of them gets an equal share.
func (n *Node) countThrottledSenders(view *metadata.View, node int32) int {
	s, now := &n.moves.throttledSenders, n.env.Clock.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	if now.Sub(s.countedAt) >= senderCountAge {
		s.leaders, s.countedAt = n.throttledLeaders(view), now
	}
	return len(s.leaders[node])
}

func (n *Node) throttledLeaders(view *metadata.View) map[int32][]int32 {
	leaders := map[int32][]int32{}
	for _, t := range view.All() {
		listed := t.Settings[settings.FollowerThrottledReplicas]
		for i := 0; listed != "" && i < len(t.Partitions); i++ {
			placement := t.Partitions[i].Placement()
			for _, replica := range placement.Wanted {
				node := replica.Node()
				if slices.Contains(placement.Voters, replica) || !settings.Throttles(listed, int32(i), node) {
					continue
				}
				if l := n.leaders.Leadership(&t.Partitions[i]); l.Ready && !slices.Contains(leaders[node], l.Leader) {
					leaders[node] = append(leaders[node], l.Leader)
				}
			}
		}
	}
	return leaders
}
