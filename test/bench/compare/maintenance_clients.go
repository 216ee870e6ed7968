//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
)

// This file has the works of bulk clients. They run this build's commands for every subject. In the
// benchmark's own process, a client would delay the producer of payments.

const quotaBytesPerSecond = 16 * mib

// replayClientID is the client ID of a replay under a quota.
const replayClientID = "replay"

// quotaOfClient holds the name of each bulk client's quota, by its client ID.
var quotaOfClient = map[string]string{"oncemq-bench": "producer_byte_rate", replayClientID: "consumer_byte_rate"}

func (c *paymentCluster) produceBulk(ctx context.Context) error {
	c.filled = true
	return c.produce(ctx, c.topicBytes, bulkBatchBytes)
}

func (c *paymentCluster) produceLarge(ctx context.Context) error {
	return c.produce(ctx, c.topicBytes, largeBatchBytes)
}

func (c *paymentCluster) produceUnderQuota(ctx context.Context) error {
	return c.produce(ctx, c.bytesUnderQuota(), largeBatchBytes)
}

func (c *paymentCluster) produce(ctx context.Context, bytes int64, batchBytes int) error {
	return runCommand(ctx, c.cfg.binary, "bench", "-b", c.bootstrap(), "--topic", c.other.Name, "--timeout", waitTimeout.String(),
		"--records", fmt.Sprint(bytes/recordBytes), "--batch-size", fmt.Sprint(batchBytes))
}

func (c *paymentCluster) replay(ctx context.Context) error { return c.consume(ctx, c.topicBytes) }

func (c *paymentCluster) replayUnderQuota(ctx context.Context) error {
	properties := filepath.Join(c.scratch, "replay.properties")
	if err := os.WriteFile(properties, []byte("client.id="+replayClientID+"\n"), 0o600); err != nil {
		return err
	}
	return c.consume(ctx, c.bytesUnderQuota(), "--command-config", properties)
}

func (c *paymentCluster) consume(ctx context.Context, bytes int64, flags ...string) error {
	args := []string{"consume", c.other.Name, "-b", c.bootstrap(), "--count", fmt.Sprint(bytes / recordBytes), "--format", "%p"}
	return runCommand(ctx, c.cfg.binary, append(args, flags...)...)
}

// bytesUnderQuota returns what a client can move in six seconds, since it may use the first
// second's worth at once.
func (c *paymentCluster) bytesUnderQuota() int64 { return min(7*quotaBytesPerSecond, c.topicBytes) }

func (c *paymentCluster) setQuotas(ctx context.Context) error {
	return c.changeQuotas(ctx, "set", fmt.Sprint("=", quotaBytesPerSecond))
}

func (c *paymentCluster) deleteQuotas(ctx context.Context) error {
	return c.changeQuotas(ctx, "delete", "")
}

// changeQuotas runs a subcommand of `oncemq quota` for each bulk client, with a suffix after the
// name of its quota.
func (c *paymentCluster) changeQuotas(ctx context.Context, subcommand, suffix string) error {
	for id, quota := range quotaOfClient {
		if err := runCommand(ctx, c.binary, "quota", subcommand, "-b", c.bootstrap(), "--client-id", id, quota+suffix); err != nil {
			return err
		}
	}
	return nil
}
