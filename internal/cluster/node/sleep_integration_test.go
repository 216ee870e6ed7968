//go:build integration

package node_test

import (
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// More replicas than may start at once. Only those whose first offer crosses another message wait
// for the next heartbeat.
func TestNewPartitionsSleepOnceElected(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		topic := c.Create(1, nodetest.NewTopic("new", 300, 3))
		if awake := awakeReplicas(c); awake > 600 {
			t.Errorf("%d of 900 replicas are awake after the creation", awake)
		}
		awaitSleep(c, topic, 1, 2, 3)
		for i, p := range topic.Partitions {
			if leader := c.Node(1).Leadership(topic, int32(i)).Leader; leader != p.Replicas[0] {
				t.Errorf("partition %d has leader %d, want %d", i, leader, p.Replicas[0])
			}
		}
	})
}

func TestSleepingPartitionsFailOverAndSleepWithoutNode(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(*nodetest.Cluster) (end func()){
		"killed": func(c *nodetest.Cluster) func() {
			c.Kill(3)
			return func() {
				if err := c.Start(3); err != nil {
					c.T.Fatal(err)
				}
			}
		},
		"frozen": func(c *nodetest.Cluster) func() {
			thaw, n := c.Net.Freeze(c.Address(3)), c.Set(3, nil)
			return func() {
				c.Set(3, n)
				thaw()
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, topic := startSleeping(t, 12, func(cfg *node.Config) { cfg.Settings.LeaderBalance = false })
				defer c.StopAll()
				end := fault(c)
				if took := awaitSleep(c, topic, 1, 2); took > 5*time.Second {
					t.Errorf("led and asleep without node 3 after %v, want at most 5s", took)
				}
				if ack := nodetest.ProduceAt(t, c.Node(c.Leader(topic, 0)), topic, 0, nodetest.ProducerID(t, c.Node(1)), 0); ack.Err != nil {
					t.Error(ack.Err)
				}
				awaitSleep(c, topic, 1, 2)

				elections := c.Node(1).Leaders().ElectionsWon() + c.Node(2).Leaders().ElectionsWon()
				end()
				if took := awaitSleep(c, topic, 1, 2, 3); took > 5*time.Second {
					t.Errorf("in sync and asleep with node 3 after %v, want at most 5s", took)
				}
				if p, _ := c.Node(3).Partition(topic.ID, 0); p.Status().HighWatermark != 1 {
					t.Errorf("status on node 3 = %+v, want the record that it missed", p.Status())
				}
				if now := c.Node(1).Leaders().ElectionsWon() + c.Node(2).Leaders().ElectionsWon(); now != elections {
					t.Errorf("the return of node 3 caused %d elections", now-elections)
				}
			})
		})
	}
}

func TestSleepingLeadersTransferLeadershipUnderCondition(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c, topic := startSleeping(t, 6, nil)
		defer c.StopAll()
		c.Node(3).Parts().Draining.Store(true)
		took := nodetest.Eventually(t, "node 3 leads nothing", func() bool {
			for i := range int32(len(topic.Partitions)) {
				if leader := c.Node(1).Leadership(topic, i).Leader; leader != 1 && leader != 2 {
					return false
				}
			}
			return true
		})
		if took > 3*time.Second {
			t.Errorf("leadership moved after %v, want at most 3s", took)
		}
	})
}

// A leader can take a follower for down that sleeps, and so does not speak up by itself.
func TestSleepingLeaderFindsFollowerThatIsNotDown(t *testing.T) {
	t.Parallel()
	for name, mistake := range map[string]func(*testing.T, *nodetest.Cluster, *metadata.Topic, *partition.Replica){
		"node is back before the leader learns that it was down": func(_ *testing.T, c *nodetest.Cluster, topic *metadata.Topic, p *partition.Replica) {
			set, _ := c.Node(1).Parts().LocalReplicas.Find(topic.ID, 0)
			var calls atomic.Int32
			p.ApplyConfig(func() *partition.Settings {
				if calls.Add(1) == 2 { // on the loop goroutine
					<-time.After(3 * node.TickInterval) // virtual time
				}
				return set.Settings()
			})
			synctest.Wait()
			c.Node(1).Parts().Members.Scheduler.NodeDown(3)
		},
		"produce is rejected": func(t *testing.T, c *nodetest.Cluster, topic *metadata.Topic, p *partition.Replica) {
			p.ReportNodeDown(3)
			synctest.Wait()
			if ack := nodetest.ProduceAt(t, c.Node(1), topic, 0, nodetest.ProducerID(t, c.Node(1)), 0); !errors.Is(ack.Err, partition.ErrNotEnoughReplicas) {
				t.Fatalf("produce = %+v, want ErrNotEnoughReplicas", ack)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := nodetest.StartCluster(t, 3)
				defer c.StopAll()
				topic := c.CreateOn("idle", map[string]string{"min.insync.replicas": "3"}, 1, 2, 3)
				awaitSleep(c, topic, 1, 2, 3)
				p, _ := c.Node(1).Partition(topic.ID, 0)
				mistake(t, c, topic, p)
				if nodetest.Advance(2 * time.Second); len(p.Status().InSync) != 3 || awakeReplicas(c) != 0 {
					t.Errorf("status = %+v with %d replicas awake, want three in sync and asleep", p.Status(), awakeReplicas(c))
				}
			})
		})
	}
}

// Maintenance wakes a partition only if it has an entry to write, and reaches the followers too.
func TestSleepingPartitionExpiresDataAndIsDeleted(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		c.RestartWith(3, func(v *settings.Values) { v.ProducerExpiration = 10 * time.Second })
		topic := c.CreateOn("idle", map[string]string{"retention.ms": "20000", "segment.ms": "10000"}, 1, 2, 3)
		if ack := nodetest.ProduceAt(t, c.Node(c.Leader(topic, 0)), topic, 0, nodetest.ProducerID(t, c.Node(1)), 0); ack.Err != nil {
			t.Fatal(ack.Err)
		}
		awaitSleep(c, topic, 1, 2, 3)
		nodetest.Eventually(t, "all replicas sleep without the record and its producer", func() bool {
			return awakeReplicas(c) == 0 && !slices.ContainsFunc(c.Nodes(), func(n *nodetest.Node) bool {
				p, _ := n.Partition(topic.ID, 0)
				return p.Status().Producers > 0 || n.StoredLog(1).Segments().FirstOffset() != 1
			})
		})
		if err := c.Node(1).DeleteTopic(t.Context(), topic); err != nil {
			t.Fatal(err)
		}
		nodetest.Eventually(t, "the replicas are gone", func() bool {
			return !slices.ContainsFunc(c.Nodes(), func(n *nodetest.Node) bool {
				awake, asleep := n.Parts().Members.Scheduler.Counts()
				return awake+asleep > 0 || n.Parts().Dir.State.HasReplica(1)
			})
		})
	})
}
