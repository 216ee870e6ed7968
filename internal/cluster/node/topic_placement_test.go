package node_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/leadership"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// keysIn returns the overrides of a topic with idempotency keys. placement may be empty.
func keysIn(scope, placement string) map[string]string {
	own := map[string]string{"dedup.by": "header", "dedup.scope": scope}
	if placement != "" {
		own["dedup.placement"] = placement
	}
	return own
}

// countReplicaLists returns the number of different replica lists among a topic's partitions.
func countReplicaLists(topic *metadata.Topic) int {
	lists := map[string]bool{}
	for _, p := range topic.Partitions {
		lists[fmt.Sprint(p.Replicas)] = true
	}
	return len(lists)
}

func TestNewAndAddedPartitionsFollowThePlacement(t *testing.T) {
	nodetest.InCluster(t, 4, func(t *testing.T, c *nodetest.Cluster) {
		n := c.Node(1)
		for name, test := range map[string]struct {
			own        map[string]string
			assignment [][]int32
			together   bool
		}{
			"default":         {own: keysIn("topic", ""), together: true},
			"auto":            {own: keysIn("topic", "auto"), together: true},
			"spread":          {own: keysIn("topic", "spread")},
			"partition-scope": {own: keysIn("partition", "")},
			"no-keys":         {own: map[string]string{"dedup.scope": "topic"}},
			"chosen":          {own: keysIn("partition", "together"), together: true},
			"manual-together": {own: keysIn("topic", ""), assignment: [][]int32{{4, 2, 1}, {4, 2, 1}}, together: true},
			"manual-apart":    {own: keysIn("topic", ""), assignment: [][]int32{{4, 2, 1}, {2, 4, 1}}},
		} {
			sent := maps.Clone(test.own)
			topic := c.Create(1, node.NewTopic{Name: name, Partitions: 4, Replication: 3, Assignment: test.assignment, Settings: test.own})
			if got := settings.Load(topic.Settings); !maps.Equal(got, sent) || !maps.Equal(test.own, sent) {
				t.Errorf("%s: overrides = %v and request = %v, want %v", name, got, test.own, sent)
			}
			for i, want := range test.assignment {
				if got := topic.Partitions[i].Replicas; !slices.Equal(got, want) {
					t.Errorf("%s/%d: replicas = %v, want %v", name, i, got, want)
				}
			}
			created := countReplicaLists(topic)

			nodetest.MustSucceed(t, n.AddPartitions(t.Context(), topic, 8, nil, false))
			topic, _ = n.Topics().ByName(name)
			kept := settings.TopicPlacement(topic.Settings) == settings.PlaceTogether
			if grown := countReplicaLists(topic); (created == 1) != test.together || (grown == 1) != test.together || kept != test.together {
				t.Errorf("%s: %d replica lists, then %d, kept together: %v; want together: %v", name, created, grown, kept, test.together)
			}
		}
	})
}

func TestTopicsThatAreKeptTogetherGetDifferentLeaders(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		for _, name := range []string{"a", "b", "c"} {
			c.Create(1, node.NewTopic{Name: name, Partitions: 4, Replication: 3, Settings: keysIn("topic", "")})
		}
		for id, load := range c.Node(1).Topics().Loads() {
			if load.Leaders != 4 {
				t.Errorf("node %d is the preferred leader of %d partitions, want 4", id, load.Leaders)
			}
		}
	})
}

func TestSpreadTopicIsEvenAlthoughOtherTopicsAreNot(t *testing.T) {
	for _, nodes := range []int{3, 4} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			nodetest.InCluster(t, nodes, func(t *testing.T, c *nodetest.Cluster) {
				n := c.Node(1)
				c.Create(1, node.NewTopic{Name: "large", Partitions: 20, Replication: 3, Settings: keysIn("topic", "")})

				topic := c.Create(1, node.NewTopic{Name: "spread", Partitions: int32(nodes + 1), Replication: 3, Settings: keysIn("topic", "spread")})
				nodetest.MustSucceed(t, n.AddPartitions(t.Context(), topic, int32(2*nodes), nil, false))

				topic, _ = n.Topics().ByID(topic.ID)
				own := metadata.Loads{}
				for _, p := range topic.Partitions {
					own.Add(p.Replicas, 1)
				}
				for id := range int32(nodes) {
					if want := (metadata.Load{Replicas: 6, Leaders: 2}); own[id+1] != want {
						t.Errorf("loads of the topic = %v, want %v for each", own, want)
					}
				}
			})
		})
	}
}

