package main

import (
	"context"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

const (
	// effectTimeout limits the wait for evidence that a fault has taken effect.
	effectTimeout = 10 * time.Second
	// livenessTimeout is how long a partial failure is prolonged for a partition that stores
	// nothing. It only tells a slow failover from none, so it is generous.
	livenessTimeout = 30 * time.Second
)

// packetLimits are the sizes in bytes above which large-packets loses packets: the payload of an
// Ethernet frame in a tunnel, and that of a jumbo frame.
var packetLimits = []int{1400, 8900}

// hold keeps a partial failure in place. It waits until evidence returns true, then for the fault's
// duration, and then until every partition has stored a record despite the fault. It reports
// whether the fault took effect.
func (c *chaosTest) hold(ctx context.Context, f fault, evidence func() (bool, error)) (injected bool, err error) {
	if injected, err = c.Poll(ctx, effectTimeout, pollInterval, evidence); !injected {
		return false, err
	}
	if err := c.Wait(ctx, f.duration); err != nil {
		return true, err
	}
	since := time.Now()
	var waiting []*probe
	live, err := c.Poll(ctx, livenessTimeout, pollInterval, func() (bool, error) {
		waiting = slices.DeleteFunc(slices.Clone(c.probes), func(p *probe) bool { return p.storedSince(since) })
		return len(waiting) == 0, nil
	})
	if !live && err == nil {
		c.Fail("%v: %v stored nothing for %v although a majority was healthy", f, waiting[0].at, livenessTimeout)
	}
	return true, err
}

// loseLargePackets loses the large packets that a node sends, or those that it receives.
func (c *chaosTest) loseLargePackets(ctx context.Context, f fault) (injected bool, err error) {
	stalls := func() (sum int64) {
		for other := range c.nodes.Nodes() {
			sum += c.links.Traffic(f.node, other).Stalls + c.links.Traffic(other, f.node).Stalls
		}
		return sum
	}
	before := stalls()
	c.setOneWay(f, brokerproc.Condition{PacketBytesMax: f.packetBytesMax})
	defer c.links.Heal(f.node)
	return c.hold(ctx, f, func() (bool, error) { return stalls() > before, nil })
}
