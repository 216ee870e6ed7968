//go:build integration

package node_test

import (
	"errors"
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/cluster/producerlimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// handoverCluster is three nodes with small disks that can fail, and one partition under test.
type handoverCluster struct {
	*nodetest.Cluster
	disks     [3]nodetest.DiskFiller
	faults    [3]errfs.Faults
	topic     *metadata.Topic
	producers batch.ProducerID
}

// runHandoverTest calls test once the only partition of a topic has a record and sleeps.
func runHandoverTest(t *testing.T, topic string, test func(*testing.T, *handoverCluster)) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := &handoverCluster{Cluster: nodetest.NewCluster(t, 3)}
		c.Configure = func(cfg *node.Config) {
			cfg.Settings = smallDiskConfig().Settings
			cfg.Settings.OffsetsPartitions = 1
			cfg.Settings.TransactionsPartitions = 1
			cfg.Settings.LeaderBalanceInterval = 10 * time.Second
		}
		for _, id := range c.IDs() {
			c.disks[id-1].Mem = smallDisk()
			c.SetDisk(id, errfs.Wrap(c.disks[id-1].Mem, &c.faults[id-1]))
		}
		c.StartAll()
		defer c.StopAll()

		var err error
		switch topic {
		case metadata.TransactionsTopic:
			c.topic = nodetest.EnableTransactions(t, c.Node(1))
		case metadata.OffsetsTopic:
			c.topic, err = c.Node(1).InternalTopic(t.Context(), metadata.OffsetsTopic)
		default:
			c.topic = c.Create(1, nodetest.NewTopic(topic, 1, 3))
		}
		if err != nil || !c.acceptsProducer(c.Leader(c.topic, 0)) {
			t.Fatalf("failed to write to %s: %v", topic, err)
		}

		nodetest.Advance(5 * time.Second)
		test(t, c)
	})
}

func (c *handoverCluster) fillBelowMark(id int32) { c.disks[id-1].Fill(c.T, 200<<10) }

func (c *handoverCluster) fillBelowFloor(id int32) { c.disks[id-1].Fill(c.T, 56<<10) }

func (c *handoverCluster) reachProducerLimit(id int32) {
	own := producerlimit.TopicCounter{Counter: c.Node(id).Parts().Producers, Topic: c.topic.Name}
	own.CountProducers(c.Node(id).Config.Settings.ProducersPerNode)
}

// failReads makes the partition's reads fail with an error that does not mean corruption.
func (c *handoverCluster) failReads(id int32) {
	fault := hungReads(c.topic)
	fault.Hang, fault.Errno = false, syscall.ESTALE
	c.faults[id-1].Set(fault)
}

func (c *handoverCluster) acceptsProducer(id int32) bool {
	c.producers++
	return nodetest.ProduceAt(c.T, c.Node(id), c.topic, 0, c.producers, 0).Err == nil
}

func (c *handoverCluster) acceptsFetch(id int32) bool {
	p, _ := c.Node(id).Partition(c.topic.ID, 0)
	_, err := p.Read(nil, 0, 1<<20, true)
	return err == nil
}

// The coordinators ask these two questions, and reject requests without calling the partition.
func (c *handoverCluster) acceptsTransaction(id int32) bool { return !c.Node(id).DiskFull() }

func (c *handoverCluster) acceptsCommit(id int32) bool { return c.Node(id).OffsetsHeadroom() > 0 }

// retryFor sends work to the current leader once a second. It returns how often the leader changed,
// and whether the last attempt succeeded.
func (c *handoverCluster) retryFor(d time.Duration, accepts func(*handoverCluster, int32) bool) (changes int, accepted bool) {
	leader := c.Leader(c.topic, 0)
	for range d / time.Second {
		nodetest.Advance(time.Second)
		if next := c.Leader(c.topic, 0); next != leader {
			leader = next
			changes++
		}
		accepted = accepts(c, leader)
	}
	return changes, accepted
}

// localRejections lists the states of a node in which its leaders reject work. Package partition
// tests those that concern idempotency keys.
var localRejections = []struct {
	name, topic string
	cause       func(c *handoverCluster, node int32)
	accepts     func(c *handoverCluster, node int32) bool
	// sharedChanges is the number of leader changes if all nodes are in that state. It is 0 unless
	// a replica must lead to find out.
	sharedChanges int
}{
	{"batches below the mark", "payments", (*handoverCluster).fillBelowMark, (*handoverCluster).acceptsProducer, 0},
	{"transactions below the mark", metadata.TransactionsTopic, (*handoverCluster).fillBelowMark, (*handoverCluster).acceptsTransaction, 0},
	{"transactions below the floor", metadata.TransactionsTopic, (*handoverCluster).fillBelowFloor, (*handoverCluster).acceptsCommit, 0},
	{"offsets below the floor", metadata.OffsetsTopic, (*handoverCluster).fillBelowFloor, (*handoverCluster).acceptsCommit, 0},
	{"producer limit", "payments", (*handoverCluster).reachProducerLimit, (*handoverCluster).acceptsProducer, 0},
	{"failing fetches", "payments", (*handoverCluster).failReads, (*handoverCluster).acceptsFetch, 2},
	{"failing coordinator load", metadata.OffsetsTopic, (*handoverCluster).failReads, (*handoverCluster).acceptsFetch, 2},
}

