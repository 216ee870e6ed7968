package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
	"github.com/oncemq/oncemq/test/chaos/internal/clients"
	"github.com/oncemq/oncemq/test/internal/harness"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

const (
	// responseTimeout limits the wait for a response. produceTimeout is the timeout in the raw
	// producers' requests.
	responseTimeout, produceTimeout = 3 * time.Second, 2 * time.Second
	// retryBackoff is the wait before retrying when a node is down or is not the leader.
	retryBackoff = 10 * time.Millisecond
	// maxPause limits the time between faults.
	maxPause = 1500 * time.Millisecond
	// quietPeriod is the time without writes before the nodes are stopped and compared.
	quietPeriod = 2 * time.Second
	// clockFormat formats the start of a fault, for comparison with the nodes' logs.
	clockFormat = "15:04:05.000"
)

// Producer names in the history. The raw producers are numbered from 0.
const (
	clientName, probeName = 1000, 3000
	stormName             = 1 << 30 // above the names of producers that start over
)

// chaosTest is one run. The controller goroutine (run and its callees) owns all fields unless
// noted. Producers, probes and consumers have their own goroutines.
type chaosTest struct {
	*chaos.Run
	cfg           config
	nodes         chaos.Cluster
	brokers       *brokerproc.Cluster // the same nodes; nil with --kafka
	links         chaos.Links         // nil with one node
	security      *security           // nil without --secure
	routes        *routes
	faults        *schedule
	rng           *rand.Rand
	producers     []producer
	pool          *rawproducer.Pool
	clients       []*clients.Producer
	consumer      *harness.Consumer
	probes        []*probe      // one for each partition, except that of stuckTopic
	compacted     *compacted    // nil with --kafka
	keyed         []*keyedTopic // empty without --keys
	spread        *spreadTopic  // nil without --spread-keys
	runs          runWatch      // valid after the load
	outages       *outages
	shutdownTimes []time.Duration // from SIGTERM to exit
	phases        phases
	elections     elections
	stormNames    int32 // used so far

	badDisk atomic.Bool // the latest fault is one of storageKinds; read by any goroutine

	mu         sync.Mutex
	rejections rejections
}

func newChaosTest(r *chaos.Run, cfg config) *chaosTest {
	c := &chaosTest{
		Run:        r,
		cfg:        cfg,
		faults:     newSchedule(r.Rand(0), cfg.faults),
		rng:        r.Rand(1),
		outages:    newOutages(),
		elections:  make(elections),
		rejections: make(rejections),
	}
	c.pool = newPool(c)
	c.RetryBackoff = retryBackoff
	if cfg.kafka {
		c.Tolerate()
		c.Timeout = kafkaTimeout
	}
	return c
}

func run(ctx context.Context, r *chaos.Run, cfg config) error {
	c := newChaosTest(r, cfg)
	if err := c.prepare(ctx); err != nil {
		return err
	}
	if cfg.kafka {
		return c.UnderLoad(ctx, c.newLoad(), c.measureKafka, c.verify)
	}
	return c.UnderLoad(ctx, c.newLoad(), c.runFaults, c.verify)
}

// topicNames returns the names of the topics under test.
func (c *chaosTest) topicNames() []string {
	var all []string
	for _, p := range c.Partitions {
		if !slices.Contains(all, p.Topic.Name) {
			all = append(all, p.Topic.Name)
		}
	}
	return all
}

// dial returns the dialer of a node.
func (c *chaosTest) dial(node int) harness.Dialer { return c.dialAs(node, appUser, responseTimeout) }

// newLoad returns all producers and consumers.
func (c *chaosTest) newLoad() *chaos.Load {
	load := new(chaos.Load)
	load.Add(c.routes.run)
	if c.security != nil {
		load.Add(c.rotate)
		for node := range c.nodes.Nodes() {
			load.Add(func(ctx context.Context) { c.runOutsider(ctx, node) })
		}
	}

	c.consumer = harness.NewConsumer(c.Harness, harness.CodeNotLeader)
	c.consumer.StorageFault = c.badDisk.Load
	for i := range c.Partitions {
		load.Add(func(ctx context.Context) { c.consumer.Run(ctx, c.dialLeader(i), i) })
	}

	for _, p := range c.probes {
		load.AddSender(p.run)
	}
	for _, p := range c.producers {
		load.AddSender(func(ctx context.Context, stop <-chan struct{}) {
			p.Run(ctx, stop, func() int { return c.routes.leader(p.partition) })
		})
	}
	for _, p := range c.clients {
		load.AddSender(func(ctx context.Context, stop <-chan struct{}) { c.runClient(ctx, stop, p) })
	}

	if c.compacted != nil {
		load.AddSender(c.compacted.run)
	}
	if c.cfg.keys {
		load.Add(func(ctx context.Context) { c.runs.run(ctx, c.Dir) })
	}
	for i, k := range c.keyed {
		load.AddSender(func(ctx context.Context, stop <-chan struct{}) { k.run(ctx, stop, c.Seed+uint64(i)+1) })
	}
	if c.spread != nil {
		load.AddSender(c.spread.run)
	}
	return load
}

