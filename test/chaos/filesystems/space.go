//go:build linux

package main

import (
	"context"
	"fmt"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	// XFS doubles what it allocates beyond the end of a growing file, so most is left over in a
	// segment that is slightly larger than a power of two.
	spaceSegmentBytes, spaceSegments = 9 << 20, 20
	// maxSpaceRatio leaves room for the indexes, the snapshots and the active segment.
	maxSpaceRatio = 1.1
)

// testSpace requires that a partition takes little more disk space than its records.
//
// Each segment gets small batches and then large ones. The small ones make the broker reserve space
// for a write buffer. XFS then takes the file for preallocated, and no longer frees by itself what
// it allocates ahead of the large ones.
func testSpace(ctx context.Context, c *cluster) error {
	topic, err := c.createTopic(ctx, "space", map[string]string{"segment.bytes": fmt.Sprint(spaceSegmentBytes)})
	if err != nil {
		return err
	}

	leader := leaderConn{cluster: c}
	defer leader.close()
	small := rawclient.Plain(make([]byte, 1<<10)).Bytes()
	large := rawclient.Plain(make([]byte, 512<<10)).Bytes()
	written := 0
	for i := 0; written < spaceSegments*spaceSegmentBytes; i++ {
		// 20 small batches, and then 4 large ones.
		next := small
		if i%24 >= 20 {
			next = large
		}
		if _, err := leader.produce(ctx, topic, next); err != nil {
			return err
		}
		written += len(next)
	}

	used, err := allocatedBytes(filepath.Join(c.data(0), "groups", "*", "*"))
	if err != nil {
		return err
	}
	result := fmt.Sprintf("%d MiB of records take %d MiB", written>>20, used>>20)
	if used < int64(written) || float64(used) > maxSpaceRatio*float64(written) {
		return fmt.Errorf("%s, want 1 to %v times their size", result, maxSpaceRatio)
	}
	if err := c.stopAndCheck(ctx); err != nil {
		return err
	}
	c.logf("PASSED: %s", result)
	return nil
}

// allocatedBytes returns the disk space of the files that match a pattern.
func allocatedBytes(pattern string) (sum int64, err error) {
	names, err := filepath.Glob(pattern)
	if err != nil {
		return 0, err
	}
	for _, name := range names {
		var stat unix.Stat_t
		if err := unix.Stat(name, &stat); err != nil && err != unix.ENOENT { // old snapshots are being removed
			return 0, fmt.Errorf("stat %s: %w", name, err)
		}
		sum += stat.Blocks * 512
	}
	return sum, nil
}
