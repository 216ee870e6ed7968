package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/oncemq/oncemq/test/internal/harness"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
	"github.com/oncemq/oncemq/test/internal/runner"
)

const (
	// fillTimeout limits the wait until the disk is full and every producer is rejected.
	// resumeTimeout limits the wait until every producer writes again after space is freed.
	fillTimeout   = 60 * time.Second
	resumeTimeout = 20 * time.Second
	// pollInterval is the time between checks of a condition in await.
	pollInterval    = 2 * time.Millisecond
	topicPartitions = 3
)

// settings are the broker's settings: small segments, so that deletion frees space quickly, and no
// time-based retention, because the raw producers' timestamps are 0.
var settings = []string{"log.segment.bytes=1048576", "log.retention.ms=-1", "log.retention.check.interval.ms=500"}

// chaosTest is one run. The controller goroutine (run and its callees) owns all fields unless
// noted. The producers and the consumer have their own goroutines.
type chaosTest struct {
	*harness.Harness
	cfg       config
	disk      disk
	pool      *rawproducer.Pool
	producers []*producer
	franz     *franz
	reader    *harness.Consumer
}

var errTimeout = errors.New("timed out")

func run(ctx context.Context, cfg config, out io.Writer) (err error) {
	work, err := os.MkdirTemp("", "oncemq-diskfull-")
	if err != nil {
		return fmt.Errorf("create working directory: %w", err)
	}
	c := newChaosTest(cfg, out)
	if c.Binary, err = runner.Binary(ctx, cfg.binary, work); err != nil {
		return err
	}
	if c.disk, err = openDisk(cfg, work); err != nil {
		return err
	}
	c.Data = filepath.Join(c.disk.dir, "data")
	defer func() { // the in-memory file system disappears with this process
		if err = c.Finish(err, work); err == nil {
			err = errors.Join(c.disk.close(), os.RemoveAll(work))
		}
	}()
	if err := c.prepare(ctx); err != nil {
		return err
	}
	return c.Run(ctx, c.load, c.verify)
}

func newChaosTest(cfg config, out io.Writer) *chaosTest {
	h := harness.New(out, responseTimeout, retryBackoff)
	return &chaosTest{Harness: h, cfg: cfg, pool: rawproducer.NewPool(h, producerConfig)}
}

// prepare starts the broker and creates the topic.
func (c *chaosTest) prepare(ctx context.Context) (err error) {
	_, total, err := c.disk.space()
	if err != nil {
		return err
	}
	fmt.Fprintf(c.Out, "full disk test: seed %d, %d rounds on %s, %d raw producers and franz-go\n", c.cfg.seed, c.cfg.rounds, mebibytes(total), c.cfg.producers)
	if err := c.startReady(ctx); err != nil {
		return err
	}
	admin, closeConn, err := c.Dial(ctx)
	if err != nil {
		return err
	}
	defer closeConn()
	if err := c.CreateTopic(admin, "full", topicPartitions); err != nil {
		return err
	}
	for i := range c.cfg.producers {
		c.producers = append(c.producers, newProducer(c, int32(i)))
	}
	// a full disk must not fail fetches
	c.reader = harness.NewConsumer(c.Harness, harness.CodeNotLeader)
	c.franz, err = newFranz(c, int32(c.cfg.producers))
	return err
}

// startReady starts the broker and waits until it is ready.
func (c *chaosTest) startReady(ctx context.Context) error {
	if err := c.Start(settings); err != nil {
		return err
	}
	_, err := c.AwaitReady(ctx)
	return err
}

// load runs the rounds while the producers and the consumer run.
func (c *chaosTest) load(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var all sync.WaitGroup
	for _, p := range c.producers {
		all.Go(func() { p.run(ctx) })
	}
	all.Go(func() { c.franz.run(ctx) })
	all.Go(func() { c.reader.Run(ctx) })
	var err error
	for i := range c.cfg.rounds {
		if err = c.round(ctx, i); err != nil {
			err = fmt.Errorf("round %d: %w", i+1, err)
			break
		}
	}
	cancel()
	all.Wait()
	c.reader.Report()
	return err
}

// await waits until cond returns true. It fails on timeout, a violation, an unexpected broker exit
// or cancellation.
func (c *chaosTest) await(ctx context.Context, timeout time.Duration, what string, cond func() bool) error {
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	for !cond() {
		select {
		case <-ticker.C:
		case <-timer.C:
			return fmt.Errorf("wait for %s: %w after %v:\n%s\n%s", what, errTimeout, timeout, c.state(), c.Broker.Output())
		case <-c.Violated():
			return harness.ErrViolated
		case <-c.Broker.Done():
			return fmt.Errorf("wait for %s: broker exited unexpectedly:\n%s", what, c.Broker.Output())
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// state describes the free space and each producer's progress.
func (c *chaosTest) state() string {
	free, total, err := c.disk.space()
	text := fmt.Sprintf("%s of %s free (%v)", mebibytes(free), mebibytes(total), err)
	for _, p := range c.producers {
		text += fmt.Sprintf("\nproducer %d to %v: %d stored (%v), %d consecutive rejections", p.name, p.partition, p.stored.Load(), &p.quota, p.consecutive.Load())
	}
	return text + fmt.Sprintf("\nfranz-go: %d stored (%v)", c.franz.stored.Load(), &c.franz.quota)
}

// quota limits the batches or records that a producer creates.
type quota struct {
	mu            sync.Mutex
	created, upTo int64
}

// allow sets the remaining quota to n.
func (q *quota) allow(n int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.upTo = q.created + n
}

// take consumes up to n of the quota and returns the amount taken.
func (q *quota) take(n int64) int64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	n = max(min(n, q.upTo-q.created), 0)
	q.created += n
	return n
}

// used reports whether the quota is exhausted and everything created is stored.
func (q *quota) used(stored int64) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.created == q.upTo && stored == q.created
}

func (q *quota) String() string {
	q.mu.Lock()
	defer q.mu.Unlock()
	return fmt.Sprintf("%d created, %d allowed", q.created, q.upTo)
}
