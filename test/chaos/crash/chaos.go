package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/harness"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
	"github.com/oncemq/oncemq/test/internal/runner"
)

const (
	// catchUpTimeout limits the wait for all producers to confirm their recent batches.
	catchUpTimeout = 60 * time.Second
	// maxLoad limits the time under load before a kill, unless --duration is set. firstLoad is
	// added before the first kill, so that producers expire.
	maxLoad, firstLoad = 500 * time.Millisecond, 2 * producerExpiry
)

// chaosTest is one run. The controller goroutine (run and its callees) owns all fields unless
// noted. The producers and the consumer have their own goroutines.
type chaosTest struct {
	*harness.Harness
	cfg          config
	rng          *rand.Rand
	disk         *disk // nil without --disk
	producers    []*rawproducer.Producer
	pool         *rawproducer.Pool
	floods       []*flood
	churns       []*churn
	startupTimes []time.Duration // of each start that was not killed during startup
	killed       int             // kills so far
	early        int             // kills during startup

	// These channels signal kill points, without blocking: the acknowledgment of a new batch or of
	// its concurrent duplicate, and the response to DeleteRecords or DeleteTopics.
	acked, duplicateAcked, trimmed, deleted chan struct{}

	stats stats
}

// stats holds the counters that the producer pool does not have.
type stats struct {
	oneShots, trims, topics, outOfSpace atomic.Int64
}

func run(ctx context.Context, cfg config, out io.Writer) (err error) {
	if cfg.data != "" {
		if _, err := os.Lstat(cfg.data); err == nil {
			return fmt.Errorf("data directory %s already exists", cfg.data)
		}
	}
	dir, err := os.MkdirTemp("", "oncemq-crash-")
	if err != nil {
		return fmt.Errorf("create working directory: %w", err)
	}
	c := newChaosTest(cfg, out)
	if cfg.disk > 0 {
		c.disk = newDisk(c)
		c.Data = c.disk.data()
	}
	if c.Data == "" {
		c.Data = filepath.Join(dir, "data")
	}
	defer func() {
		keepIn := ""
		if c.disk != nil { // the file system disappears with this process
			keepIn = dir
		}
		if err = c.Finish(err, keepIn); err == nil {
			err = os.RemoveAll(dir)
		}
	}()
	if err := c.prepare(ctx, dir); err != nil {
		return err
	}
	return c.Run(ctx, c.load, c.verify)
}

func newChaosTest(cfg config, out io.Writer) *chaosTest {
	c := &chaosTest{
		Harness:        harness.New(out, responseTimeout, retryBackoff),
		cfg:            cfg,
		rng:            rand.New(rand.NewPCG(cfg.seed, 0)),
		acked:          make(chan struct{}),
		duplicateAcked: make(chan struct{}),
		trimmed:        make(chan struct{}),
		deleted:        make(chan struct{}),
	}
	c.Data = cfg.data
	c.pool = newPool(c)
	return c
}

// prepare builds and starts the broker and creates the topics.
func (c *chaosTest) prepare(ctx context.Context, dir string) (err error) {
	fmt.Fprintf(c.Out, "crash test: seed %d, %d kills, %d producers, %d topics of %d partitions, %d churn topics, data in %s\n",
		c.cfg.seed, c.cfg.kills, c.cfg.producers, c.cfg.topics, c.cfg.partitions, c.cfg.churn, c.Data)
	if c.Binary, err = runner.Binary(ctx, c.cfg.binary, dir); err != nil {
		return err
	}
	if err := c.start(); err != nil {
		return err
	}
	if err := c.awaitReady(ctx); err != nil {
		return err
	}
	admin, closeConn, err := c.Dial(ctx)
	if err != nil {
		return err
	}
	defer closeConn()
	for i := range c.cfg.topics {
		if err := c.CreateTopic(admin, fmt.Sprintf("crash-%d", i), c.cfg.partitions); err != nil {
			return err
		}
	}
	for i := range c.cfg.producers {
		c.producers = append(c.producers, newProducer(c, int32(i)))
	}
	if err := c.CreateTopic(admin, "flood", 1); err != nil {
		return err
	}
	c.floods = append(c.floods, newFlood(c, int32(c.cfg.producers)))
	for i := range c.cfg.churn {
		c.churns = append(c.churns, newChurn(c, i))
	}
	return nil
}

