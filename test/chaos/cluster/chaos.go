package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/harness"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
	"github.com/oncemq/oncemq/test/internal/runner"
)

const (
	// answerWithin bounds the wait for one answer, answerAsked is what the producers of our own ask the broker for.
	responseTimeout, produceTimeout = 3 * time.Second, 2 * time.Second
	// retryEvery is the pause before a node that is down, or does not lead, is asked again.
	retryBackoff = 10 * time.Millisecond
	// patience bounds a start, the time until all replicas are in sync again, and the time until all producers have sent
	// their last batches again.
	defaultSettleTimeout = 60 * time.Second
	// pauseMax bounds the pause after a fault.
	maxPause = 1500 * time.Millisecond
	// quiet is how long no new batch comes before the nodes are stopped and compared.
	quietPeriod = 2 * time.Second
)

// Names of the producers in the history: those of our own from 0 on.
const (
	franzName, kcatName, probeName, externalName = 1000, 2000, 3000, 4000
	franzClients                                 = 2
)

// campaign is one run. The controller (run and what it calls) owns all fields without a note; producers, probes and
// consumers are goroutines of their own.
type chaosTest struct {
	*harness.Harness
	cfg           config
	nodes         system
	links         links // nil when there are none
	routes        *routes
	faults        *schedule
	rng           *rand.Rand
	kcat          string // path, or ""
	producers     []producer
	pool          *rawproducer.Pool
	franz         []*franz
	externals     []*externalClient
	probes        []*probe
	outages       *outages
	injected      map[kind]int
	shutdownTimes []time.Duration // how long each end after SIGTERM took
	phases        phases

	settleTimeout time.Duration // as the constant, or longer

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
			return fmt.Errorf("directory %s exists", cfg.data)
		}
	}
	dir, err := os.MkdirTemp("", "oncemq-cluster-")
	if err != nil {
		return fmt.Errorf("make a working directory: %w", err)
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

// prepare builds and starts the nodes and creates the topics: one with the broker's min.insync.replicas, one with 2.
func (c *chaosTest) prepare(ctx context.Context, dir string) (err error) {
	fmt.Fprintf(c.Out, "cluster campaign: seed %d, %d nodes, 2 topics of %d partitions, %d producers, faults %v for %v, data in %s\n",
		c.cfg.seed, c.cfg.nodes, c.cfg.partitions, c.cfg.producers, c.cfg.faults, c.cfg.duration, c.Data)
	if err := c.prepareClients(ctx, dir); err != nil {
		return err
	}
	if c.cfg.kafka {
		err = c.startKafka(ctx, dir)
	} else {
		err = c.startNodes(ctx, dir)
	}
	if err != nil {
		return err
	}
	within, cancel := context.WithTimeout(ctx, c.settleTimeout)
	defer cancel()
	took, err := c.nodes.AwaitReady(within)
	if err != nil {
		return err
	}
	fmt.Fprintf(c.Out, "the cluster was founded and ready after %v, at %v\n", rounded(took), c.nodes.Addrs())
	return c.createTopics(within)
}

// prepareClients finds or builds the clients that are programs of their own.
func (c *chaosTest) prepareClients(ctx context.Context, dir string) (err error) {
	if slices.Contains(c.cfg.clients, "kcat") {
		if c.kcat, err = exec.LookPath("kcat"); err != nil {
			return fmt.Errorf("%w: install it, or leave it out with --clients", err)
		}
	}
	for i, title := range []string{"sarama", "java"} {
		if !slices.Contains(c.cfg.clients, title) {
			continue
		}
		f := &externalClient{c: c, title: title, name: int32(externalName + i)}
		if f.command, err = programs[title](ctx, dir); err != nil {
			return fmt.Errorf("%w; --clients can leave it out", err)
		}
		c.externals = append(c.externals, f)
	}
	return nil
}

// startNodes builds and starts the nodes.
func (c *chaosTest) startNodes(ctx context.Context, dir string) (err error) {
	if c.Binary, err = runner.Binary(ctx, c.cfg.binary, dir); err != nil {
		return err
	}
	cluster, err := brokerproc.StartCluster(brokerproc.ClusterConfig{
		Binary: c.Binary, Dir: c.Data, Nodes: c.cfg.nodes, Links: c.cfg.nodes > 1,
		Set: []string{"log.segment.bytes=1048576", "log.segment.entries=2000", "log.retention.ms=-1"},
	})
	if err != nil {
		return err
	}
	if c.nodes = (oncemq{cluster}); cluster.Links != nil {
		c.links = cluster.Links
	}
	return nil
}

func (c *chaosTest) createTopics(ctx context.Context) error {
	for i, settings := range []map[string]string{nil, {"min.insync.replicas": fmt.Sprint(min(2, c.cfg.nodes))}} {
		if c.cfg.nodes == 1 {
			settings = nil
		}
		if c.cfg.kafka { // its own default is 1, with which it may lose what it has acknowledged
			settings = map[string]string{"min.insync.replicas": fmt.Sprint(min(2, c.cfg.nodes))}
		}
		conn, closeConn, err := harness.DialTo(ctx, c.nodes.Addr(i%c.cfg.nodes), c.settleTimeout)
		if err != nil {
			return err
		}
		topic, err := conn.CreateReplicatedTopic(fmt.Sprintf("cluster-%d", i), int32(c.cfg.partitions), int16(min(3, c.cfg.nodes)), settings)
		closeConn()
		if err != nil {
			return err
		}
		c.AddTopic(topic, c.cfg.partitions)
	}
	c.routes = newRoutes(c)
	for i, p := range c.Partitions {
		p.Parse = parseValue
		c.probes = append(c.probes, newProbe(c, i))
	}
	for i := range c.cfg.producers {
		c.producers = append(c.producers, newProducer(c, int32(i)))
	}
	return nil
}

// topicNames are those of all partitions.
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
	return harness.DialTo(ctx, c.nodes.Addr(node), responseTimeout)
}

