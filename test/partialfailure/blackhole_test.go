//go:build integration

package partialfailure

import (
	"testing"
	"time"
)

// A leader whose heartbeats arrive but whose appends do not gives up leadership, although it has
// the longest log. It gets leadership back after the fault.
func TestLeaderWhoseLargePacketsAreLostIsReplaced(t *testing.T) {
	const leader = 1
	c := startCluster(t, "leader.imbalance.check.interval.seconds=1")
	payments := c.CreateTopic("payments", 1, leader)
	p := c.NewProducer(payments, 0)
	p.RecordBytes = 4 * packetBytesMax
	p.Produce(3)

	c.LoseLargePackets(leader, others(leader)...)
	stop := p.Run(20 * time.Millisecond)
	c.AwaitLeader(payments, 0, others(leader)...)
	before := c.Epochs(payments)

	// The new leader commits throughout three rounds of the balancer. The wait must not grow
	// with the machine's load, since the old leader accepts leadership again after 15 s.
	p.AwaitProgress(5)
	p.AwaitProgressFor(3 * time.Second)
	if elections := c.Epochs(payments) - before; elections != 0 {
		t.Errorf("%d more elections, want none", elections)
	}
	c.AwaitMetric(leader, 1, resignationsMetric, `cause="link"`)
	c.AwaitLog(leader, "entries not delivered")
	c.AwaitLog(leader, "data connection to peer is stalled")

	c.Links.Heal(leader)
	c.AwaitLeader(payments, 0, leader)
	p.AwaitProgress(5)
	stop()
	p.Verify()
}