func TestSpreadTopicIsUnevenIfTheLimitsPermitNothingElse(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.StartClusterWith(t, 4, func(cfg *node.Config) { cfg.PartitionsMax = 10 })
		defer c.StopAll()
		nodetest.Advance(leadership.RebalanceDelay) // until the nodes know each other's limits
		c.Create(1, node.NewTopic{Name: "large", Assignment: slices.Repeat([][]int32{{1, 2, 3}}, 6)})

		c.Create(1, node.NewTopic{Name: "spread", Partitions: 6, Replication: 3, Settings: keysIn("topic", "spread")})
		if loads := c.Node(1).Topics().Loads(); loads[4].Replicas != 6 {
			t.Errorf("loads = %v, want all 6 partitions on node 4", loads)
		}
	})
}

func TestNewTopicIsSpreadIfKeepingItTogetherCostsMore(t *testing.T) {
	for name, test := range map[string]struct {
		limits   []int // by node
		racks    string
		lastDown bool
		together bool
	}{
		"no node has room":      {limits: []int{6, 6, 6, 6}, racks: "abcd"},
		"two nodes have room":   {limits: []int{6, 6, 20, 20}, racks: "abcd", together: true},
		"room only in one rack": {limits: []int{6, 6, 20, 20}, racks: "aabb"},
		"room on a down node":   {limits: []int{6, 6, 20, 20}, racks: "abcd", lastDown: true},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.InBubble(t, func(t *testing.T) {
				c := nodetest.StartClusterWith(t, 4, func(cfg *node.Config) {
					i := slices.Index(cfg.Founders, cfg.PeerAddress)
					cfg.PartitionsMax, cfg.Rack = test.limits[i], test.racks[i:i+1]
				})
				defer c.StopAll()
				nodetest.Advance(leadership.RebalanceDelay) // until the nodes know each other's limits
				if test.lastDown {
					c.Stop(4)
					nodetest.Eventually(t, "node 4 down", func() bool { return !c.Node(1).Available(4) })
				}

				topic := c.Create(1, node.NewTopic{Name: "payments", Partitions: 8, Replication: 2, Settings: keysIn("topic", "")})
				if lists := countReplicaLists(topic); (lists == 1) != test.together {
					t.Errorf("%d replica lists, want together: %v", lists, test.together)
				}
			})
		})
	}
}

func TestAddedPartitionsAreSpreadIfTheTopicsNodesCannotTakeThem(t *testing.T) {
	for name, limit := range map[string]int{"at their limit": 4, "one is down": 20} {
		t.Run(name, func(t *testing.T) {
			nodetest.InBubble(t, func(t *testing.T) {
				c := nodetest.StartClusterWith(t, 4, func(cfg *node.Config) { cfg.PartitionsMax = limit })
				defer c.StopAll()
				n := c.Node(1)
				topic := c.Create(1, node.NewTopic{Name: "payments", Assignment: slices.Repeat([][]int32{{1, 4}}, 4), Settings: keysIn("topic", "")})
				nodetest.Advance(leadership.RebalanceDelay) // until the nodes know each other's limits
				if name == "one is down" {
					c.Stop(4)
					nodetest.Eventually(t, "node 4 down", func() bool { return !n.Available(4) })
				}

				nodetest.MustSucceed(t, n.AddPartitions(t.Context(), topic, 6, nil, false))
				topic, _ = n.Topics().ByID(topic.ID)
				for _, p := range topic.Partitions[4:] {
					if slices.Contains(p.Replicas, 4) {
						t.Errorf("an added partition is on %v, want it off node 4", p.Replicas)
					}
				}
			})
		})
	}
}

func TestAddedPartitionsJoinTheOthersWhileOneOfThreeNodesIsDown(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.StartClusterWith(t, 4, func(*node.Config) {})
		defer c.StopAll()
		n, nodes := c.Node(1), []int32{1, 2, 4}
		topic := c.Create(1, node.NewTopic{Name: "payments", Assignment: slices.Repeat([][]int32{nodes}, 4), Settings: keysIn("topic", "")})
		c.Stop(4)
		nodetest.Eventually(t, "node 4 down", func() bool { return !n.Available(4) })

		nodetest.MustSucceed(t, n.AddPartitions(t.Context(), topic, 6, nil, false))
		topic, _ = n.Topics().ByID(topic.ID)
		for _, p := range topic.Partitions[4:] {
			if !slices.Equal(p.Replicas, nodes) {
				t.Errorf("an added partition is on %v, want %v", p.Replicas, nodes)
			}
		}
	})
}

