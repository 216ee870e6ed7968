//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"syscall"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	// freedBytes is the size of the deleted segment, and freedSlack what other files may add meanwhile.
	freedBytes, freedSlack = 192 << 20, 24 << 20
	// freeingAttempts limits how often the node may be faster than the test.
	freeingAttempts = 5
)

// testFreeing cuts the power while a node frees a large file in steps. That file has no name, so only
// the file system can give the remaining space back.
func testFreeing(ctx context.Context, c *cluster) error {
	before, err := c.freeBytes()
	if err != nil {
		return err
	}
	held, err := c.pauseWhileFreeing(ctx, before)
	if err != nil {
		return err
	}

	// The disk stops first, because the kernel would free the file when the node exits.
	if err := errors.Join(c.disks[0].cutPower(), c.brokers.Node(0).Signal(syscall.SIGKILL)); err != nil {
		return err
	}
	<-c.brokers.Node(0).Done()
	if err := errors.Join(c.restorePower([]int{0}), c.awaitHealthy(ctx)); err != nil {
		return err
	}

	err = c.Await(ctx, "the space of the deleted topic", func(ctx context.Context) error {
		free, err := c.freeBytes()
		if err == nil && free < before-freedSlack {
			return fmt.Errorf("%d MiB are free, want about %d", free>>20, before>>20)
		}
		return err
	})
	if err != nil {
		return err
	}
	if err := c.stopAndCheck(ctx); err != nil {
		return err
	}
	c.logf("PASSED: %d MiB were in use at the power cut, and the deleted topic takes none now", held>>20)
	return nil
}

// pauseWhileFreeing deletes a large topic, and pauses the node before it has freed that. It returns
// how much less is free than before.
func (c *cluster) pauseWhileFreeing(ctx context.Context, before int64) (held int64, err error) {
	node := c.brokers.Node(0)
	for attempt := range freeingAttempts {
		if err := c.fillAndDelete(ctx, fmt.Sprint("large", attempt)); err != nil {
			return 0, err
		}
		shortened, err := c.awaitFirstStep(ctx, before)
		if err != nil {
			return 0, err
		}
		if err := node.Signal(syscall.SIGSTOP); err != nil {
			return 0, err
		}
		delay.Sleep(ctx, pollInterval) // the current step ends

		free, err := c.freeBytes()
		if held = before - free; err != nil || shortened && held > 2*freedSlack {
			return held, err
		}
		if err := node.Signal(syscall.SIGCONT); err != nil {
			return 0, err
		}
	}
	return 0, fmt.Errorf("the space of %d deleted topics was free at once", freeingAttempts)
}

// awaitFirstStep waits until the node has shortened the deleted segment. It returns false if the space
// is back before that was seen.
func (c *cluster) awaitFirstStep(ctx context.Context, before int64) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	for {
		metrics, err := c.brokers.Node(0).Metrics(ctx)
		if err != nil {
			return false, err
		}
		if left, _ := metrics.Sum("oncemq_disk_freeing_bytes"); left > 0 && left < freedBytes {
			return true, nil
		}
		if free, err := c.freeBytes(); err != nil || before-free <= 2*freedSlack {
			return false, err
		}
	}
}

// fillAndDelete creates a topic with one segment of freedBytes, and deletes it.
func (c *cluster) fillAndDelete(ctx context.Context, name string) error {
	topic, err := c.createTopic(ctx, name, map[string]string{"segment.bytes": fmt.Sprint(2 * freedBytes)})
	if err != nil {
		return err
	}

	leader := leaderConn{cluster: c}
	defer leader.close()
	large := rawclient.Plain(make([]byte, 768<<10)).Bytes()
	for written := 0; written < freedBytes; written += len(large) {
		if _, err := leader.produce(ctx, topic, large); err != nil {
			return err
		}
	}
	return c.dial().With(ctx, func(conn *rawclient.Client) error { return conn.DeleteTopic(name) })
}

// freeBytes returns the free space of the first node's disk.
func (c *cluster) freeBytes() (int64, error) {
	free, _, err := vfs.OS().Space(c.disks[0].dir)
	return free, err
}
