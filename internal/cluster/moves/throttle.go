package moves

import (
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/leadertable"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/catchup"
)

// senderCountAge is how long a count of the nodes that send to throttled learners is reused.
const senderCountAge = time.Second

// ThrottleConfig is what a Throttle needs. All fields are required.
type ThrottleConfig struct {
	Self int32
	// Static are the broker settings that this node was started with. Effective returns them with
	// the dynamic ones applied.
	Static    settings.Values
	Effective func() *settings.Values
	View      func() *metadata.View
	Leaders   *leadertable.Table
	Now       func() time.Time
}

// Throttle computes the rates at which the local leaders send their logs to learners, from Kafka's
// throttle settings and replica.catchup.rate.
type Throttle struct {
	cfg ThrottleConfig

	mu        sync.Mutex
	senders   map[int32][]int32 // the result of findSenders
	countedAt time.Time
}

// NewThrottle returns the Throttle that all partitions of a node share.
func NewThrottle(cfg ThrottleConfig) *Throttle { return &Throttle{cfg: cfg} }

// For returns the raftgroup.Config.Throttle of a partition.
func (t *Throttle) For(id metadata.PartitionID) func(node uint32) catchup.Throttle {
	return func(node uint32) catchup.Throttle { return t.rates(id, int32(node)) }
}

func (t *Throttle) rates(id metadata.PartitionID, to int32) catchup.Throttle {
	view := t.cfg.View()
	own := t.cfg.Effective()
	rates := catchup.Throttle{Rate: own.CatchUpRate}
	topic, ok := view.ByID(id.Topic)
	if !ok {
		return rates
	}

	if settings.Throttles(topic.Settings[settings.LeaderThrottledReplicas], id.Partition, t.cfg.Self) {
		rates.LeaderRate = divideRate(own.LeaderThrottledRate, 1)
	}

	// Leaders enforce the rate of the receiving node, so each of them gets an equal part.
	if settings.Throttles(topic.Settings[settings.FollowerThrottledReplicas], id.Partition, to) {
		rate := view.EffectiveSettings(t.cfg.Static, to).FollowerThrottledRate
		rates.FollowerRate = divideRate(rate, t.countSenders(view, to))
	}
	return rates
}

// divideRate divides one of Kafka's throttle rates. For catchup.Throttle, 0 means no limit.
func divideRate(rate int64, senders int) int64 {
	if rate == settings.Unthrottled {
		return 0
	}
	return max(rate/int64(max(senders, 1)), 1)
}

// countSenders returns how many nodes lead a partition with a throttled learner on a node.
func (t *Throttle) countSenders(view *metadata.View, node int32) int {
	now := t.cfg.Now()

	t.mu.Lock()
	defer t.mu.Unlock()
	if now.Sub(t.countedAt) >= senderCountAge {
		t.senders = t.findSenders(view)
		t.countedAt = now
	}
	return len(t.senders[node])
}

// findSenders returns, for each node, the leaders of its learners that have a follower throttle.
func (t *Throttle) findSenders(view *metadata.View) map[int32][]int32 {
	senders := map[int32][]int32{}
	for _, topic := range view.All() {
		listed := topic.Settings[settings.FollowerThrottledReplicas]
		if listed == "" {
			continue
		}

		for i := range topic.Partitions {
			placement := topic.Partitions[i].Placement()
			for _, replica := range placement.Wanted {
				node := replica.Node()
				if slices.Contains(placement.Voters, replica) || !settings.Throttles(listed, int32(i), node) {
					continue
				}

				l := t.cfg.Leaders.Leadership(&topic.Partitions[i])
				if l.Ready && !slices.Contains(senders[node], l.Leader) {
					senders[node] = append(senders[node], l.Leader)
				}
			}
		}
	}
	return senders
}