// notRecovered turns the error of a wait for the cluster into a violation, so that the logs are
// still checked.
func (c *chaosTest) notRecovered(ctx context.Context, err error) error {
	if ctx.Err() != nil || errors.Is(err, harness.ErrViolated) {
		return err
	}
	c.Violate("%v", err)
	return harness.ErrViolated
}

// runFaults injects faults for --duration, and until each kind has occurred.
func (c *chaosTest) runFaults(ctx context.Context) error {
	start := time.Now()
	if err := c.settle(ctx, start); err != nil {
		return err
	}
	c.phases.begin(c.written())
	for round := 1; time.Since(start) < c.cfg.duration || len(c.faults.Missing()) > 0 && round <= 3*len(c.cfg.faults); round++ {
		if err := c.Wait(ctx, chaos.UpTo(c.rng, maxPause)); err != nil {
			return err
		}
		if len(c.cfg.faults) == 0 {
			continue
		}
		if err := c.runFault(ctx, round); err != nil {
			return err
		}
	}
	if missing := c.faults.Missing(); len(missing) > 0 {
		c.Fail("inconclusive: faults %v never took effect", missing)
	}
	return nil
}

// runFault injects one fault, waits for the cluster to recover, and measures each partition's
// outage.
func (c *chaosTest) runFault(ctx context.Context, round int) (err error) {
	f := c.faults.next(c.pickNode)
	leaders, epochs := c.routes.leaders(), c.routes.epochs()
	c.badDisk.Store(slices.Contains(storageKinds, f.kind))
	start := time.Now()
	defer func() {
		if err != nil {
			fmt.Fprintf(c.Out, "%d %s %v: %v\n", round, start.Format(clockFormat), f, err)
		}
	}()
	c.phases.fault(f, c.written())
	injected, err := c.inject(ctx, &f)
	c.phases.over(c.written())
	if err != nil {
		return err
	}
	over := time.Now()
	if !injected {
		fmt.Fprintf(c.Out, "%d %s %v: no effect\n", round, start.Format(clockFormat), f)
		if slices.Contains(c.faults.Missing(), f.kind) { // the run would otherwise need another whole round
			c.repeat(f.kind)
		}
		return c.settle(ctx, over)
	}
	c.faults.Count(f.kind)
	if err := c.settle(ctx, over); err != nil {
		return err
	}
	for _, client := range c.clients {
		client.CheckProgress(over.Add(-c.Timeout))
	}
	worst, changes := c.measure(f, leaders, start, over), c.countElections(f, epochs)
	fmt.Fprintf(c.Out, "%d %s %v: recovered %v later, longest outage %s; %d leader changes, %d batches acknowledged, %d resent\n",
		round, start.Format(clockFormat), f, rounded(time.Since(over)), worst, changes, c.pool.Batches.Load(), c.pool.Resent.Load())
	return nil
}

// repeat schedules another fault of a kind that had no effect. A transfer needs a partition whose
// preferred replica does not lead, so a selected fault that moves leaders comes before it.
func (c *chaosTest) repeat(k kind) {
	c.faults.Repeat(k)
	if k != transfer {
		return
	}

	for _, before := range []kind{restart, kill} {
		if slices.Contains(c.cfg.faults, before) {
			c.faults.Repeat(before)
			return
		}
	}
}

// pickNode picks the target of a fault: the leader of a random partition, or the controller.
func (c *chaosTest) pickNode(rng *rand.Rand) int {
	partition, controller := rng.IntN(len(c.probes)), rng.IntN(controllerOneIn) == 0
	any := rng.IntN(c.nodes.Nodes())
	if node := c.controller(); controller && node != noNode {
		return node
	}
	if node := c.routes.leader(partition); node != noNode {
		return node
	}
	return any
}

// settle waits until all nodes are ready and agree on the leaders, all replicas are in sync, and
// all producers have confirmed their recent batches.
func (c *chaosTest) settle(ctx context.Context, since time.Time) error {
	c.pool.Generation.Add(1)
	if err := c.AwaitReady(ctx, c.nodes); err != nil {
		return c.notRecovered(ctx, err)
	}

	settled, err := c.Poll(ctx, c.Timeout, pollInterval, func() (bool, error) { return c.routes.settled(since), nil })
	if !settled {
		return c.notRecovered(ctx, cmp.Or(err, fmt.Errorf("cluster has not recovered %v after the fault: %s", c.Timeout, c.routes.why())))
	}

	if err := c.AwaitConfirmed(ctx, c.pool, c.cfg.producers); err != nil {
		return c.notRecovered(ctx, err)
	}
	return nil
}
