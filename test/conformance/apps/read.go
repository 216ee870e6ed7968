package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// This file reads whole topics. It sends its own fetches, because franz-go's consumer does not tell
// when it has reached the end of a log that ends with a gap.

// read returns a topic's committed records by partition, at least up to its present end.
func (c *cluster) read(ctx context.Context, topic string) ([][]*kgo.Record, error) {
	return c.readIsolated(ctx, topic, kgo.ReadCommitted())
}

// readIsolated is read with any isolation level.
func (c *cluster) readIsolated(ctx context.Context, topic string, level kgo.IsolationLevel) ([][]*kgo.Record, error) {
	starts, ends, err := c.bounds(ctx, topic)
	if err != nil {
		return nil, err
	}

	partitions := make([][]*kgo.Record, len(ends))
	for i, end := range ends {
		position := kgo.ProcessFetchPartitionOpts{Topic: topic, Partition: i, Offset: starts[i].Offset, IsolationLevel: level}
		for position.Offset < end.Offset {
			err := await(ctx, func() error {
				records, next, err := c.fetch(ctx, position)
				if err == nil {
					partitions[i] = append(partitions[i], records...)
					position.Offset = next
				}
				return err
			})
			if err != nil {
				return nil, fmt.Errorf("read %s/%d at offset %d: %w", topic, i, position.Offset, err)
			}
		}
	}
	return partitions, nil
}

// bounds returns the log start offset and the end offset of each partition of a topic.
func (c *cluster) bounds(ctx context.Context, topic string) (starts, ends map[int32]kadm.ListedOffset, err error) {
	if ends, err = c.endOffsets(ctx, topic); err != nil {
		return nil, nil, err
	}
	listed, err := c.admin.ListStartOffsets(ctx, topic)
	if err = errors.Join(err, listed.Error()); err != nil {
		return nil, nil, fmt.Errorf("list offsets of %s: %w", topic, err)
	}
	return listed[topic], ends, nil
}

// leader returns the node ID of a partition's leader, and the topic's ID.
func (c *cluster) leader(ctx context.Context, topic string, partition int32) (int32, kadm.TopicID, error) {
	topics, err := c.admin.ListTopicsWithInternal(ctx, topic)
	if err = errors.Join(err, topics.Error()); err != nil {
		return 0, kadm.TopicID{}, fmt.Errorf("describe topic %s: %w", topic, err)
	}

	p, ok := topics[topic].Partitions[partition]
	if !ok || p.Leader < 0 {
		return 0, kadm.TopicID{}, fmt.Errorf("%s/%d has no leader", topic, partition)
	}
	return p.Leader, topics[topic].ID, nil
}

// fetch returns the records of one fetch, and the offset of the next.
func (c *cluster) fetch(ctx context.Context, at kgo.ProcessFetchPartitionOpts) (records []*kgo.Record, next int64, err error) {
	leader, id, err := c.leader(ctx, at.Topic, at.Partition)
	if err != nil {
		return nil, 0, err
	}

	req := rawclient.FetchRequest(rawclient.FetchVersion, rawclient.Topic{Name: at.Topic, ID: id}, at.Partition, batch.Offset(at.Offset), c.fetchWait)
	if at.IsolationLevel == kgo.ReadCommitted() {
		req.IsolationLevel = 1
	}
	resp, err := req.RequestWith(ctx, c.client.Broker(int(leader)))
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return nil, 0, err
	}

	fetched, next := kgo.ProcessFetchPartition(at, &resp.Topics[0].Partitions[0], kgo.DefaultDecompressor(), nil)
	return fetched.Records, next, fetched.Err
}
