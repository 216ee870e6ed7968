package node_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/leadership"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// wantEvenLeaders checks the preferred leaders of each ordinary topic, and of the topics that are
// kept together.
func wantEvenLeaders(t *testing.T, view *metadata.View) {
	t.Helper()
	shares := map[string][]int{}
	for _, topic := range view.All() {
		class, counted := topic.Name, topic.Partitions
		if settings.TopicPlacement(topic.Settings) == settings.PlaceTogether {
			class, counted = "the topics that are kept together", counted[:1]
		}
		if shares[class] == nil {
			shares[class] = make([]int, len(view.Brokers()))
		}
		for _, p := range counted {
			shares[class][p.Replicas[0]-1]++
		}
	}

	for class, counts := range shares {
		if slices.Max(counts)-slices.Min(counts) > 1 {
			t.Fatalf("the nodes lead %v of %s, want even shares", counts, class)
		}
	}
}

func TestLeadersAreEvenAfterAnyCreationsAndGrowth(t *testing.T) {
	for seed := range testsize.Pick[uint64](4, 12) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			nodetest.InBubble(t, func(t *testing.T) {
				rng := rand.New(rand.NewPCG(seed, 0))
				c := nodetest.StartClusterWith(t, 3+rng.IntN(3), func(cfg *node.Config) {
					cfg.Rack = []string{"", "a", "a", "b", "c"}[slices.Index(cfg.Founders, cfg.PeerAddress)*int(seed%2)]
				})
				defer c.StopAll()
				n := c.Node(1)

				for i := range 12 {
					topic := node.NewTopic{Name: fmt.Sprint("t", i), Partitions: 1 + rng.Int32N(6), Replication: int16(1 + rng.IntN(3))}
					if rng.IntN(2) == 0 {
						topic.Settings = keysIn("topic", "")
					}
					c.Create(1, topic)
					wantEvenLeaders(t, n.Topics())

					grown := n.Topics().All()[rng.IntN(i+1)]
					nodetest.MustSucceed(t, n.AddPartitions(t.Context(), grown, int32(len(grown.Partitions)+1), nil, false))
					wantEvenLeaders(t, n.Topics())
				}
			})
		})
	}
}

func TestTopicsThatAreKeptTogetherAndCreatedAtOnceAreSharedOut(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		c.Create(1, node.NewTopic{Name: "plain", Assignment: slices.Repeat([][]int32{{2, 1, 3}, {3, 1, 2}, {1, 2, 3}}, 2)})

		var creations sync.WaitGroup
		for i := range 9 {
			creations.Go(func() {
				c.Create(1, node.NewTopic{Name: fmt.Sprint("t", i), Partitions: int32(1 + i/8*11), Replication: 3, Settings: keysIn("topic", "")})
			})
		}
		creations.Wait()
		wantEvenLeaders(t, c.Node(1).Topics())
	})
}

func TestLeadersFollowARebalanceSoon(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		n := c.Node(1)
		for i, leader := range []int32{1, 1, 1, 1, 1, 2} {
			c.Create(1, node.NewTopic{Name: fmt.Sprint("t", i), Assignment: slices.Repeat([][]int32{{leader, 3 - leader, 3}}, 2), Settings: keysIn("topic", "")})
		}
		c.Create(1, node.NewTopic{Name: "plain", Assignment: slices.Repeat([][]int32{{3, 2, 1}, {2, 3, 1}}, 9)})
		nodetest.Advance(2 * leadership.RebalanceDelay) // past the balancing that the start causes

		_, _, err := n.Admin.Rebalance(t.Context(), adminapi.RebalanceArguments{})
		nodetest.MustSucceed(t, err)
		nodetest.Advance(2 * leadership.RebalanceDelay)

		wantEvenLeaders(t, n.Topics())
		for _, topic := range n.Topics().All() {
			for i, p := range topic.Partitions {
				if leader := n.Leadership(topic, int32(i)).Leader; leader != p.Replicas[0] {
					t.Errorf("leader of %s/%d = %d, want %d", topic.Name, i, leader, p.Replicas[0])
				}
			}
		}
	})
}

// keptTogether is a topic of six partitions that prefer node 1.
type keptTogether struct {
	*nodetest.Cluster
	t     *testing.T
	topic *metadata.Topic
}

func withTopicKeptTogether(t *testing.T, test func(*testing.T, keptTogether)) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		together := map[string]string{settings.PlacementSetting: "together"}
		topic := c.Create(2, node.NewTopic{Name: "payments", Assignment: slices.Repeat([][]int32{{1, 3, 2}}, 6), Settings: together})
		nodetest.Advance(2 * leadership.RebalanceDelay) // past the balancing that the start causes
		test(t, keptTogether{c, t, topic})
	})
}

func (k keptTogether) leaders() (nodes []int32) {
	for partition := range int32(len(k.topic.Partitions)) {
		nodes = append(nodes, k.Node(2).Leadership(k.topic, partition).Leader)
	}
	return nodes
}

