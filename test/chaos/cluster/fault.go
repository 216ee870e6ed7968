package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/faultdisk"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
)

// kind is a kind of fault, as named in --faults.
type kind string

const (
	kill     kind = "kill"
	killMost kind = "kill-most"
	killAll  kind = "kill-all"
	pause    kind = "pause"
	isolate  kind = "isolate"
	oneWay   kind = "one-way"
	restart  kind = "restart"
	slow     kind = "slow"
	transfer kind = "transfer"

	largePackets kind = "large-packets"
	retryStorm   kind = "retry-storm"

	slowDisk     kind = "slow-disk"
	slowDisks    kind = "slow-disks"
	hungDisk     kind = "hung-disk"
	fullFollower kind = "full-follower"
	slowStart    kind = "slow-start"
	failedSync   kind = "failed-fsync"
)

var (
	// basicKinds need two nodes, and the others three. diskKinds also need the faultbroker binary.
	basicKinds = []kind{kill, killMost, killAll, pause, isolate, oneWay, restart, slow, transfer}
	diskKinds  = []kind{slowDisk, slowDisks, hungDisk, fullFollower, slowStart, failedSync}
	kinds      = slices.Concat(basicKinds, []kind{largePackets, retryStorm}, diskKinds)
)

func (k kind) onDisk() bool { return slices.Contains(diskKinds, k) }

// scheduledNode reports whether the schedule picks a node for the fault.
func (k kind) scheduledNode() bool {
	return k != killAll && k != transfer && k != slowDisks && k != retryStorm
}

func names(of []kind) []string {
	var all []string
	for _, k := range of {
		all = append(all, string(k))
	}
	return all
}

const (
	// maxDowntime limits how long a killed node stays down. A node stays frozen, partitioned or
	// slow for minFaultTime to maxFaultTime.
	maxDowntime                = 4 * time.Second
	minFaultTime, maxFaultTime = time.Second, 8 * time.Second
	// One killed node in rekillOneIn is killed again within maxRekillDelay of its restart.
	rekillOneIn, maxRekillDelay = 4, 300 * time.Millisecond
	// One fault in controllerOneIn targets the controller.
	controllerOneIn = 4
	// shutdownTimeout limits the wait for exit after SIGTERM.
	shutdownTimeout = 30 * time.Second
)

// fault is one scheduled fault.
type fault struct {
	kind     kind
	node     int // -1 if the fault has no single target
	duration time.Duration
	rekill   time.Duration        // kill: time from the restart to a second kill; 0: none
	reset    bool                 // isolate, one-way: reset the connections afterward
	inbound  bool                 // one-way, large-packets: drop traffic to the node instead of from it
	slowed   brokerproc.Condition // slow

	packetBytesMax int           // large-packets
	syncDelay      time.Duration // slow-disk, slow-disks
	target         diskTarget    // hung-disk, slow-start, failed-fsync
	freeBytes      int64         // full-follower: the space that is left

	// partition is the only partition affected, or -1 for all that the node leads.
	partition int
}

