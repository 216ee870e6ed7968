//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/test/internal/planted"
)

// skippedSync makes partitions acknowledge their appends with neither a WAL frame nor a sync. No
// kill -9 would show this bug. The metadata group still syncs, so that the node can start again. No
// commit index is recorded, by which the node would notice the loss before any client does.
var skippedSync = planted.Bug{
	{File: "internal/storage/raftlog/wal_flush.go", Old: "if a == nil || u.bypass ||", New: "if true || u.bypass ||"},
	{File: "internal/storage/raftlog/flush.go", Old: "case appends ||", New: "case appends && w.log.group == 0 ||"},
	{File: "internal/storage/raftlog/recorder.go", Old: "if !r.withCommits.Load() {", New: "if true {"},
}

// testPlanted cuts the power of all nodes, which have the bug skippedSync. It fails unless the
// checker of the plain topic finds lost records.
func testPlanted(ctx context.Context, c *cluster) error {
	rng := c.Rand(0)
	err := c.underLoad(ctx, verifyWorkloads[:1], func(ctx context.Context, l *load) error {
		for range c.rounds {
			if err := c.inject(ctx, powerCut, rng.Perm(len(c.disks)), rng); err != nil {
				return err
			}
			if err := l.awaitProgress(ctx); err != nil {
				return err
			}
		}
		return nil
	})
	if !errors.Is(err, errLost) {
		return errors.Join(fmt.Errorf("no lost record was found in up to %d power cuts", c.rounds), err)
	}
	c.logf("PASSED: the checker has found the planted bug")
	return nil
}
