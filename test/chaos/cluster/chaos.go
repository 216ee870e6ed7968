package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/harness"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

const (
	// responseTimeout limits the wait for a response. produceTimeout is the timeout in the raw
	// producers' requests.
	responseTimeout, produceTimeout = 3 * time.Second, 2 * time.Second
	// retryBackoff is the wait before retrying when a node is down or is not the leader.
	retryBackoff = 10 * time.Millisecond
	// defaultSettleTimeout limits the waits for startup, for full ISRs, and for all producers to
	// confirm their recent batches.
	defaultSettleTimeout = 60 * time.Second
	// maxPause limits the time between faults.
	maxPause = 1500 * time.Millisecond
	// quietPeriod is the time without writes before the nodes are stopped and compared.
	quietPeriod = 2 * time.Second
	// clockFormat formats the start of a fault, for comparison with the nodes' logs.
	clockFormat = "15:04:05.000"
)

// Producer names in the history. The raw producers are numbered from 0.
const (
	franzName, kcatName, probeName, externalName = 1000, 2000, 3000, 4000
	stormName                                    = 1 << 30 // above the names of producers that start over
	franzClients                                 = 2
)

// chaosTest is one run. The controller goroutine (run and its callees) owns all fields unless
// noted. Producers, probes and consumers have their own goroutines.
type chaosTest struct {
	*harness.Harness
	cfg           config
	nodes         system
	links         links     // nil with one node
	security      *security // nil without --secure
	routes        *routes
	faults        *schedule
	rng           *rand.Rand
	kcat          string // path, or ""
	producers     []producer
	pool          *rawproducer.Pool
	franz         []*franz
	externals     []*externalClient
	probes        []*probe      // one for each partition, except that of stuckTopic
	compacted     *compacted    // nil with --kafka
	keyed         []*keyedTopic // empty without --keys
	spread        *spreadTopic  // nil without --spread-keys
	runs          runWatch      // valid after the load
	outages       *outages
	injected      map[kind]int
	shutdownTimes []time.Duration // from SIGTERM to exit
	phases        phases
	elections     elections
	failures      error // see fail
	stormNames    int32 // used so far

	badDisk atomic.Bool // the latest fault is one of storageKinds; read by any goroutine

	settleTimeout time.Duration // longer with --kafka

	mu         sync.Mutex
	rejections rejections
}

func newChaosTest(cfg config, out io.Writer) *chaosTest {
	c := &chaosTest{
		Harness:       harness.New(out, responseTimeout, retryBackoff),
		cfg:           cfg,
		settleTimeout: defaultSettleTimeout,
		faults:        newSchedule(cfg.seed, cfg.faults),
		rng:           rand.New(rand.NewPCG(cfg.seed, 1)),
		outages:       newOutages(),
		injected:      make(map[kind]int),
		elections:     make(elections),
		rejections:    make(rejections),
	}
	c.pool = newPool(c)
	if cfg.kafka {
		c.Tolerate()
		c.settleTimeout = kafkaSettleTimeout
	}
	return c
}