func (f fault) String() string {
	switch f.kind {
	case killAll:
		return "kill all nodes"
	case killMost:
		return fmt.Sprintf("kill all nodes but %d for %v", f.node+1, rounded(f.duration))
	case oneWay:
		if f.inbound {
			return fmt.Sprintf("drop traffic to node %d for %v", f.node+1, rounded(f.duration))
		}
		return fmt.Sprintf("drop traffic from node %d for %v", f.node+1, rounded(f.duration))
	case transfer:
		return "transfer leadership to the preferred leader"
	case slow:
		return fmt.Sprintf("slow link to node %d (delay %v, %d bytes/s) for %v", f.node+1, f.slowed.Delay, f.slowed.BytesPerSecond, rounded(f.duration))
	case restart:
		return fmt.Sprintf("restart node %d", f.node+1)
	case largePackets:
		direction := "from"
		if f.inbound {
			direction = "to"
		}
		return fmt.Sprintf("lose packets over %d bytes %s node %d for %v", f.packetBytesMax, direction, f.node+1, rounded(f.duration))
	case retryStorm:
		return fmt.Sprintf("retry storm while node %d is frozen for %v", f.node+1, rounded(f.duration))
	case slowDisk:
		return fmt.Sprintf("delay each fsync of node %d by %v for %v", f.node+1, rounded(f.syncDelay), rounded(f.duration))
	case slowDisks:
		return fmt.Sprintf("delay each fsync of all nodes by %v for %v", rounded(f.syncDelay), rounded(f.duration))
	case hungDisk:
		return fmt.Sprintf("hang %v of node %d for %v", f.target, f.node+1, rounded(f.duration))
	case fullFollower:
		return fmt.Sprintf("leave %d bytes free on node %d for %v", f.freeBytes, f.node+1, rounded(f.duration))
	case slowStart:
		return fmt.Sprintf("kill node %d, and at its start hang %v for %v", f.node+1, f.target, rounded(f.duration))
	case failedSync:
		return fmt.Sprintf("fail %v of node %d, and restart it after %v", f.target, f.node+1, rounded(f.duration))
	case kill:
		if f.rekill > 0 {
			return fmt.Sprintf("kill node %d for %v, and again %v after its start", f.node+1, rounded(f.duration), rounded(f.rekill))
		}
	}
	return fmt.Sprintf("%s node %d for %v", f.kind, f.node+1, rounded(f.duration))
}

// schedule generates faults, with their targets and durations.
type schedule struct {
	*chaos.Schedule[kind]
	rng *rand.Rand
}

func newSchedule(rng *rand.Rand, kinds []kind) *schedule {
	return &schedule{Schedule: chaos.NewSchedule(rng, kinds...), rng: rng}
}

// next returns the next fault. leader picks its target node.
func (s *schedule) next(leader func(*rand.Rand) int) fault {
	f := fault{kind: s.Next(), node: -1, partition: -1}
	if f.kind.scheduledNode() {
		f.node = leader(s.rng)
	}
	switch f.kind {
	case kill:
		f.duration = s.between(0, maxDowntime)
		if s.rng.IntN(rekillOneIn) == 0 {
			f.rekill = s.between(0, maxRekillDelay)
		}
	case killMost, killAll:
		f.duration = s.between(0, time.Second)
	case pause:
		f.duration = s.between(minFaultTime, maxFaultTime)
	case isolate, oneWay:
		f.duration = s.between(minFaultTime, maxFaultTime)
		f.reset, f.inbound = s.rng.IntN(2) == 0, s.rng.IntN(2) == 0
	case slow:
		f.duration = s.between(minFaultTime, maxFaultTime)
		if s.rng.IntN(2) == 0 {
			f.slowed.Delay = s.between(5*time.Millisecond, 100*time.Millisecond)
		} else {
			f.slowed.BytesPerSecond = 100_000 + s.rng.IntN(1_000_000)
		}
	case largePackets:
		f.duration = s.between(minFaultTime, maxFaultTime)
		f.packetBytesMax, f.inbound = chaos.Pick(s.rng, packetLimits...), s.rng.IntN(3) == 0
	case retryStorm:
		f.duration = s.between(minStormTime, maxStormTime)
	case slowDisk, slowDisks:
		f.duration = s.between(maxFaultTime/2, maxFaultTime)
		f.syncDelay = s.between(minSyncDelay, chaos.Pick(s.rng, maxSyncDelay/5, maxSyncDelay))
	case hungDisk:
		f.duration, f.target = s.between(minFaultTime, maxFaultTime), chaos.Pick(s.rng, hungTargets...)
	case fullFollower:
		f.duration = s.between(minFaultTime, maxFaultTime)
		f.freeBytes = chaos.Pick(s.rng, 0, s.rng.Int64N(lowWaterBytes))
	case slowStart:
		f.duration = s.between(minSlowStart, maxSlowStart)
	case failedSync:
		f.duration, f.target = s.between(0, time.Second), chaos.Pick(s.rng, failedSyncTargets...)
	}
	return f
}

