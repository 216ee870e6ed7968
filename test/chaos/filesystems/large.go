//go:build linux

package main

import (
	"bytes"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
)

const (
	largeTopic    = "large"
	largeInterval = 10 * time.Millisecond
	// A check reads the last largeChecked records. Retention keeps more than twice as many.
	largeChecked, largeRetentionBytes, largeSegmentBytes = 300, 48 << 20, 4 << 20
)

// large is the workload of one partition whose followers write directly. Each batch has one record.
type large struct {
	cluster      *cluster
	topic        rawclient.Topic
	producer     batch.ProducerID
	acknowledged atomic.Int64 // records
}

// newLarge creates the topic.
func newLarge(ctx context.Context, c *cluster) (_ *large, err error) {
	k := &large{cluster: c}
	k.topic, err = c.createTopic(ctx, largeTopic, map[string]string{
		"segment.bytes":   fmt.Sprint(largeSegmentBytes),
		"retention.bytes": fmt.Sprint(largeRetentionBytes),
	})
	if err != nil {
		return nil, err
	}
	return k, c.dial().With(ctx, func(conn *rawclient.Client) (err error) {
		k.producer, _, err = conn.InitProducerID()
		return err
	})
}

// largeValue returns the value at an offset. Some are small, so that the WAL, the page cache and direct
// writes share blocks.
func largeValue(offset int64) []byte {
	size := 50<<10 + offset*7919%(20<<10)
	if offset%16 >= 13 {
		size %= 3000
	}
	return bytes.Repeat(fmt.Appendf(nil, "%09d ", offset), int(size/10)+1)
}

// run writes until loading ends, and then checks the topic.
func (k *large) run(ctx, loading context.Context) error {
	leader := leaderConn{cluster: k.cluster}
	defer leader.close()
	for offset := int64(0); delay.Sleep(loading, largeInterval); offset++ {
		b := rawclient.Idempotent(k.producer, 0, batch.Sequence(offset), largeValue(offset))
		base, err := leader.produce(ctx, k.topic, b.Bytes())
		if err != nil {
			return fmt.Errorf("write offset %d: %w", offset, err)
		}
		if int64(base) != offset {
			return fmt.Errorf("the batch for offset %d was acknowledged with offset %d", offset, base)
		}
		k.acknowledged.Store(offset + 1)
	}

	k.cluster.logf("%s: %d records acknowledged", largeTopic, k.acknowledged.Load())
	return k.check(ctx)
}

// check reads the last acknowledged records. The producer may be running.
func (k *large) check(ctx context.Context) error {
	leader := leaderConn{cluster: k.cluster}
	defer leader.close()
	end := k.acknowledged.Load()
	next := max(end-largeChecked, 0)

	for next < end {
		err := leader.retry(ctx, func(conn *rawclient.Client) (code int16, err error) {
			req := rawclient.FetchRequest(rawclient.FetchVersion, k.topic, 0, batch.Offset(next), pollInterval)
			resp, err := rawclient.Roundtrip[*kmsg.FetchResponse](conn, req)
			if err != nil {
				return 0, err
			}
			if resp.ErrorCode != 0 {
				return resp.ErrorCode, nil
			}

			p := resp.Topics[0].Partitions[0]
			if p.ErrorCode != 0 {
				return p.ErrorCode, nil
			}
			next, err = checkLargeBatches(p.RecordBatches, next)
			return 0, err
		})
		if err != nil {
			return fmt.Errorf("read offset %d of topic %s: %w", next, largeTopic, err)
		}
	}
	return nil
}

// checkLargeBatches checks fetched batches that must start at offset next, and returns the offset after
// them.
func checkLargeBatches(fetched []byte, next int64) (int64, error) {
	batches, err := rawclient.ReadBatches(fetched)
	if err != nil {
		return next, chaos.Final{Err: err}
	}
	if len(batches) == 0 {
		return next, errLost // unless a new leader has yet to commit, so the fetch is repeated
	}

	for _, b := range batches {
		if int64(b.BaseOffset) != next || len(b.Records) != 1 || !bytes.Equal(b.Records[0], largeValue(next)) {
			return next, chaos.Final{Err: fmt.Errorf("the batch at offset %d is not the acknowledged one", b.BaseOffset)}
		}
		next++
	}
	return next, nil
}

// awaitDirectWrites waits until a running node has written directly. Only followers may, and only where
// the file system does not copy on write. Elsewhere it fails if a node has.
func (c *cluster) awaitDirectWrites(ctx context.Context) error {
	want := len(c.disks) > 1 && !c.kind.checksumsData

	return c.Await(ctx, "the expected direct writes", func(ctx context.Context) error {
		var sum float64
		for node := range c.disks {
			metrics, err := c.brokers.Node(node).Metrics(ctx)
			if err != nil {
				return err
			}
			written, _ := metrics.Sum("oncemq_disk_direct_written_bytes_total")
			sum += written
		}

		if (sum > 0) != want {
			return fmt.Errorf("%v bytes were written directly, but direct writes are expected = %t", sum, want)
		}
		return nil
	})
}
