package main

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
	"github.com/oncemq/oncemq/test/internal/harness"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

const (
	// responseTimeout is the time after which a response counts as lost.
	responseTimeout = 15 * time.Second
	// backoff is the wait after a retriable error or a failed connection.
	backoff = 10 * time.Millisecond
	// partitions is the size of a topic, unless --partitions applies.
	partitions = 3
)

// fault is what differs between runs. Its methods are called in this order.
type fault interface {
	// setUp starts the broker, creates the topics and chooses the clients of the workload.
	setUp(ctx context.Context) error
	// inject causes the faults while the workload runs, and leaves a broker that is ready.
	inject(ctx context.Context) error
	// start starts the broker after it has exited.
	start() error
	// confirm makes the fault's own checks on the restarted broker.
	confirm(ctx context.Context) error
	// report prints what was injected, and fails the run if an effect is missing.
	report()
}

// faultKinds has the values of --fault.
var faultKinds = map[string]struct {
	flags   []string // besides commonFlags
	backoff time.Duration
	create  func(*chaosTest) fault
}{
	"kill": {
		flags:   []string{"kills", "duration", "producers", "topics", "partitions", "churn", "rate", "disk", "dir"},
		backoff: 2 * time.Millisecond,
		create:  func(c *chaosTest) fault { return newKillFault(c) },
	},
	"network": {
		flags:   []string{"clients", "records", "duration", "fault-rate"},
		backoff: backoff,
		create:  func(c *chaosTest) fault { return newNetworkFault(c) },
	},
	"full-disk": {
		flags:   []string{"rounds", "hold", "producers", "disk", "dir"},
		backoff: backoff,
		create:  func(c *chaosTest) fault { return newDiskFault(c) },
	},
}

// chaosTest is one run. The controller goroutine (run and its callees) owns all fields unless
// noted. The clients of the workload have their own goroutines.
type chaosTest struct {
	*chaos.Run
	cfg          config
	fault        fault
	node         *brokerproc.Cluster // of one node
	data         string              // on the small disk, or ""
	advertise    string              // a proxy's address, or ""
	disk         *disk               // nil without a small disk
	startupTimes []time.Duration     // of each start that was awaited with awaitReady

	// A fault chooses the clients whose checks hold under it. For example, a client library cannot tell
	// that its producer may have expired, and producers without a quota would at once refill a disk
	// that has been freed.
	load     chaos.Load
	pool     *rawproducer.Pool // nil without raw producers
	consumer *harness.Consumer
}

func newChaosTest(r *chaos.Run, cfg config) *chaosTest {
	kind := faultKinds[cfg.fault]
	r.RetryBackoff = kind.backoff
	c := &chaosTest{Run: r, cfg: cfg}
	c.fault = kind.create(c)
	return c
}

func run(ctx context.Context, r *chaos.Run, cfg config) (err error) {
	c := newChaosTest(r, cfg)
	if cfg.diskMiB > 0 || cfg.dir != "" {
		if err := c.useSmallDisk(); err != nil {
			return err
		}
	}
	if c.node, err = c.NewCluster(ctx, brokerproc.ClusterConfig{Nodes: 1}); err != nil {
		return err
	}
	if err := c.fault.setUp(ctx); err != nil {
		return err
	}

	var all []int
	for i := range c.Partitions {
		all = append(all, i)
	}
	c.load.Add(func(ctx context.Context) { c.consumer.Run(ctx, c.dial(), all...) })
	return c.UnderLoad(ctx, &c.load, c.fault.inject, c.verify)
}

// broker returns the latest process.
func (c *chaosTest) broker() *brokerproc.Broker { return c.node.Node(0) }

// dial returns a dialer that bypasses any proxy.
func (c *chaosTest) dial() harness.Dialer { return harness.To(c.node.Addr(0), responseTimeout) }

// startBroker starts the broker without time-based retention, because the raw producers' timestamps
// are 0.
func (c *chaosTest) startBroker(settings ...string) error {
	return c.node.StartWith(0, func(cfg *brokerproc.Config) {
		cfg.Data = cmp.Or(c.data, cfg.Data)
		cfg.Advertise = c.advertise
		cfg.Set = append(settings, "log.retention.ms=-1")
	})
}

// startReady starts the broker and waits until it is ready.
func (c *chaosTest) startReady(ctx context.Context) error {
	if err := c.fault.start(); err != nil {
		return err
	}
	return c.awaitReady(ctx)
}

func (c *chaosTest) awaitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()

	took, err := c.broker().AwaitReady(ctx)
	if err == nil {
		c.startupTimes = append(c.startupTimes, took)
	}
	return err
}

// startups returns the median and the longest startup time.
func (c *chaosTest) startups() (median, longest time.Duration) {
	sorted := slices.Sorted(slices.Values(c.startupTimes))
	return sorted[len(sorted)/2], sorted[len(sorted)-1]
}
