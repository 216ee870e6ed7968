package localcluster

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// readBytes is the size of one read from a log.
const readBytes = 1 << 20

// Record is a committed record.
type Record struct {
	Partition  int32
	Offset     int64
	Timestamp  time.Time // zero if the record has none
	Key, Value []byte    // nil if null
	Headers    []Header
}

// Header is a header of a record.
type Header struct {
	Key   string
	Value []byte
}

// Records returns all committed records of a topic, ordered by partition and offset. It waits for
// each partition's leader and fails as Leader does.
func (c *Cluster) Records(ctx context.Context, topic string) ([]Record, error) {
	t, err := c.topic(ctx, topic)
	if err != nil {
		return nil, err
	}
	var all []Record
	for index := range int32(len(t.Partitions)) {
		var records []Record
		_, err := c.atLeader(ctx, t, index, func(replica *partition.Replica) (err error) {
			records, err = readRecords(replica, index)
			if errors.Is(err, raftgroup.ErrNotLeader) || errors.Is(err, partition.ErrOutOfRange) {
				return errNotServing // the leader or the log start offset has changed meanwhile
			}
			return err
		})
		if err != nil {
			return nil, err
		}
		all = append(all, records...)
	}
	return all, nil
}

// readRecords reads a leader's log up to its current high watermark.
func readRecords(replica *partition.Replica, index int32) ([]Record, error) {
	var records []Record
	decompressor := record.NewDecompressor(record.WindowMax)
	status := replica.Status()
	for next := status.LogStart; next < status.HighWatermark; {
		batches, err := replica.Read(nil, next, readBytes, true)
		if err != nil {
			return nil, err
		}
		if len(batches) == 0 { // the leader has yet to compact these offsets, or has just done so
			return nil, errNotServing
		}
		for len(batches) > 0 {
			h, err := batch.CheckCompacted(batches)
			if err != nil {
				return nil, err
			}
			plain, err := decompressor.Decompress(h, batches[batch.HeaderSize:h.Size])
			if err != nil {
				return nil, err
			}
			for r, err := range record.All(plain, h) {
				if err != nil {
					return nil, err
				}
				if r.Offset >= next { // the log may start within a batch
					records = append(records, copyRecord(r, index))
				}
			}
			next, batches = h.NextOffset(), batches[h.Size:]
		}
	}
	return records, nil
}

func copyRecord(r record.Record, index int32) Record {
	c := Record{Partition: index, Offset: int64(r.Offset), Key: bytes.Clone(r.Key), Value: bytes.Clone(r.Value)}
	if r.Timestamp != -1 {
		c.Timestamp = time.UnixMilli(r.Timestamp)
	}
	for key, value := range r.Headers() {
		c.Headers = append(c.Headers, Header{string(key), bytes.Clone(value)})
	}
	return c
}
