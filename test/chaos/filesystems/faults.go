//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
)

// maxPause limits the random waits before and during a fault.
const maxPause = 1500 * time.Millisecond

// fault fills the disks of some nodes, cuts their power, or does both in that order. The nodes then
// have to start on full disks.
type fault struct {
	name string
	fill func(*disk) error // may be nil
	cut  bool
}

var (
	powerCut    = fault{name: "cut the power", cut: true}
	noBytes     = fault{name: "take all bytes", fill: (*disk).fillBytes}
	noInodes    = fault{name: "take all inodes", fill: (*disk).fillInodes}
	cutWhenFull = fault{name: "take all bytes and cut the power", fill: (*disk).fillBytes, cut: true}
)

// testFaults injects rounds of faults under load, and checks the outcome.
func testFaults(ctx context.Context, c *cluster) error {
	round := []fault{powerCut, powerCut, powerCut, powerCut, noBytes, cutWhenFull}
	if c.kind.limitedInodes {
		round = append(round, noInodes)
	}
	rng := c.Rand(0)
	var cuts, fills int

	err := c.underLoad(ctx, verifyWorkloads, func(ctx context.Context, l *load) error {
		for number := range c.rounds {
			for _, i := range rng.Perm(len(round)) {
				// Each fault hits one node and all nodes in turn.
				nodes := rng.Perm(len(c.disks))
				if (number+i)%2 == 0 {
					nodes = nodes[:1]
				}
				if err := c.awaitDirectWrites(ctx); err != nil {
					return err
				}
				if err := c.inject(ctx, round[i], nodes, rng); err != nil {
					return fmt.Errorf("%s: %w", round[i].name, err)
				}
				if err := l.awaitProgress(ctx); err != nil {
					return fmt.Errorf("after the fault %q: %w", round[i].name, err)
				}

				if round[i].cut {
					cuts++
				}
				if round[i].fill != nil {
					fills++
				}
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	if err := c.stopAndCheck(ctx); err != nil {
		return err
	}
	c.logf("PASSED: %d power cuts and %d full disks", cuts, fills)
	return nil
}

// inject injects a fault, ends it, and waits until the nodes have recovered.
func (c *cluster) inject(ctx context.Context, f fault, nodes []int, rng *rand.Rand) error {
	pause := func() time.Duration { return chaos.UpTo(rng, maxPause) }
	delay.Sleep(ctx, pause())
	if len(nodes) == 1 {
		c.logf("%s of node %d", f.name, nodes[0]+1)
	} else {
		c.logf("%s of all nodes", f.name)
	}

	if f.fill != nil {
		if err := c.fill(ctx, f.fill, nodes, pause()); err != nil {
			return err
		}
	}

	if f.cut {
		if err := c.cutPower(nodes); err != nil {
			return err
		}
		if len(nodes) < len(c.disks) {
			delay.Sleep(ctx, pause()) // the other nodes go on meanwhile
		}
		if err := c.restorePower(nodes); err != nil {
			return err
		}
	}

	if f.fill != nil {
		delay.Sleep(ctx, pause())
		for _, node := range nodes {
			if err := c.disks[node].free(); err != nil {
				return err
			}
		}
	}
	return c.awaitHealthy(ctx)
}

// fill fills the nodes' disks until one of the nodes reports that it rejects batches. It then goes on
// for the time hold, so that it also takes the reserve that a node releases.
func (c *cluster) fill(ctx context.Context, fill func(*disk) error, nodes []int, hold time.Duration) error {
	fillAll := func() (err error) {
		for _, node := range nodes {
			err = errors.Join(err, fill(c.disks[node]))
		}
		return err
	}

	// A node notices a lack of inodes only when it creates a file. Once the other nodes reject
	// batches, it may have no reason to.
	err := c.Await(ctx, "a full disk", func(ctx context.Context) (err error) {
		if err := fillAll(); err != nil {
			return err
		}
		for _, node := range nodes {
			if err = c.checkGauges(ctx, node, 1, "oncemq_disk_full"); err == nil {
				break
			}
		}
		return err
	})
	if err != nil {
		return err
	}

	for end := time.Now().Add(hold); time.Now().Before(end) && delay.Sleep(ctx, pollInterval); {
		if err := fillAll(); err != nil {
			return err
		}
	}
	return nil
}
