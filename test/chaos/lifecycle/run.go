package main

import (
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
	"github.com/oncemq/oncemq/test/internal/harness"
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
	*chaos.Run
	cfg       config
	founding  string // the binary that creates the cluster: the last release, or this build
	nodes     *brokerproc.Cluster
	members   []int // the nodes that must be running
	groups    []*group
	keys      *keyRace // nil without an upgrade
	latencies latencies
}

func run(ctx context.Context, r *chaos.Run, cfg config) (err error) {
	r.Timeout = stepTimeout
	r.RetryBackoff = pollInterval
	c := &lifecycle{Run: r, cfg: cfg}
	if c.nodes, err = c.NewCluster(ctx, brokerproc.ClusterConfig{Nodes: restoredNode + 1}); err != nil {
		return err
	}
	c.founding = c.Binary
	if cfg.has("upgrade") {
		c.keys = &keyRace{c: c}
		if c.founding, err = brokerproc.BuildCommit(ctx, brokerproc.FifthRelease, c.Path("release")); err != nil {
			return err
		}
	}

	if err := c.timed(ctx, "prepare", (*lifecycle).prepare); err != nil {
		return err
	}
	load, err := c.newLoad(ctx)
	if err != nil {
		return err
	}
	defer c.closeGroups()
	verify := func(ctx context.Context) error { return c.timed(ctx, "verify", (*lifecycle).verify) }
	if err := c.UnderLoad(ctx, load, c.takeSteps, verify); err != nil {
		return err
	}
	return c.latencies.report(c.Out, cfg.checkTiming)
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
		if err := c.start(node, c.founding); err != nil {
			return "", err
		}
	}
	if err := c.awaitReady(ctx, c.members...); err != nil {
		return "", err
	}

	dial := harness.To(c.nodes.Addr(0), stepTimeout)
	created, err := dial.CreateTopic(ctx, topic, partitions, founders, nil)
	if err != nil {
		return "", err
	}
	if c.keys != nil {
		configs := settings.RecommendedKeys()
		maps.Copy(configs, settings.TopicKeys(settings.WithEarlierDefaults(configs)).MissingProtections())
		if _, err := dial.CreateTopic(ctx, keyTopic, keyPartitions, founders, configs); err != nil {
			return "", err
		}
	}
	c.AddTopic(created, partitions)
	return fmt.Sprintf("%d nodes, %d partitions, %d MiB", founders, partitions, c.cfg.preloadMiB), c.preload(ctx)
}

func (c *lifecycle) takeSteps(ctx context.Context) error {
	if err := c.startGroups(); err != nil {
		return err
	}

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
