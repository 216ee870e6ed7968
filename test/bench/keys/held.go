package main

import (
	"context"
	"fmt"
	"time"

	"github.com/oncemq/oncemq/test/internal/targets"
)

// The targets for 100 million keys.
const (
	memoryMax  = 300 * mib
	runsMax    = 4 << 30
	restartMax = 3 * time.Second
)

// withKeysHeld fills the topic with keys, and runs the parts that need them.
func (b *benchmark) withKeysHeld(ctx context.Context, n *node) error {
	start := time.Now()
	retries, err := n.fill(ctx, b.keys)
	if err != nil {
		return fmt.Errorf("fill: %w", err)
	}
	elapsed := time.Since(start)
	runs, err := n.atRest(ctx)
	if err != nil {
		return err
	}
	used, err := n.sample()
	if err != nil {
		return err
	}
	_, peak, err := n.Node(0).Memory()
	if err != nil {
		return err
	}
	b.notef("filled %d keys in %.1f s with %d retries: %.2f µs of CPU time per key with all merges, at most %d MiB of memory",
		b.keys, elapsed.Seconds(), retries, 1e6*used.CPU.Seconds()/float64(b.keys), peak/mib)
	if b.has("held") {
		b.report.Add(used.RSSBytes <= memoryMax, "memory after filling", "300 MiB", "%d MiB", used.RSSBytes/mib)
		b.report.Add(runs.bytes <= runsMax, "runs", "4 GiB", "%.2f GiB in %d files", float64(runs.bytes)/(1<<30), runs.files)
		if err := b.restarts(ctx, n); err != nil {
			return fmt.Errorf("held: %w", err)
		}
	}
	if b.has("produce") || b.has("nats") {
		if err := b.produce(ctx, n); err != nil {
			return fmt.Errorf("produce: %w", err)
		}
	}
	return nil
}

// restarts measures the time from the start of the process until it has recognized duplicates from all
// runs, for which it loads all tags. The files are in the page cache as far as they fit. The kill comes
// first, because a stop may leave less to replay.
func (b *benchmark) restarts(ctx context.Context, n *node) error {
	for _, stop := range []struct {
		name string
		do   func() error
	}{
		{"a kill", func() error { return n.Node(0).Kill() }},
		{"a stop", func() error { return n.Terminate(ctx) }},
	} {
		if err := stop.do(); err != nil {
			return err
		}
		start := time.Now()
		if err := n.Start(0); err != nil {
			return err
		}
		if err := targets.AwaitReady(ctx, n.Cluster); err != nil {
			return err
		}
		ready := time.Since(start)
		if err := n.resendSample(ctx, b.keys); err != nil {
			return fmt.Errorf("after %s: %w", stop.name, err)
		}
		elapsed := time.Since(start)
		used, err := n.sample()
		if err != nil {
			return err
		}
		b.report.Add(elapsed <= restartMax, "restart after "+stop.name, "3 s", "%.2f s to the first acknowledgment, ready after %.2f s", elapsed.Seconds(), ready.Seconds())
		b.report.Add(used.RSSBytes <= memoryMax, "memory after "+stop.name, "300 MiB", "%d MiB", used.RSSBytes/mib)
	}
	return nil
}
