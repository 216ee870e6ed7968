//go:build integration

package partialfailure

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/faultdisk"
)

const resignationsMetric = "oncemq_leader_resignations_total"

// newProducers returns a producer for each partition of a topic.
func (c *cluster) newProducers(t topic, timeout time.Duration) (producers []*producer) {
	c.t.Helper()
	for partition := range t.Dirs {
		p := c.NewProducer(t, partition)
		p.Timeout = timeout
		p.Produce(1) // connects to the leader
		producers = append(producers, p)
	}
	return producers
}

// runProducers runs producers until stop is called.
func runProducers(producers []*producer) (stop func()) {
	var stops []func()
	for _, p := range producers {
		stops = append(stops, p.Run(20*time.Millisecond))
	}
	return func() {
		var stopping sync.WaitGroup
		for _, stop := range stops {
			stopping.Go(stop)
		}
		stopping.Wait()
	}
}

// With 100 ms per fsync on every node, the writes of 240 partitions queue for 1.5 s. That is no
// reason to change leaders.
func TestSlowDisksOnAllNodesKeepLeaders(t *testing.T) {
	const partitions = 240
	c := startCluster(t)
	payments := c.CreateTopic("payments", partitions, noNode)
	producers := c.newProducers(payments, 20*time.Second)
	before := c.Epochs(payments)
	for node := range nodeCount {
		c.Inject(node, faultdisk.Rule{Ops: []faultdisk.Op{faultdisk.Sync}, Delay: 100 * time.Millisecond})
	}
	stop := runProducers(producers)
	c.Await("six records in each partition", func() error {
		for i, p := range producers {
			if p.Acked() < 6 {
				return fmt.Errorf("partition %d has %d", i, p.Acked())
			}
		}
		return nil
	})
	// A busy machine can cause a few elections by itself.
	if elections := c.Epochs(payments) - before; elections > partitions/20 {
		t.Errorf("%d elections, want almost none", elections)
	}
	stop()
	for _, p := range producers[:2*nodeCount] {
		p.Verify()
	}
}

// A node whose disk alone hangs or crawls loses its leaderships. The balancer returns them only
// when the disk works again.
func TestBadDiskLosesLeadershipUntilHealed(t *testing.T) {
	const bad = 1
	for name, rule := range map[string]faultdisk.Rule{
		"hung":     {Ops: []faultdisk.Op{faultdisk.Write}, Hang: true},
		"crawling": {Ops: []faultdisk.Op{faultdisk.Sync}, Delay: 2 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			c := startCluster(t, "leader.imbalance.check.interval.seconds=1")
			payments := c.CreateTopic("payments", 3, bad)
			producers := c.newProducers(payments, 2*time.Second)
			stop := runProducers(producers)
			fault := c.Inject(bad, rule)
			for partition := range producers {
				c.AwaitLeader(payments, partition, others(bad)...)
			}
			before := c.Epochs(payments)
			producers[0].AwaitProgressFor(4 * time.Second) // four rounds of the balancer
			if elections := c.Epochs(payments) - before; elections != 0 {
				t.Errorf("%d elections while the disk is bad, want none", elections)
			}
			fault.End()
			if n := c.Metric(bad, resignationsMetric, `cause="disk"`); n < 3 {
				t.Errorf("%v resignations, want one for each partition", n)
			}
			c.AwaitLog(bad, "disk stalled")
			for partition := range producers {
				c.AwaitLeader(payments, partition, bad)
			}
			stop()
			for _, p := range producers {
				p.Verify()
			}
		})
	}
}