func TestAddedPartitionsAvoidAFullDiskOfTheTopicsNodes(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c, disk := nodetest.NewCluster(t, 4), smallDisk()
		c.Configure = func(cfg *node.Config) { cfg.Settings = smallDiskConfig().Settings }
		c.SetDisk(4, disk)
		c.StartAll()
		defer c.StopAll()
		n := c.Node(1)
		topic := c.Create(1, node.NewTopic{Name: "payments", Assignment: [][]int32{{1, 2, 4}}, Settings: keysIn("topic", "")})

		filler := nodetest.DiskFiller{Mem: disk}
		filler.Fill(t, 40<<10)
		nodetest.Eventually(t, "node 4 full", c.Node(4).DiskFull)
		nodetest.Advance(leadership.RebalanceDelay) // until the other nodes know

		nodetest.MustSucceed(t, n.AddPartitions(t.Context(), topic, 2, nil, false))
		topic, _ = n.Topics().ByID(topic.ID)
		if added := topic.Partitions[1].Replicas; slices.Contains(added, 4) {
			t.Errorf("the added partition is on %v, want it off node 4", added)
		}
	})
}

// Which of the other nodes wins each election is left to chance, so the test parts the leaders itself.
func TestLeadersReuniteWhileThePreferredOneIsDown(t *testing.T) {
	for name, fail := range map[string]func(*nodetest.Cluster){
		"stopped":  func(c *nodetest.Cluster) { c.Stop(1) },
		"killed":   func(c *nodetest.Cluster) { c.Kill(1) },
		"isolated": func(c *nodetest.Cluster) { c.Net.Isolate(c.Address(1)) },
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
				topic := c.Create(2, node.NewTopic{Name: "payments", Assignment: slices.Repeat([][]int32{{1, 3, 2}}, 6), Settings: keysIn("topic", "")})
				nodetest.Advance(2 * leadership.RebalanceDelay) // past the balancing that the start causes
				leaders := func() (nodes []int32) {
					for partition := range int32(6) {
						nodes = append(nodes, c.Node(2).Leadership(topic, partition).Leader)
					}
					return nodes
				}

				fail(c)
				nodetest.Eventually(t, "new leaders", func() bool { return slices.Min(leaders()) > 1 })
				split := func() {
					if before := leaders(); slices.Min(before) == slices.Max(before) {
						other := 5 - before[5]
						nodetest.MustSucceed(t, c.Node(before[5]).Transfer(raftid.Group(topic.Partitions[5].Group), other))
						nodetest.Eventually(t, "split leaders", func() bool { return leaders()[5] == other })
					}
				}
				split()

				// Undoing each round stands for all the reasons why one can leave the leaders split.
				for range 3 {
					waited := nodetest.Eventually(t, "one leader", func() bool { return slices.Min(leaders()) > 1 && slices.Min(leaders()) == slices.Max(leaders()) })
					if waited > 2*leadership.RebalanceDelay {
						t.Fatalf("the leaders were split for %v", waited)
					}
					split()
				}

				nodetest.Advance(2 * leadership.RebalanceDelay)
				if got := leaders(); slices.Min(got) <= 1 || slices.Min(got) != slices.Max(got) {
					t.Errorf("leaders = %v, want node 2 or node 3 for all", got)
				}
			})
		})
	}
}

func TestChangeOfScopeKeepsThePlacement(t *testing.T) {
	nodetest.InCluster(t, 1, func(t *testing.T, c *nodetest.Cluster) {
		for _, test := range []struct {
			from, to string
			want     settings.Placement
		}{{"partition", "topic", settings.PlaceAuto}, {"topic", "partition", settings.PlaceTogether}} {
			topic := c.Create(1, node.NewTopic{Name: test.from, Partitions: 2, Replication: 1, Settings: keysIn(test.from, "")})
			nodetest.AlterTopic(t, c.Node(1), topic, "dedup.scope="+test.to)
			topic, _ = c.Node(1).Topics().ByID(topic.ID)
			if got := settings.TopicPlacement(topic.Settings); got != test.want {
				t.Errorf("placement after a change from %s to %s scope = %v, want %v", test.from, test.to, got, test.want)
			}
		}
	})
}

// On three nodes, gathering or spreading a topic only reorders its replicas.
func TestLeadersFollowReorderedReplicasSoon(t *testing.T) {
	for _, placement := range []string{"together", "spread"} {
		t.Run(placement, func(t *testing.T) {
			nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
				topic := c.Create(1, node.NewTopic{Name: "payments", Assignment: [][]int32{{1, 2, 3}}, Settings: keysIn("topic", placement)})
				nodetest.Advance(2 * leadership.RebalanceDelay) // past the balancing that the start causes

				nodetest.Reassign(t, c.Node(1), topic, 3, 2, 1)
				nodetest.Advance(2 * leadership.RebalanceDelay)
				if leader := c.Node(1).Leadership(topic, 0).Leader; leader != 3 {
					t.Errorf("leader = %d, want 3", leader)
				}
			})
		})
	}
}
