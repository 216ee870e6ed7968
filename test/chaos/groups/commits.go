package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// workers is how many requests are on their way at a time.
	workers = 12
	// betweenKillsMax bounds the commits between two kills. About half of them are of the first group, whose coordinator is killed.
	betweenKillsMax = 1000
)

// tally counts what the workers were answered.
type tally struct {
	reads, commits atomic.Int64
	unknown        atomic.Int64 // commits that met no coordinator, or lost it: they may hold or not
}

// commitThroughKills is the second half of the campaign.
func (c *campaign) commitThroughKills(parent context.Context) error {
	ctx, end := context.WithCancelCause(parent)
	failed := make([]error, workers)
	var running sync.WaitGroup
	for i := range workers {
		running.Go(func() {
			failed[i] = c.work(ctx, c.newClient(1+i))
			end(errors.New("a member has given up"))
		})
	}
	admin := c.newClient(0)
	defer admin.close()
	away, err := c.killAgainAndAgain(ctx, admin)
	end(nil)
	running.Wait()
	if err := errors.Join(append(failed, err)...); err != nil {
		return err
	}
	for _, g := range c.all {
		if err := persist(parent, func() error { return admin.intact(g) }); err != nil {
			return err
		}
	}
	if c.tally.unknown.Load() == 0 {
		return errors.New("nothing was proved: no kill has met a commit")
	}
	slices.Sort(away)
	fmt.Fprintf(c.out, "%d kills: %d commits acknowledged, %d cut off, %d reads; no offset went back or was missing, no member lost its place\n",
		c.kills, c.tally.commits.Load(), c.tally.unknown.Load(), c.tally.reads.Load())
	fmt.Fprintf(c.out, "from a kill to the next answer: median %d ms, worst %d ms\n", away[len(away)/2].Milliseconds(), away[len(away)-1].Milliseconds())
	return nil
}

// work reads and commits until ctx ends, or a promise is broken.
func (c *campaign) work(ctx context.Context, worker *client) error {
	defer worker.close()
	for ctx.Err() == nil {
		g := c.all[worker.random.IntN(2)*worker.random.IntN(len(c.all))]
		err := persist(ctx, func() error { return c.turn(worker, g, worker.random.IntN(partitions)) })
		if err != nil && err != context.Cause(ctx) {
			return err
		}
	}
	return nil
}

// turn reads the offsets of a group, and commits one unless another worker does: then it reads while that commit is on its way.
func (c *campaign) turn(worker *client, g *group, p int) error {
	commits := g.offsets[p].committer.TryLock()
	if commits {
		defer g.offsets[p].committer.Unlock()
	}
	if err := worker.read(g); err != nil {
		return err
	}
	if c.tally.reads.Add(1); !commits {
		return nil
	}
	if err := worker.commit(g, p); err != nil {
		c.tally.unknown.Add(1)
		return err
	}
	c.tally.commits.Add(1)
	return nil
}

// killAgainAndAgain returns how long the first group was without a coordinator after each kill.
func (c *campaign) killAgainAndAgain(ctx context.Context, admin *client) (away []time.Duration, err error) {
	random := c.random(-1)
	for range c.kills {
		due := c.tally.commits.Load() + 1 + random.Int64N(betweenKillsMax)
		err := persist(ctx, func() error {
			if c.tally.commits.Load() < due {
				return fmt.Errorf("%w: too few commits", errNotNow)
			}
			return admin.read(c.all[0])
		})
		if err != nil {
			return nil, err
		}
		took, err := c.kill(ctx, admin, slices.Index(admin.nodes, admin.coordinators[c.all[0]]))
		if err != nil {
			return nil, fmt.Errorf("kill %d: %w", len(away)+1, err)
		}
		away = append(away, took)
	}
	return away, nil
}

// kill kills a node and starts it again. In a cluster another one must have taken its place before that.
func (c *campaign) kill(ctx context.Context, admin *client, node int) (away time.Duration, err error) {
	begun := time.Now()
	start := func() error { return c.brokers.Start(node) }
	answered := func() error {
		err := persist(ctx, func() error { return admin.read(c.all[0]) })
		away = time.Since(begun)
		return err
	}
	steps := []func() error{c.brokers.Node(node).Kill, answered, start}
	if c.nodes == 1 {
		steps[1], steps[2] = start, answered
	}
	for _, step := range steps {
		if err := step(); err != nil {
			return 0, err
		}
	}
	return away, c.awaitReady(ctx)
}