func (s *schedule) between(least, most time.Duration) time.Duration {
	return least + chaos.UpTo(s.rng, most-least)
}

// inject causes a fault and then undoes it, leaving recovery to the cluster. It reports whether the
// fault took effect.
func (c *chaosTest) inject(ctx context.Context, f *fault) (injected bool, err error) {
	target, hold := chaos.Some(c.nodes, f.node), c.For(f.duration)
	switch f.kind {
	case kill:
		if err := chaos.Kill(target).Inject(ctx, hold); err != nil || f.rekill == 0 {
			return true, err
		}
		return true, errors.Join(c.Wait(ctx, f.rekill), chaos.Kill(target).Inject(ctx, c.For(0)))
	case killMost, killAll:
		return true, chaos.Kill(chaos.All(c.nodes, f.node)).Inject(ctx, hold)
	case pause:
		return true, chaos.Pause(target).Inject(ctx, hold)
	case isolate, oneWay, slow:
		err := c.disturb(*f).Inject(ctx, hold)
		if f.reset {
			c.links.Reset(f.node)
		}
		return true, err
	case restart:
		began := time.Now()
		return true, c.Terminate(target, shutdownTimeout).Inject(ctx, func(context.Context) error {
			c.shutdownTimes = append(c.shutdownTimes, time.Since(began))
			return nil
		})
	case transfer:
		return c.transferOne(ctx, f)
	case largePackets:
		return c.loseLargePackets(ctx, *f)
	case retryStorm:
		return c.retryStorm(ctx, f)
	case slowDisk, slowDisks:
		return c.slowDisks(ctx, *f)
	case hungDisk:
		return c.holdRule(ctx, *f, f.target.rule(faultdisk.Rule{Hang: true}), nil, f.node)
	case fullFollower:
		return c.fillDisk(ctx, *f)
	case slowStart:
		return c.startSlowly(ctx, f)
	case failedSync:
		return c.failSync(ctx, *f)
	}
	panic("unknown kind of fault: " + f.kind)
}

// disturb returns a fault of a node's links.
func (c *chaosTest) disturb(f fault) chaos.Fault {
	return chaos.Disturb(c.links, f.node, func(node int) {
		switch f.kind {
		case isolate:
			c.links.Isolate(node)
		case oneWay:
			c.setOneWay(f, brokerproc.Condition{Cut: true})
		case slow:
			c.links.Slow(node, f.slowed)
		}
	})
}

// setOneWay applies a condition to the traffic from a node, or to it.
func (c *chaosTest) setOneWay(f fault, condition brokerproc.Condition) {
	for other := range c.nodes.Nodes() {
		switch {
		case other == f.node:
		case f.inbound:
			c.links.Set(other, f.node, condition)
		default:
			c.links.Set(f.node, other, condition)
		}
	}
}

// codeElectionNotNeeded means that the preferred replica already leads.
const codeElectionNotNeeded = 84

// transferOne asks a random node for a preferred leader election. It does nothing if every
// partition is led by its preferred replica, or if that node knows no leader yet.
func (c *chaosTest) transferOne(ctx context.Context, f *fault) (injected bool, err error) {
	f.partition = c.routes.notPreferred()
	if f.partition == noNode {
		return false, nil
	}
	p := c.Partitions[f.partition]
	conn, closeConn, err := c.dial(c.rng.IntN(c.nodes.Nodes()))(ctx)
	if err != nil {
		return false, err
	}
	defer closeConn()
	err = conn.ElectPreferredLeader(p.Topic, p.Index)
	if code := (*rawclient.CodeError)(nil); errors.As(err, &code) {
		// After a fault, the clients can recover before the affected node has heard from its peers.
		if code.Code != codeElectionNotNeeded && code.Code != codeLeaderNotAvailable {
			c.Violate("%v", err)
		}
		return false, nil
	}
	if err != nil && c.cfg.kafka && ctx.Err() == nil { // no response in time
		c.Violate("%v", err)
		return false, nil
	}
	return err == nil, err
}