// start starts the broker. The generation is incremented between the exit of the old process and
// the start of the new one, so a connection that is opened and used within generation n leads to
// the process of generation n.
func (c *chaosTest) start() error {
	c.pool.Generation.Add(1)
	return c.Start(c.settings())
}

// producerExpiry is the minimum time for which a partition keeps producer state. Expiry pauses
// while the broker is down, and the age of recovered state is only trusted a minute after a start.
// Idle producers therefore expire before the first kill, and later only if kills are far apart.
const producerExpiry = time.Second

// settings returns the settings for one start: small segments of a random size, so that there are
// many snapshots to recover from, no retention, and fast producer expiry.
func (c *chaosTest) settings() []string {
	smallest := 128 << 10
	if c.disk != nil {
		smallest = 64 << 10
	}
	return []string{
		fmt.Sprintf("log.segment.bytes=%d", smallest<<c.rng.IntN(4)),
		fmt.Sprintf("log.segment.entries=%d", 100+c.rng.IntN(2000)),
		"log.retention.ms=-1",
		fmt.Sprintf("producer.id.expiration.ms=%d", producerExpiry.Milliseconds()),
		"producer.id.expiration.check.interval.ms=50",
	}
}

func (c *chaosTest) awaitReady(ctx context.Context) error {
	took, err := c.AwaitReady(ctx)
	if err == nil {
		c.startupTimes = append(c.startupTimes, took)
	}
	return err
}

// load runs the producers and the consumer while the broker is killed repeatedly.
func (c *chaosTest) load(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := make(chan struct{}) // closed to stop new batches
	var senders, readers sync.WaitGroup
	for _, p := range c.producers {
		senders.Go(func() { p.Run(ctx, stop, func() int { return 0 }) })
	}
	for _, f := range c.floods {
		senders.Go(func() { c.reconnect(ctx, stop, f.connection) })
	}
	for _, t := range c.churns {
		senders.Go(func() { c.reconnect(ctx, stop, t.connection) })
	}
	trim := newTrimmer(c)
	senders.Go(func() { c.reconnect(ctx, stop, trim.connection) })
	if c.disk != nil {
		senders.Go(func() { c.disk.fillRepeatedly(ctx, stop) })
	}
	reader := harness.NewConsumer(c.Harness, harness.CodeNotLeader, harness.CodeStorage)
	readers.Go(func() { reader.Run(ctx) })
	err := c.killAll(ctx)
	close(stop)
	if err == nil {
		err = c.drain(ctx, &senders)
	}
	cancel()
	senders.Wait()
	readers.Wait()
	reader.Report()
	return err
}

// reconnect calls work with a new connection until work returns nil or ctx is done.
func (c *chaosTest) reconnect(ctx context.Context, stop <-chan struct{}, work func(context.Context, *rawclient.Client, <-chan struct{}) error) {
	c.Reconnect(ctx, func(ctx context.Context, conn *rawclient.Client) error { return work(ctx, conn, stop) })
}

// pause waits for a random time below limit. It returns false if stop is closed or ctx is done
// first.
func pause(ctx context.Context, stop <-chan struct{}, rng *rand.Rand, limit time.Duration) bool {
	select {
	case <-time.After(time.Duration(rng.Int64N(int64(limit)))):
		return true
	case <-stop:
	case <-ctx.Done():
	}
	return false
}

// drain waits until every batch that was sent has a response.
func (c *chaosTest) drain(ctx context.Context, senders *sync.WaitGroup) error {
	done := make(chan struct{})
	go func() {
		senders.Wait()
		close(done)
	}()
	if _, err := await(ctx, c, done, catchUpTimeout); err != nil {
		return fmt.Errorf("wait for the last responses: %w", err)
	}
	return nil
}

// killPoint is the point at which the broker is killed.
type killPoint string

const (
	anyTime  killPoint = "under load"
	afterAck killPoint = "right after an ack" // acknowledged data must survive
	// of a retry sent while the original was in flight
	afterRetry killPoint = "right after a duplicate's ack"
	afterTrim  killPoint = "right after records were deleted"
	// its files are removed in the background
	afterDelete      killPoint = "right after a topic was deleted"
	duringShutdown   killPoint = "during graceful shutdown"
	duringStartup    killPoint = "during startup"       // including recovery
	killPointTimeout           = 100 * time.Millisecond // limit on the wait for a kill point
	// limit on the time between SIGTERM and SIGKILL
	maxShutdownDelay = 20 * time.Millisecond
)

