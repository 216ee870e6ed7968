package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/test/internal/harness"
	"github.com/oncemq/oncemq/test/internal/runner"
)

const (
	topic      = "payments"
	partitions = 12
	// stepTimeout limits each step, the preparation and the final checks.
	stepTimeout = 4 * time.Minute
	// requestTimeout is how long a client waits for a response before it reconnects.
	requestTimeout = 10 * time.Second
	pollInterval   = 100 * time.Millisecond
)

// lifecycle is one run. The nodes are numbered from 0.
type lifecycle struct {
	*harness.Harness
	cfg       config
	binaries  []string // the releases to upgrade through, and then this build
	nodes     *brokerproc.Cluster
	members   []int // the nodes that must be running
	groups    []*group
	keys      *keyRace // nil unless config.racesKeys
	latencies latencies
}

func run(ctx context.Context, cfg config, out io.Writer) error {
	binaries, err := os.MkdirTemp("", "oncemq-lifecycle-bin-")
	if err != nil {
		return fmt.Errorf("create temporary directory: %w", err)
	}
	defer os.RemoveAll(binaries)
	c := &lifecycle{Harness: harness.New(out, requestTimeout, pollInterval), cfg: cfg}
	if err := c.findPrograms(ctx, binaries); err != nil {
		return err
	}
	if c.Data, err = os.MkdirTemp("", "oncemq-lifecycle-"); err != nil {
		return fmt.Errorf("create temporary directory: %w", err)
	}
	fmt.Fprintf(out, "lifecycle test: steps %v, data in %s\n", cfg.steps, c.Data)
	c.nodes, err = brokerproc.NewCluster(brokerproc.ClusterConfig{Binary: c.Binary, Dir: c.Data, Nodes: restoredNode + 1})
	if err == nil {
		if err = c.timed(ctx, "prepare", (*lifecycle).prepare); err == nil {
			err = c.Run(ctx, c.underLoad, func(ctx context.Context) error { return c.timed(ctx, "verify", (*lifecycle).verify) })
		}
		err = errors.Join(err, c.nodes.Close())
	}
	if err == nil {
		err = c.latencies.report(out, cfg.checkTiming)
	}
	if err = c.Finish(err, ""); err == nil {
		fmt.Fprintln(out, "PASSED")
	}
	return err
}

func (c *lifecycle) findPrograms(ctx context.Context, dir string) (err error) {
	if c.cfg.kcat {
		if _, err := exec.LookPath("kcat"); err != nil {
			return fmt.Errorf("%w: install it or pass --kcat=false", err)
		}
	}
	if c.Binary, err = runner.Binary(ctx, c.cfg.binary, dir); err != nil {
		return err
	}
	if c.cfg.has("upgrade") {
		for _, commit := range c.cfg.from.commits {
			binary, err := brokerproc.BuildCommit(ctx, commit, filepath.Join(dir, commit))
			if err != nil {
				return err
			}
			c.binaries = append(c.binaries, binary)
		}
	}
	c.binaries = append(c.binaries, c.Binary)
	return nil
}

// timed runs a step within stepTimeout, and prints its result.
func (c *lifecycle) timed(ctx context.Context, name string, take func(*lifecycle, context.Context) (string, error)) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	start := time.Now()
	result, err := take(c, ctx)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	fmt.Fprintf(c.Out, "%-12s %5.1f s  %s\n", name, time.Since(start).Seconds(), result)
	c.latencies.addStep(name, period{start, time.Now()})
	return nil
}

// prepare starts the founders, and creates and fills the topic.
func (c *lifecycle) prepare(ctx context.Context) (string, error) {
	for node := range founders {
		if err := c.start(node, c.binaries[0]); err != nil {
			return "", err
		}
	}
	if err := c.awaitReady(ctx, c.members...); err != nil {
		return "", err
	}
	conn, closeConn, err := harness.DialTo(ctx, c.nodes.Addr(0), stepTimeout)
	if err != nil {
		return "", err
	}
	defer closeConn()
	created, err := conn.CreateReplicatedTopic(topic, partitions, founders, nil)
	if err != nil {
		return "", err
	}
	if c.cfg.racesKeys() {
		c.keys = &keyRace{c: c}
		configs := settings.RecommendedKeys()
		maps.Copy(configs, settings.TopicKeys(settings.WithEarlierDefaults(configs)).MissingProtections())
		if _, err := conn.CreateReplicatedTopic(keyTopic, keyPartitions, founders, configs); err != nil {
			return "", err
		}
	}
	c.AddTopic(created, partitions)
	for _, p := range c.Partitions {
		p.Parse = parseValue
	}
	return fmt.Sprintf("%d nodes, %d partitions, %d MiB", founders, partitions, c.cfg.preloadMiB), c.preload(ctx)
}

// underLoad takes the steps while the clients run, and returns when the producers have every
// acknowledgment and the consumer groups every record.
func (c *lifecycle) underLoad(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var producers, watcher sync.WaitGroup
	defer func() {
		cancel()
		producers.Wait()
		watcher.Wait()
		for _, g := range c.groups {
			g.close()
		}
	}()
	if err := c.startGroups(); err != nil {
		return err
	}
	stop := make(chan struct{})
	producers.Go(func() { c.produceWithFranz(ctx, stop) })
	if c.cfg.kcat {
		producers.Go(func() { c.produceWithKcat(ctx, stop) })
	}
	if c.keys != nil {
		producers.Go(func() { c.keys.run(ctx, stop) })
	}
	watcher.Go(func() { c.watchMoves(ctx) })
	if err := c.takeSteps(ctx); err != nil {
		return err
	}
	close(stop)
	defer time.AfterFunc(stepTimeout, cancel).Stop()
	if producers.Wait(); ctx.Err() != nil {
		return fmt.Errorf("wait for the last acknowledgments: %w", ctx.Err())
	}
	return c.awaitGroups(ctx)
}

func (c *lifecycle) takeSteps(ctx context.Context) error {
	measured := false
	for _, s := range steps {
		if !c.cfg.has(s.name) {
			continue
		}
		// The baseline is taken as late as possible, so that it has the build and version of the moves.
		if s.moves && !measured {
			measured = true
			if err := c.timed(ctx, baselineStep, (*lifecycle).idle); err != nil {
				return err
			}
		}
		if err := c.timed(ctx, s.name, s.take); err != nil {
			return err
		}
		for _, g := range c.groups {
			if err := g.replaceMember(); err != nil {
				return err
			}
		}
	}
	return nil
}

// await polls until check returns nil. It gives up at a violation, and if a node exits.
func (c *lifecycle) await(ctx context.Context, check func() error) error {
	for last := ctx.Err(); ; c.Backoff(ctx) {
		err := check()
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			return errors.Join(ctx.Err(), last)
		}
		last = err
		if c.Err() != nil {
			return fmt.Errorf("%w, while: %w", harness.ErrViolated, err)
		}
		for _, node := range c.members {
			if c.nodes.Node(node).Exited() {
				return fmt.Errorf("node %d has exited; see %s.log", node+1, c.nodes.Config(node).Data)
			}
		}
	}
}
