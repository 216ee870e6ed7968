package node

import (
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// awake returns the number of replicas that are awake on the running nodes.
func (c *testCluster) awake() (count int) {
	synctest.Wait()
	for _, n := range c.nodes {
		if n != nil {
			awake, _ := n.members.Scheduler.Counts()
			count += awake
		}
	}
	return count
}

// startSleeping starts three nodes with a topic, and waits until its partitions sleep.
func startSleeping(t *testing.T, partitions int32, configure func(*Config)) (*testCluster, *metadata.Topic) {
	t.Helper()
	c := startClusterWith(t, 3, configure)
	topic := c.create(0, newTopic("idle", partitions, 3))
	c.awaitSleep(topic, 1, 2, 3)
	return c, topic
}

// awaitSleep waits until all replicas sleep, and the first node sees each partition with a leader
// among isr and that ISR.
func (c *testCluster) awaitSleep(topic *metadata.Topic, isr ...int32) time.Duration {
	c.t.Helper()
	return eventually(c.t, "all partitions asleep", func() bool { return c.awake() == 0 && c.ledBy(topic, isr) })
}

func (c *testCluster) ledBy(topic *metadata.Topic, isr []int32) bool {
	for i := range int32(len(topic.Partitions)) {
		if l := c.nodes[0].Leadership(topic, i); !slices.Contains(isr, l.Leader) || !slices.Equal(l.InSync, isr) {
			return false
		}
	}
	return true
}

func (c *testCluster) electionsWon() (count int64) {
	for _, n := range c.nodes {
		if n != nil {
			count += n.leaders.ElectionsWon()
		}
	}
	return count
}

// The topic is large enough to be created in bulk. Sleep needs no cluster version 2.
func TestIdlePartitionsSleepUntilWritten(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, topic := startSleeping(t, 120, atVersion1)
		defer c.stopAll()
		elections := c.electionsWon()
		for range 200 { // past the heartbeats, and past replica.lag.time.max.ms
			time.Sleep(time.Second)
			if awake := c.awake(); awake > 30 || !c.ledBy(topic, []int32{1, 2, 3}) {
				t.Fatalf("%d of 360 replicas are awake, or a partition is not in sync", awake)
			}
		}
		if now := c.electionsWon(); now != elections {
			t.Errorf("%d elections in an idle cluster", now-elections)
		}

		c.awaitSleep(topic, 1, 2, 3)
		leader := c.nodes[c.leader(topic, 0)]
		p, _ := leader.Partition(topic.ID, 0)
		if err := p.ReadIndex(t.Context()); err != nil || c.awake() != 0 {
			t.Errorf("ReadIndex() = %v with %d replicas awake, want nil and none", err, c.awake())
		}
		if ack := produceAt(t, leader, topic, 0, producerID(t, leader), 0); ack.Err != nil || c.awake() != 3 {
			t.Errorf("produce: %v with %d replicas awake, want nil and 3", ack.Err, c.awake())
		}
		if took := c.awaitSleep(topic, 1, 2, 3); took > 3*time.Second {
			t.Errorf("asleep again after %v, want about 2s", took)
		}
	})
}

// More replicas than may start at once. Only those whose first offer crosses another message wait
// for the next heartbeat.
func TestNewPartitionsSleepOnceElected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		topic := c.create(0, newTopic("new", 300, 3))
		if awake := c.awake(); awake > 600 {
			t.Errorf("%d of 900 replicas are awake after the creation", awake)
		}
		c.awaitSleep(topic, 1, 2, 3)
		for i, p := range topic.Partitions {
			if leader := c.nodes[0].Leadership(topic, int32(i)).Leader; leader != p.Replicas[0] {
				t.Errorf("partition %d has leader %d, want %d", i, leader, p.Replicas[0])
			}
		}
	})
}