// nextKillPoint picks the next kill point. The first kill is always under load, so that later
// starts have something to recover.
func (c *chaosTest) nextKillPoint() killPoint {
	moments := []killPoint{anyTime, anyTime, afterAck, afterRetry, afterTrim, afterDelete, duringShutdown, duringStartup, duringStartup}
	if c.killed == 0 {
		return anyTime
	}
	return moments[c.rng.IntN(len(moments))]
}

// killAll kills and restarts the broker --kills times.
func (c *chaosTest) killAll(ctx context.Context) error {
	start := time.Now()
	for c.killed < c.cfg.kills {
		when := c.nextKillPoint()
		pause := time.Duration(c.rng.Int64N(int64(maxLoad)))
		if c.killed == 0 {
			pause += firstLoad
		}
		switch {
		case when == duringStartup:
			pause = time.Duration(c.rng.Int64N(int64(c.readyTimes().median)))
			c.early++
		case c.cfg.duration > 0:
			left := c.cfg.duration - time.Since(start)
			pause = max(pause, time.Duration(2*c.rng.Float64()*float64(left)/float64(c.cfg.kills-c.killed)))
		}
		if when != duringStartup {
			if err := c.awaitCaughtUp(ctx); err != nil {
				return err
			}
		}
		if err := c.awaitKillPoint(ctx, when, pause); err != nil {
			return err
		}
		if err := c.kill(when); err != nil {
			return err
		}
		c.killed++
		c.progress(when, pause)
		if err := c.start(); err != nil {
			return err
		}
	}
	return c.awaitCaughtUp(ctx)
}

// awaitKillPoint lets the load run for pause and then waits for the kill point.
func (c *chaosTest) awaitKillPoint(ctx context.Context, when killPoint, pause time.Duration) error {
	_, err := await(ctx, c, (chan struct{})(nil), pause)
	if !errors.Is(err, errTimeout) {
		return err
	}
	events := map[killPoint]chan struct{}{
		afterAck: c.acked, afterRetry: c.duplicateAcked, afterTrim: c.trimmed, afterDelete: c.deleted,
	}
	if event := events[when]; event != nil {
		_, err = await(ctx, c, event, killPointTimeout)
	}
	if errors.Is(err, errTimeout) {
		return nil
	}
	return err
}

// kill sends SIGKILL, preceded by SIGTERM for duringShutdown.
func (c *chaosTest) kill(when killPoint) error {
	if when == duringShutdown {
		if err := c.Broker.Signal(syscall.SIGTERM); err != nil {
			return err
		}
		select {
		case <-time.After(time.Duration(c.rng.Int64N(int64(maxShutdownDelay)))):
		case <-c.Broker.Done():
		}
	}
	return c.Broker.Kill()
}

// awaitCaughtUp waits until the broker is ready and has confirmed every producer's recent batches.
func (c *chaosTest) awaitCaughtUp(ctx context.Context) error {
	if err := c.awaitReady(ctx); err != nil {
		return err
	}
	for waiting := c.cfg.producers; waiting > 0; {
		generation, err := await(ctx, c, c.pool.CaughtUp, catchUpTimeout)
		if err != nil {
			return fmt.Errorf("wait for %d producers to confirm their recent batches: %w", waiting, err)
		}
		if generation == c.pool.Generation.Load() {
			waiting--
		}
	}
	return nil
}

var errTimeout = errors.New("timed out")

// await waits for a value. It fails on timeout, a violation, an unexpected broker exit or
// cancellation.
func await[T any](ctx context.Context, c *chaosTest, values <-chan T, timeout time.Duration) (T, error) {
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	var none T
	select {
	case v := <-values:
		return v, nil
	case <-timer.C:
		return none, errTimeout
	case <-c.Violated():
		return none, harness.ErrViolated
	case <-c.Broker.Done():
		return none, fmt.Errorf("broker exited unexpectedly:\n%s", c.Broker.Output())
	case <-ctx.Done():
		return none, ctx.Err()
	}
}