// sleep waits, or until ctx ends.
func (c *chaosTest) sleep(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}

// load runs all that write and read, and lets the faults happen under them.
func (c *chaosTest) load(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := make(chan struct{}) // closed when no new batches are wanted
	var senders, others sync.WaitGroup
	others.Go(func() { c.routes.run(ctx) })
	reader := harness.NewConsumer(c.Harness, harness.CodeNotLeader)
	for i := range c.Partitions {
		others.Go(func() { c.consume(ctx, reader, i) })
		senders.Go(func() { c.probes[i].run(ctx, stop) })
	}
	for _, p := range c.producers {
		senders.Go(func() { p.Run(ctx, stop, func() int { return c.routes.leader(p.partition) }) })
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

// consume reads one partition along, from its leader.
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

// drain waits until each producer has got an answer to all that it sent.
func (c *chaosTest) drain(ctx context.Context, senders *sync.WaitGroup) error {
	done := make(chan struct{})
	go func() {
		senders.Wait()
		close(done)
	}()
	if _, err := await(ctx, c, done, c.settleTimeout); err != nil {
		if errors.Is(err, errTimeout) && !c.cfg.kafka { // as a violation, so that the logs are judged all the same
			c.Violate("wait for the last answers: %v", err)
			return harness.ErrViolated
		}
		return fmt.Errorf("wait for the last answers: %w", err)
	}
	return nil
}

// allFaults lets faults happen for as long as was asked for, and until each kind has happened.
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
		return fmt.Errorf("nothing was proved for %s: it did not happen", missing)
	}
	return nil
}

// missing is a kind that was chosen and has not happened, or "".
func (c *chaosTest) missing() kind {
	for _, k := range c.cfg.faults {
		if c.injected[k] == 0 {
			return k
		}
	}
	return ""
}

// oneFault lets one fault happen, waits until it is over for everybody, and measures how long each partition was away.
func (c *chaosTest) runFault(ctx context.Context, round int) error {
	f := c.faults.next(c.pickNode)
	leaders := c.routes.leaders()
	start := time.Now()
	c.phases.fault(f, c.written())
	injected, err := c.inject(ctx, &f)
	c.phases.over(c.written())
	if err != nil {
		return err
	}
	over := time.Now()
	if !injected {
		return nil
	}
	c.injected[f.kind]++
	if err := c.settle(ctx, over); err != nil {
		return err
	}
	for _, client := range c.externals {
		client.checkProgress(over)
	}
	worst := c.measure(f, leaders, start, over)
	fmt.Fprintf(c.Out, "%d %s %v: settled %v later, longest away %s; %d batches acknowledged, %d sent again\n",
		round, start.Format("15:04:05.000"), f, rounded(time.Since(over)), worst, c.pool.Batches.Load(), c.pool.Resent.Load())
	return nil
}

// drawNode draws the node for a fault: one that leads a partition, or the controller.
func (c *chaosTest) pickNode(rng *rand.Rand) int {
	partition, controller := rng.IntN(len(c.Partitions)), rng.IntN(controllerOneIn) == 0
	any := rng.IntN(c.nodes.Nodes())
	if node := c.controller(); controller && node != noNode {
		return node
	}
	if node := c.routes.leader(partition); node != noNode {
		return node
	}
	return any
}

// settle waits until all nodes are ready and agree, all replicas are in sync, and all producers have had their last batches
// confirmed.
func (c *chaosTest) settle(ctx context.Context, since time.Time) error {
	generation := c.pool.Generation.Add(1)
	within, cancel := context.WithTimeout(ctx, c.settleTimeout)
	defer cancel()
	if _, err := c.nodes.AwaitReady(within); err != nil {
		return err
	}
	for !c.routes.settled(since) {
		if within.Err() != nil {
			c.Violate("%v after a fault was over the cluster is not whole: %s", c.settleTimeout, c.routes.why())
			return harness.ErrViolated
		}
		if err := c.wait(ctx, pollInterval); err != nil {
			return err
		}
	}
	for waiting := c.cfg.producers; waiting > 0; {
		reached, err := await(ctx, c, c.pool.CaughtUp, c.settleTimeout)
		if err != nil {
			return fmt.Errorf("wait for %d producers whose last batches are to be confirmed: %w", waiting, err)
		}
		if reached == generation {
			waiting--
		}
	}
	return nil
}

// hold lets time pass.
func (c *chaosTest) wait(ctx context.Context, d time.Duration) error {
	if _, err := await(ctx, c, (chan struct{})(nil), d); !errors.Is(err, errTimeout) {
		return err
	}
	return nil
}

var errTimeout = errors.New("it did not happen in time")

// await waits for a value. It fails when that takes too long and when the campaign cannot go on: after a violation, and
// when the user interrupts.
func await[T any](ctx context.Context, c *chaosTest, values <-chan T, within time.Duration) (T, error) {
	timer := time.NewTimer(within)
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
