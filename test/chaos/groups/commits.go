package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
	"github.com/oncemq/oncemq/test/internal/stats"
)

const (
	// workers is the number of concurrent requests.
	workers = 12
	// maxCommitsPerKill limits the commits between two kills. About half are for the first consumer
	// group, whose coordinator is killed.
	maxCommitsPerKill = 1000
)

// counters counts the workers' results.
type counters struct {
	reads, commits atomic.Int64
	// commits or heartbeats that found no coordinator or lost it, with an unknown outcome
	unknown atomic.Int64
}

// commitThroughKills is the second phase of the test.
func (c *chaosTest) commitThroughKills(parent context.Context) error {
	ctx, end := context.WithCancelCause(parent)
	failed := make([]error, workers)
	var running sync.WaitGroup
	for i := range workers {
		running.Go(func() {
			failed[i] = c.work(ctx, c.newClient(1+i))
			end(errors.New("a worker failed"))
		})
	}
	admin := c.newClient(0)
	defer admin.close()
	failover, err := c.killRepeatedly(ctx, admin, &c.counters.commits)
	end(nil)
	running.Wait()
	if err := errors.Join(append(failed, err)...); err != nil {
		return err
	}
	for _, g := range c.all {
		if err := retry(parent, func() error { return admin.checkGroup(g) }); err != nil {
			return err
		}
	}
	if c.counters.unknown.Load() == 0 {
		return errors.New("inconclusive: no kill interrupted a commit")
	}
	slices.Sort(failover)
	c.Logf("%d kills: %d commits acknowledged, %d interrupted, %d reads; no offset regressed or was lost, no member was evicted",
		c.kills, c.counters.commits.Load(), c.counters.unknown.Load(), c.counters.reads.Load())
	c.Logf("coordinator failover: median %d ms, max %d ms", stats.Median(failover).Milliseconds(), failover[len(failover)-1].Milliseconds())
	return nil
}

// work reads and commits until ctx is done or a guarantee is violated.
func (c *chaosTest) work(ctx context.Context, worker *client) error {
	defer worker.close()
	for ctx.Err() == nil {
		g := c.all[worker.random.IntN(2)*worker.random.IntN(len(c.all))]
		err := retry(ctx, func() error { return c.readAndCommit(worker, g, worker.random.IntN(partitions)) })
		if err != nil && err != context.Cause(ctx) {
			return err
		}
	}
	return nil
}

// readAndCommit reads a consumer group's offsets and commits one. If another worker is committing
// that partition, it only reads, concurrently with that commit.
func (c *chaosTest) readAndCommit(worker *client, g *group, p int) error {
	commits := g.offsets[p].committer.TryLock()
	if commits {
		defer g.offsets[p].committer.Unlock()
	}
	if err := worker.read(g); err != nil {
		return err
	}
	if c.counters.reads.Add(1); !commits {
		return nil
	}
	if err := worker.commit(g, p); err != nil {
		c.counters.unknown.Add(1)
		return err
	}
	c.counters.commits.Add(1)
	return nil
}

// killRepeatedly returns the failover time of the first consumer group's coordinator for each kill.
// progress counts the requests that must succeed between two kills.
func (c *chaosTest) killRepeatedly(ctx context.Context, admin *client, progress *atomic.Int64) (failover []time.Duration, err error) {
	random := c.Rand(-1)
	for range c.kills {
		due := progress.Load() + 1 + random.Int64N(maxCommitsPerKill)
		err := retry(ctx, func() error {
			if progress.Load() < due {
				return fmt.Errorf("%w: too few requests have succeeded", errRetriable)
			}
			return admin.read(c.all[0])
		})
		if err != nil {
			return nil, err
		}
		took, err := c.kill(ctx, admin, slices.Index(admin.nodes, admin.coordinators[c.all[0]]))
		if err != nil {
			return nil, fmt.Errorf("kill %d: %w", len(failover)+1, err)
		}
		failover = append(failover, took)
	}
	return failover, nil
}

// kill kills and restarts a node. In a cluster, another node must take over before the restart.
func (c *chaosTest) kill(ctx context.Context, admin *client, node int) (failover time.Duration, err error) {
	startedAt := time.Now()
	awaitResponse := func(ctx context.Context) error {
		err := retry(ctx, func() error { return admin.read(c.all[0]) })
		failover = time.Since(startedAt)
		return err
	}

	kill := chaos.Kill(chaos.Some(chaos.OnceMQ{Cluster: c.brokers}, node))
	if c.nodes == 1 {
		err = chaos.Steps(ctx, kill.Begin, kill.Heal, awaitResponse)
	} else {
		err = kill.Inject(ctx, awaitResponse)
	}
	if err != nil {
		return 0, err
	}
	return failover, c.AwaitReady(ctx, c.brokers)
}
