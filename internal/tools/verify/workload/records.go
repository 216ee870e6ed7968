package workload

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	// RecordBytes is the size of a record's value.
	RecordBytes = 100
	// FetchBytes is the size of a fetch that reads a log back.
	FetchBytes = 1 << 20
	// MaxBatchBytes limits a batch after decompression.
	MaxBatchBytes = 16 << 20
)

// Payload returns the value of the record that stands for v.
func Payload(v history.Value) []byte { return history.AppendPayload(nil, v, RecordBytes) }

// ParsePayload is the inverse of Payload. It fails for any other bytes.
func ParsePayload(payload []byte) (history.Value, error) {
	if len(payload) != RecordBytes {
		return history.Value{}, fmt.Errorf("payload has %d bytes, want %d", len(payload), RecordBytes)
	}
	v, err := history.ParsePayload(payload)
	if err != nil {
		return v, errors.New("payload differs from what was sent")
	}
	return v, nil
}

// ErrTooManyRecords ends a read at its ReadLimit.
var ErrTooManyRecords = errors.New("it holds far more records than were sent")

// ReadLimit returns the number of records after which a read ends, to limit its memory.
func ReadLimit(sent int64) int64 { return 4*sent + 1000 }

// Flush waits for the outcomes of a producer's records, for as long as their number falls. It
// reports whether all have one.
func (r *Runner) Flush(ctx context.Context, producer *kgo.Client) bool {
	for {
		before := producer.BufferedProduceRecords()
		limited, cancel := context.WithTimeout(ctx, r.Timeout)
		err := producer.Flush(limited)
		cancel()

		if err == nil || ctx.Err() != nil || producer.BufferedProduceRecords() == before {
			return err == nil
		}
	}
}

// Fetch sends a request for about maxBytes of one partition to its leader, once.
func (c *Client) Fetch(ctx context.Context, req *kmsg.FetchRequest, maxBytes int32) (*kmsg.FetchResponseTopicPartition, error) {
	wanted := &req.Topics[0].Partitions[0]
	req.MaxBytes, wanted.PartitionMaxBytes = maxBytes, maxBytes
	leader := Leader(req.Topics[0].Topic, wanted.Partition)
	resp, err := Send[*kmsg.FetchResponse](ctx, c, leader, req)
	if err != nil {
		return nil, err
	}

	p := &resp.Topics[0].Partitions[0]
	if len(p.RecordBatches) == 0 {
		// A leader that does not know of its successor responds like this too.
		c.Forget(leader)
		if resp.ThrottleMillis > 0 {
			return nil, errors.New("fetches are throttled")
		}
	}
	return p, nil
}

// Consume fetches once with read_committed, without waiting for records, and returns as Decode
// does.
func (c *Client) Consume(ctx context.Context, topic rawclient.Topic, partition int32, from batch.Offset, maxBytes int32) (kgo.FetchPartition, batch.Offset, error) {
	req := rawclient.FetchRequest(0, topic, partition, from, 0)
	req.IsolationLevel = 1
	p, err := c.Fetch(ctx, req, maxBytes)
	if err != nil {
		return kgo.FetchPartition{}, from, err
	}

	decoded, next := c.Decode(p, from)
	return decoded, next, decoded.Err
}

// Decode returns the committed records from an offset on, and the offset at which to continue.
func (c *Client) Decode(p *kmsg.FetchResponseTopicPartition, from batch.Offset) (kgo.FetchPartition, batch.Offset) {
	options := kgo.ProcessFetchPartitionOpts{Offset: int64(from), IsolationLevel: kgo.ReadCommitted()}
	decoded, next := kgo.ProcessFetchPartition(options, p, c.Decompressor(), nil)
	return decoded, batch.Offset(next)
}

// Decompressor returns the decompressor of the client's options.
func (c *Client) Decompressor() kgo.Decompressor {
	return c.Conns.OptValue(kgo.WithDecompressor).(kgo.Decompressor)
}