func (k keptTogether) epochs() (sum int32) {
	for partition := range int32(len(k.topic.Partitions)) {
		sum += k.Node(2).Leadership(k.topic, partition).Epoch
	}
	return sum
}

func (k keptTogether) isGathered() bool {
	leaders := k.leaders()
	return slices.Min(leaders) > 0 && slices.Min(leaders) == slices.Max(leaders)
}

// elect stands for the elections of a failure, whose winners are left to chance.
func (k keptTogether) elect(winners ...int32) {
	for partition, winner := range winners {
		if leader := k.leaders()[partition]; leader != winner {
			nodetest.MustSucceed(k.t, k.Node(leader).Transfer(raftid.Group(k.topic.Partitions[partition].Group), winner))
			nodetest.Eventually(k.t, "the new leader", func() bool { return k.leaders()[partition] == winner })
		}
	}
}

// wantGathered checks that the topic has one leader soon, and keeps it.
func (k keptTogether) wantGathered() (leader int32) {
	k.t.Helper()
	nodetest.Advance(2 * leadership.RebalanceDelay)
	if !k.isGathered() {
		k.t.Fatalf("leaders = %v, want one", k.leaders())
	}

	before := k.epochs()
	nodetest.Advance(4 * leadership.RebalanceDelay)
	if more := k.epochs() - before; more > 0 {
		k.t.Fatalf("%d more leader epochs after the leaders were gathered", more)
	}
	return k.leaders()[0]
}

func TestLeadersAreGatheredAfterAPauseOfAnyLength(t *testing.T) {
	for pause := 1200 * time.Millisecond; pause <= 3600*time.Millisecond; pause += 400 * time.Millisecond {
		t.Run(pause.String(), func(t *testing.T) {
			withTopicKeptTogether(t, func(t *testing.T, k keptTogether) {
				// A partition that sleeps misses no heartbeats.
				id := nodetest.ProducerID(t, k.Node(1))
				for partition := range int32(len(k.topic.Partitions)) {
					nodetest.MustSucceed(t, nodetest.ProduceAt(t, k.Node(1), k.topic, partition, id, 0).Err)
				}

				thaw := k.Net.Freeze(k.Address(1))
				nodetest.Advance(pause)
				thaw()
				k.wantGathered()
			})
		})
	}
}

func TestSplitLeadersAreGathered(t *testing.T) {
	for name, test := range map[string]struct {
		winners []int32
		then    func(keptTogether)
		want    int32
	}{
		"preferred leader keeps the first partition": {winners: []int32{1, 2, 3, 1, 2, 3}, want: 1},
		"preferred leader keeps another partition":   {winners: []int32{2, 2, 3, 3, 2, 1}, want: 1},
		"preferred leader has lost all":              {winners: []int32{3, 2, 3, 2, 2, 2}, want: 3},
		"preferred leader declines": {winners: []int32{3, 2, 3, 2, 2, 2}, want: 3, then: func(k keptTogether) {
			k.Node(1).Parts().Ready.Store(false)
			k.Node(2).Parts().Balancer.Wake()
		}},
		"preferred leader is drained": {winners: []int32{3, 2, 1, 1, 2, 2}, want: 3, then: func(k keptTogether) {
			nodetest.MustSucceed(k.t, k.Node(2).Admin.ChangeNodeState(k.t.Context(), 1, "", metadata.NodeDrained))
		}},
		"preferred leader keeps reconnecting": {winners: []int32{3, 2, 3, 2, 2, 2}, want: 3, then: func(k keptTogether) {
			for range 6 {
				k.Net.Isolate(k.Address(1))
				nodetest.Advance(time.Second)
				k.Net.Reconnect(k.Address(1))
				nodetest.Advance(2 * time.Second)
			}
			if !k.isGathered() {
				k.t.Errorf("leaders = %v while node 1 keeps reconnecting, want one", k.leaders())
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			withTopicKeptTogether(t, func(t *testing.T, k keptTogether) {
				k.elect(test.winners...)
				if test.then != nil {
					test.then(k)
				}
				if leader := k.wantGathered(); leader != test.want {
					t.Errorf("leader = %d, want %d", leader, test.want)
				}
			})
		})
	}
}

func TestPreferredLeaderThatKeepsLosingAPartitionWaitsEverLonger(t *testing.T) {
	withTopicKeptTogether(t, func(t *testing.T, k keptTogether) {
		var waits []time.Duration
		for range 4 {
			k.elect(2)
			waits = append(waits, nodetest.Eventually(t, "one leader", k.isGathered))
		}
		if waits[0] > 2*leadership.RebalanceDelay || waits[3] < 3*leadership.RebalanceDelay || slices.Max(waits) > time.Minute {
			t.Errorf("the leaders were split for %v, want seconds at first, and then up to a minute", waits)
		}
	})
}
