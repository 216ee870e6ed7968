package main

import (
	"bufio"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/tools/verify"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/test/internal/kcat"
)

// The producers' names in the histories.
const (
	preloaderName = iota
	franzName
	kcatName
)

const (
	recordBytes        = 100
	preloadRecordBytes = 4 << 10
	batchBytes         = 64 << 10
	// retryBackoff is the least that franz-go allows between metadata requests.
	retryBackoff = 10 * time.Millisecond
)

// parseValue extracts a record's value, which kcat sends in hexadecimal.
func parseValue(record []byte) (history.Value, error) {
	if plain, err := hex.DecodeString(string(record)); err == nil {
		record = plain
	}
	return history.ParsePayload(record)
}

// seeds returns what clients know of the cluster when they start: only the founders.
func (c *lifecycle) seeds() []string { return c.nodes.Addrs()[:founders] }

func (c *lifecycle) clientOptions(buffered int) verify.ClientOptions {
	return verify.ClientOptions{
		Brokers: c.seeds(), BatchBytes: batchBytes, Buffered: buffered,
		RequestTimeout: requestTimeout, TimeoutOverhead: time.Second, Backoff: retryBackoff, MaxBackoff: 10 * retryBackoff,
	}
}

// newFranz returns a producer that calls acknowledged in the order of each partition's records.
func (c *lifecycle) newFranz(name int32, buffered int, acknowledged func(partition int32)) (*verify.Producer, error) {
	return verify.NewProducer(name, c.clientOptions(buffered), func(t verify.Target, err error) {
		if err != nil {
			c.Violate("franz-go failed a record for %v: %v", t, err)
			return
		}
		acknowledged(t.Partition)
	})
}

// preload gives the moves something to copy.
func (c *lifecycle) preload(ctx context.Context) error {
	p, err := c.newFranz(preloaderName, 256, func(int32) {})
	if err != nil {
		return err
	}
	defer p.Close()
	for i := range c.cfg.preloadMiB << 20 / preloadRecordBytes {
		p.Send(ctx, c.Partitions[i%partitions].Target(), preloadRecordBytes)
	}
	return errors.Join(p.Flush(ctx), p.Err())
}

// pace calls send at --rate, with the partitions in turn, until stop is closed or ctx is done.
func (c *lifecycle) pace(ctx context.Context, stop <-chan struct{}, send func(partition int)) {
	ticker := time.NewTicker(time.Second / time.Duration(c.cfg.rate))
	defer ticker.Stop()
	for i := 0; ; i++ {
		select {
		case <-ticker.C:
			send(i % partitions)
		case <-stop:
			return
		case <-ctx.Done():
			return
		}
	}
}

// produceWithFranz produces until stop is closed, and measures each record's latency. The buffer
// outlasts any step, so a stalled partition does not hide its latency by slowing the producer.
func (c *lifecycle) produceWithFranz(ctx context.Context, stop <-chan struct{}) {
	p, err := c.newFranz(franzName, c.cfg.rate*int(stepTimeout.Seconds()), func(partition int32) {
		c.latencies.acknowledged(partition, time.Now())
	})
	if err != nil {
		c.Violate("franz-go: %v", err)
		return
	}
	defer p.Close()
	c.pace(ctx, stop, func(partition int) {
		c.latencies.sent(int32(partition), time.Now())
		p.Send(ctx, c.Partitions[partition].Target(), recordBytes)
	})
	_ = p.Flush(ctx) // the caller checks ctx
}

// produceWithKcat produces until stop is closed. kcat's reports do not name their records, so these
// count as acknowledged once there is a report for each.
func (c *lifecycle) produceWithKcat(ctx context.Context, stop <-chan struct{}) {
	cmd := exec.CommandContext(ctx, "kcat", kcat.Args(kcat.Options{
		Brokers: strings.Join(c.seeds(), ","), Topic: topic, ClientID: "kcat", Debug: "eos",
		RequestTimeout: requestTimeout, Backoff: retryBackoff, BatchRecords: 20, BatchBytes: batchBytes,
	})...)
	in, inErr := cmd.StdinPipe()
	reports, outErr := cmd.StderrPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		c.Violate("start kcat: %v", err)
		return
	}
	var sends [partitions][]history.SendID
	var writer sync.WaitGroup
	sent := 0
	writer.Go(func() {
		defer in.Close()
		keys := kcat.Keys(partitions)
		c.pace(ctx, stop, func(partition int) {
			v := history.Value{Producer: kcatName, Number: int64(len(sends[partition]))}
			sends[partition] = append(sends[partition], c.Partitions[partition].History.Invoke(v.Producer, v.Number, 1))
			sent++
			fmt.Fprintf(in, "%s\t%x\n", keys[partition], history.AppendPayload(nil, v, recordBytes/2))
		})
	})
	delivered, last := c.readKcat(reports)
	writer.Wait()
	if err := cmd.Wait(); err != nil || delivered != sent {
		if ctx.Err() == nil {
			c.Violate("kcat delivered %d of %d records and exited (%v) after: %s", delivered, sent, err, last)
		}
		return
	}
	for partition, ids := range sends {
		for _, id := range ids {
			c.Partitions[partition].History.Acknowledged(id)
		}
	}
}

// readKcat reads kcat's stderr until EOF. It returns the number of delivery reports, and the last
// other line.
func (c *lifecycle) readKcat(stderr io.Reader) (delivered int, last string) {
	for lines := bufio.NewScanner(stderr); lines.Scan(); {
		switch line := lines.Text(); {
		case strings.HasPrefix(line, "% Message delivered"):
			delivered++
		case strings.HasPrefix(line, "% Delivery failed"), strings.Contains(line, "|ERRSEQ|"), strings.Contains(line, "|FATAL|"):
			c.Violate("kcat: %s", line)
		default:
			last = line
		}
	}
	return delivered, last
}