func TestSleepingPartitionsFailOverAndSleepWithoutNode(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(*testCluster) (end func()){
		"killed": func(c *testCluster) func() {
			c.kill(2)
			return func() {
				if err := c.start(2); err != nil {
					c.t.Fatal(err)
				}
			}
		},
		"frozen": func(c *testCluster) func() {
			thaw, n := c.net.Freeze(c.founders[2]), c.set(2, nil)
			return func() {
				c.set(2, n)
				thaw()
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, topic := startSleeping(t, 12, func(cfg *Config) { cfg.Settings.LeaderBalance = false })
				defer c.stopAll()
				end := fault(c)
				if took := c.awaitSleep(topic, 1, 2); took > 5*time.Second {
					t.Errorf("led and asleep without node 3 after %v, want at most 5s", took)
				}
				if ack := produceAt(t, c.nodes[c.leader(topic, 0)], topic, 0, producerID(t, c.nodes[0]), 0); ack.Err != nil {
					t.Error(ack.Err)
				}
				c.awaitSleep(topic, 1, 2)

				elections := c.nodes[0].leaders.ElectionsWon() + c.nodes[1].leaders.ElectionsWon()
				end()
				if took := c.awaitSleep(topic, 1, 2, 3); took > 5*time.Second {
					t.Errorf("in sync and asleep with node 3 after %v, want at most 5s", took)
				}
				if p, _ := c.nodes[2].Partition(topic.ID, 0); p.Status().HighWatermark != 1 {
					t.Errorf("status on node 3 = %+v, want the record that it missed", p.Status())
				}
				if now := c.nodes[0].leaders.ElectionsWon() + c.nodes[1].leaders.ElectionsWon(); now != elections {
					t.Errorf("the return of node 3 caused %d elections", now-elections)
				}
			})
		})
	}
}

func TestSleepingLeadersTransferLeadershipUnderCondition(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, topic := startSleeping(t, 6, nil)
		defer c.stopAll()
		c.nodes[2].draining.Store(true)
		took := eventually(t, "node 3 leads nothing", func() bool {
			for i := range int32(len(topic.Partitions)) {
				if leader := c.nodes[0].Leadership(topic, i).Leader; leader != 1 && leader != 2 {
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
	for name, mistake := range map[string]func(*testing.T, *testCluster, *metadata.Topic, *partition.Replica){
		"node is back before the leader learns that it was down": func(_ *testing.T, c *testCluster, topic *metadata.Topic, p *partition.Replica) {
			set, _ := c.nodes[0].placer.Find(topic.ID, 0)
			var calls atomic.Int32
			p.ApplyConfig(func() *partition.Settings {
				if calls.Add(1) == 2 { // on the loop goroutine
					<-time.After(3 * tickInterval) // virtual time
				}
				return set.Settings()
			})
			synctest.Wait()
			c.nodes[0].members.Scheduler.NodeDown(3)
		},
		"produce is rejected": func(t *testing.T, c *testCluster, topic *metadata.Topic, p *partition.Replica) {
			p.ReportNodeDown(3)
			synctest.Wait()
			if ack := produceAt(t, c.nodes[0], topic, 0, producerID(t, c.nodes[0]), 0); !errors.Is(ack.Err, partition.ErrNotEnoughReplicas) {
				t.Fatalf("produce = %+v, want ErrNotEnoughReplicas", ack)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startCluster(t, 3)
				defer c.stopAll()
				topic := c.createOn("idle", map[string]string{"min.insync.replicas": "3"}, 0, 1, 2)
				c.awaitSleep(topic, 1, 2, 3)
				p, _ := c.nodes[0].Partition(topic.ID, 0)
				mistake(t, c, topic, p)
				if advance(2 * time.Second); len(p.Status().InSync) != 3 || c.awake() != 0 {
					t.Errorf("status = %+v with %d replicas awake, want three in sync and asleep", p.Status(), c.awake())
				}
			})
		})
	}
}

// Maintenance wakes a partition only if it has an entry to write, and reaches the followers too.
func TestSleepingPartitionExpiresDataAndIsDeleted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		c.restartWith(3, func(v *settings.Values) { v.ProducerExpiration = 10 * time.Second })
		topic := c.createOn("idle", map[string]string{"retention.ms": "20000", "segment.ms": "10000"}, 0, 1, 2)
		if ack := produceAt(t, c.nodes[c.leader(topic, 0)], topic, 0, producerID(t, c.nodes[0]), 0); ack.Err != nil {
			t.Fatal(ack.Err)
		}
		c.awaitSleep(topic, 1, 2, 3)
		eventually(t, "all replicas sleep without the record and its producer", func() bool {
			return c.awake() == 0 && !slices.ContainsFunc(c.nodes, func(n *Node) bool {
				p, _ := n.Partition(topic.ID, 0)
				return p.Status().Producers > 0 || n.repair.logs.get(1).log.Segments().FirstOffset() != 1
			})
		})
		if err := c.nodes[0].DeleteTopic(t.Context(), topic); err != nil {
			t.Fatal(err)
		}
		eventually(t, "the replicas are gone", func() bool {
			return !slices.ContainsFunc(c.nodes, func(n *Node) bool {
				awake, asleep := n.members.Scheduler.Counts()
				return awake+asleep > 0 || n.dir.State.HasReplica(1)
			})
		})
	})
}