func TestHandoverFollowsEveryLocalRejection(t *testing.T) {
	for _, row := range localRejections {
		t.Run(row.name, func(t *testing.T) {
			runHandoverTest(t, row.topic, func(t *testing.T, c *handoverCluster) {
				row.cause(c, c.Leader(c.topic, 0))
				if changes, accepted := c.retryFor(5*time.Second, row.accepts); changes != 1 || !accepted {
					t.Fatalf("%d leader changes, accepted = %v; want one change to a leader that accepts", changes, accepted)
				}

				// The balancer tries to return the leadership meanwhile.
				if changes, accepted := c.retryFor(30*time.Second, row.accepts); changes != 0 || !accepted {
					t.Errorf("%d further leader changes, accepted = %v; want the new leader to stay", changes, accepted)
				}
			})
		})
	}
}

func TestHandoverStopsWhenAllNodesReject(t *testing.T) {
	for _, row := range localRejections {
		t.Run(row.name, func(t *testing.T) {
			runHandoverTest(t, row.topic, func(t *testing.T, c *handoverCluster) {
				for _, id := range c.IDs() {
					row.cause(c, id)
				}
				if changes, accepted := c.retryFor(90*time.Second, row.accepts); changes > row.sharedChanges || accepted {
					t.Errorf("%d leader changes, accepted = %v; want at most %d and a rejection", changes, accepted, row.sharedChanges)
				}
			})
		})
	}
}

// A node below the low-water mark can still commit offsets and end transactions. So it takes over
// from one below the floor, although that leader sleeps and its earlier offers were declined.
func TestHandoverFromBelowTheFloorToBelowTheMark(t *testing.T) {
	for _, topic := range []string{metadata.OffsetsTopic, metadata.TransactionsTopic} {
		t.Run(topic, func(t *testing.T) {
			runHandoverTest(t, topic, func(t *testing.T, c *handoverCluster) {
				for _, id := range c.IDs() {
					c.fillBelowMark(id)
				}
				nodetest.Advance(20 * time.Second)

				c.fillBelowFloor(c.Leader(c.topic, 0))
				if changes, accepted := c.retryFor(3*time.Second, (*handoverCluster).acceptsCommit); changes != 1 || !accepted {
					t.Errorf("%d leader changes, accepted = %v; want one change to a leader that accepts", changes, accepted)
				}
			})
		})
	}
}

func TestHandoverIsNotNeededForAWrongClock(t *testing.T) {
	runHandoverTest(t, "payments", func(t *testing.T, c *handoverCluster) {
		leader := c.Leader(c.topic, 0)
		c.Clock(leader).Ahead.Store(int64(-3 * time.Hour))

		for ahead, want := range map[time.Duration]error{0: nil, 2 * time.Hour: partition.ErrTimestamp} {
			c.producers++
			d := make(nodetest.Acks, 1)
			s := nodetest.Submission(t, c.producers, 0, d)
			s.Header.MaxTimestamp = time.Now().Add(ahead).UnixMilli()
			nodetest.Submit(t, c.Node(leader), c.topic, s)
			if err := nodetest.Await(t, d).Err; !errors.Is(err, want) {
				t.Errorf("timestamp %v ahead of the other clocks: error = %v, want %v", ahead, err, want)
			}
		}
	})
}

// Every node is a controller to its clients, so there is no leadership to hand over.
func TestHandoverIsNotNeededToCreateTopics(t *testing.T) {
	runHandoverTest(t, "payments", func(t *testing.T, c *handoverCluster) {
		c.fillBelowMark(1)
		nodetest.Advance(15 * time.Second)
		for _, replication := range []int16{1, 3} {
			c.topic = c.Create(1, nodetest.NewTopic(fmt.Sprint("orders", replication), 3, replication))
			if _, accepted := c.retryFor(5*time.Second, (*handoverCluster).acceptsProducer); !accepted {
				t.Errorf("%s accepts no batch", c.topic.Name)
			}
		}

		c.fillBelowMark(2)
		nodetest.Advance(15 * time.Second)
		if _, err := c.Node(1).CreateTopic(t.Context(), nodetest.NewTopic("refunds", 1, 3), false); !errors.Is(err, partition.ErrDiskFull) {
			t.Errorf("CreateTopic with two of three disks full = %v, want ErrDiskFull", err)
		}
	})
}