func run(ctx context.Context, cfg config, out io.Writer) (err error) {
	if cfg.data != "" {
		if _, err := os.Lstat(cfg.data); err == nil {
			return fmt.Errorf("directory %s already exists", cfg.data)
		}
	}
	dir, err := os.MkdirTemp("", "oncemq-cluster-")
	if err != nil {
		return fmt.Errorf("create working directory: %w", err)
	}
	c := newChaosTest(cfg, out)
	if c.Data = cfg.data; c.Data == "" {
		c.Data = filepath.Join(dir, "data")
	}
	defer func() {
		if c.nodes != nil {
			err = errors.Join(err, c.nodes.Close())
		}
		if err = c.Finish(err, ""); err == nil {
			err = os.RemoveAll(dir)
		}
	}()
	if err := c.prepare(ctx, dir); err != nil {
		return err
	}
	if cfg.kafka {
		return c.runKafka(ctx)
	}
	return c.Run(ctx, c.load, c.verify)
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

// dial opens a connection to a node.
func (c *chaosTest) dial(ctx context.Context, node int) (conn *rawclient.Client, closeConn func(), err error) {
	return c.dialAs(ctx, node, appUser, responseTimeout)
}

// sleep waits for d, or until ctx is done.
func (c *chaosTest) sleep(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}

// load runs all producers and consumers while faults are injected.
func (c *chaosTest) load(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := make(chan struct{}) // closed to stop new batches
	var senders, others sync.WaitGroup
	others.Go(func() { c.routes.run(ctx) })
	if c.security != nil {
		others.Go(func() { c.rotate(ctx) })
		for node := range c.nodes.Nodes() {
			others.Go(func() { c.runOutsider(ctx, node) })
		}
	}
	reader := harness.NewConsumer(c.Harness, harness.CodeNotLeader)
	reader.StorageFault = c.badDisk.Load
	for i := range c.Partitions {
		others.Go(func() { c.consume(ctx, reader, i) })
	}
	for _, p := range c.probes {
		senders.Go(func() { p.run(ctx, stop) })
	}
	for _, p := range c.producers {
		senders.Go(func() { p.Run(ctx, stop, func() int { return c.routes.leader(p.partition) }) })
	}
	if c.compacted != nil {
		senders.Go(func() { c.compacted.run(ctx, stop) })
	}
	if c.cfg.keys {
		others.Go(func() { c.runs.run(ctx, c) })
	}
	for i, k := range c.keyed {
		senders.Go(func() { k.run(ctx, stop, c.cfg.seed+uint64(i)+1) })
	}
	if c.spread != nil {
		senders.Go(func() { c.spread.run(ctx, stop) })
	}
	for _, f := range c.externals {
		senders.Go(func() { f.run(ctx, stop) })
	}
	for i := range franzClients {
		f, err := newFranz(c, int32(franzName+i))
		if err != nil {
			cancel()
			return err
		}
		c.franz = append(c.franz, f)
		senders.Go(func() { f.run(ctx, stop) })
	}
	if c.kcat != "" {
		senders.Go(func() { c.runKcat(ctx, stop) })
	}
	err := c.runFaults(ctx)
	close(stop)
	if err == nil {
		err = c.drain(ctx, &senders)
	}
	cancel()
	senders.Wait()
	others.Wait()
	reader.Report()
	return err
}

// consume tails one partition from its leader.
func (c *chaosTest) consume(ctx context.Context, reader *harness.Consumer, partition int) {
	for ctx.Err() == nil {
		conn, closeConn, err := c.dialLeader(ctx, partition)
		if err == nil {
			reader.FollowOne(conn, partition)
			closeConn()
		}
		c.Backoff(ctx)
	}
}

// drain waits until every batch that was sent has a response.
func (c *chaosTest) drain(ctx context.Context, senders *sync.WaitGroup) error {
	done := make(chan struct{})
	go func() {
		senders.Wait()
		close(done)
	}()
	if _, err := await(ctx, c, done, c.settleTimeout); err != nil {
		return c.notRecovered(ctx, fmt.Errorf("wait for the last responses: %w", err))
	}
	return nil
}

// notRecovered turns the error of a wait for the cluster into a violation, so that the logs are
// still checked.
func (c *chaosTest) notRecovered(ctx context.Context, err error) error {
	if c.cfg.kafka || ctx.Err() != nil || errors.Is(err, harness.ErrViolated) {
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
	for round := 1; time.Since(start) < c.cfg.duration || c.missing() != "" && round <= 3*len(c.cfg.faults); round++ {
		pause := time.Duration(c.rng.Int64N(int64(maxPause)))
		if err := c.wait(ctx, pause); err != nil {
			return err
		}
		if len(c.cfg.faults) == 0 {
			continue
		}
		if err := c.runFault(ctx, round); err != nil {
			return err
		}
	}
	if missing := c.missing(); missing != "" {
		c.fail("inconclusive: fault %s never took effect", missing)
	}
	return nil
}

// missing returns a selected kind of fault that has not occurred yet, or "".
func (c *chaosTest) missing() kind {
	for _, k := range c.cfg.faults {
		if c.injected[k] == 0 {
			return k
		}
	}
	return ""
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
		if c.injected[f.kind] == 0 { // the run would otherwise need another whole round
			c.repeat(f.kind)
		}
		return c.settle(ctx, over)
	}
	c.injected[f.kind]++
	if err := c.settle(ctx, over); err != nil {
		return err
	}
	for _, client := range c.externals {
		client.checkProgress(over)
	}
	worst, changes := c.measure(f, leaders, start, over), c.countElections(f, epochs)
	fmt.Fprintf(c.Out, "%d %s %v: recovered %v later, longest outage %s; %d leader changes, %d batches acknowledged, %d resent\n",
		round, start.Format(clockFormat), f, rounded(time.Since(over)), worst, changes, c.pool.Batches.Load(), c.pool.Resent.Load())
	return nil
}

// repeat schedules another fault of a kind that had no effect. A transfer needs a partition whose
// preferred replica does not lead, so a selected fault that moves leaders comes before it.
func (c *chaosTest) repeat(k kind) {
	c.faults.repeat(k)
	if k != transfer {
		return
	}

	for _, before := range []kind{restart, kill} {
		if slices.Contains(c.cfg.faults, before) {
			c.faults.repeat(before)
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
	generation := c.pool.Generation.Add(1)
	waitCtx, cancel := context.WithTimeout(ctx, c.settleTimeout)
	defer cancel()
	if _, err := c.nodes.AwaitReady(waitCtx); err != nil {
		return c.notRecovered(ctx, err)
	}
	for !c.routes.settled(since) {
		if waitCtx.Err() != nil {
			c.Violate("cluster has not recovered %v after the fault: %s", c.settleTimeout, c.routes.why())
			return harness.ErrViolated
		}
		if err := c.wait(ctx, pollInterval); err != nil {
			return err
		}
	}
	for waiting := c.cfg.producers; waiting > 0; {
		reached, err := await(ctx, c, c.pool.CaughtUp, c.settleTimeout)
		if err != nil {
			return c.notRecovered(ctx, fmt.Errorf("wait for %d producers to confirm their recent batches: %w", waiting, err))
		}
		if reached == generation {
			waiting--
		}
	}
	return nil
}

// wait sleeps for d. It fails early on a violation or cancellation.
func (c *chaosTest) wait(ctx context.Context, d time.Duration) error {
	if _, err := await(ctx, c, (chan struct{})(nil), d); !errors.Is(err, errTimeout) {
		return err
	}
	return nil
}

var errTimeout = errors.New("timed out")

// await waits for a value. It fails on timeout, a violation or cancellation.
func await[T any](ctx context.Context, c *chaosTest, values <-chan T, waitCtx time.Duration) (T, error) {
	timer := time.NewTimer(waitCtx)
	defer timer.Stop()
	var none T
	select {
	case v := <-values:
		return v, nil
	case <-timer.C:
		return none, errTimeout
	case <-c.Violated():
		return none, harness.ErrViolated
	case <-ctx.Done():
		return none, ctx.Err()
	}
}
