package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/oncemq/oncemq/test/internal/harness"
	"github.com/oncemq/oncemq/test/internal/runner"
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
	// report prints what was injected, and returns the effects that should have occurred but did not.
	report() (missing []string)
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
	*harness.Harness
	workload
	cfg          config
	fault        fault
	work         string          // the working directory, which is kept after a failure
	disk         *disk           // nil without a small disk
	closers      []io.Closer     // closed after the broker has ended
	startupTimes []time.Duration // of each start that was awaited with awaitReady
}

func newChaosTest(cfg config, out io.Writer) *chaosTest {
	kind := faultKinds[cfg.fault]
	c := &chaosTest{Harness: harness.New(out, responseTimeout, kind.backoff), cfg: cfg}
	c.fault = kind.create(c)
	return c
}

func run(ctx context.Context, cfg config, out io.Writer) (err error) {
	c := newChaosTest(cfg, out)
	if err := c.chooseDirectories(); err != nil {
		return err
	}
	defer func() { err = c.cleanUp(err) }()
	fmt.Fprintf(out, "single node, fault %s: seed %d, data in %s\n", cfg.fault, cfg.seed, c.Data)

	if c.Binary, err = runner.Binary(ctx, cfg.binary, c.work); err != nil {
		return err
	}
	if err := c.fault.setUp(ctx); err != nil {
		return err
	}
	return c.Run(ctx, c.load, c.verify)
}

func (c *chaosTest) chooseDirectories() (err error) {
	c.Data = c.cfg.data
	if c.cfg.dir != "" {
		if c.disk, err = openDisk(c.cfg.dir); err != nil {
			return err
		}
		c.Data = filepath.Join(c.cfg.dir, "data")
	}

	// A successful run removes its data directory, so that must be its own.
	if _, err := os.Lstat(c.Data); err == nil {
		return fmt.Errorf("data directory %s already exists", c.Data)
	}

	if c.work, err = os.MkdirTemp("", "oncemq-single-"); err != nil {
		return fmt.Errorf("create working directory: %w", err)
	}
	c.Data = cmp.Or(c.Data, filepath.Join(c.work, "data"))
	return nil
}

// cleanUp ends the broker, and removes all files unless the run has failed.
func (c *chaosTest) cleanUp(failure error) error {
	keepIn := ""
	if c.disk != nil { // a tmpfs disappears with this process
		keepIn = c.work
	}
	err := c.Finish(failure, keepIn)

	for _, closer := range c.closers {
		err = errors.Join(err, closer.Close())
	}
	if err != nil {
		fmt.Fprintf(c.Out, "working directory kept: %s\n", c.work)
		return err
	}
	return os.RemoveAll(c.work)
}

// startBroker starts the broker without time-based retention, because the raw producers' timestamps
// are 0.
func (c *chaosTest) startBroker(settings ...string) error {
	return c.Start(append(settings, "log.retention.ms=-1"))
}

// startReady starts the broker and waits until it is ready.
func (c *chaosTest) startReady(ctx context.Context) error {
	if err := c.fault.start(); err != nil {
		return err
	}
	return c.awaitReady(ctx)
}

func (c *chaosTest) awaitReady(ctx context.Context) error {
	took, err := c.AwaitReady(ctx)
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
