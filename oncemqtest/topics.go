package oncemqtest

import (
	"context"
	"fmt"
	"time"
)

// Record is a record that the cluster has committed. The caller owns its slices.
type Record struct {
	Partition int32
	Offset    int64
	// Timestamp is the producer's, in whole milliseconds. It is zero if the record has none.
	Timestamp time.Time
	// Key and Value are nil if they are null.
	Key, Value []byte
	Headers    []Header
}

// Header is a header of a [Record]. Keys may repeat.
type Header struct {
	Key   string
	Value []byte
}

// CreateTopic creates a topic and returns when each of its partitions has a leader. The replication
// factor is default.replication.factor: 3, or the number of nodes if that is lower. CreateTopic
// fails if the topic exists.
func (c *Cluster) CreateTopic(name string, partitions int) {
	c.helper()
	c.call(fmt.Sprintf("CreateTopic(%q, %d)", name, partitions), func(ctx context.Context) error {
		return c.local.CreateTopic(ctx, name, partitions)
	})
}

// Leader returns the ID of the node that leads a partition, and waits for an election if necessary.
// It fails if the partition does not exist, or unless a majority of the nodes and of the
// partition's replicas is running.
func (c *Cluster) Leader(topic string, partition int32) (node int) {
	c.helper()
	c.call(fmt.Sprintf("Leader(%q, %d)", topic, partition), func(ctx context.Context) (err error) {
		node, err = c.local.Leader(ctx, topic, partition)
		return err
	})
	return node
}

// Records returns the records that a consumer would read from a topic now, ordered by partition and
// offset. They include every record that was acknowledged with acks=all. Records waits as
// [Cluster.Leader] does, and holds the whole topic in memory. It fails if the topic does not exist,
// so call [Cluster.CreateTopic] first in a test that polls or that expects no records.
func (c *Cluster) Records(topic string) (records []Record) {
	c.helper()
	c.call(fmt.Sprintf("Records(%q)", topic), func(ctx context.Context) error {
		stored, err := c.local.Records(ctx, topic)
		for _, s := range stored {
			r := Record{Partition: s.Partition, Offset: s.Offset, Timestamp: s.Timestamp, Key: s.Key, Value: s.Value}
			for _, h := range s.Headers {
				r.Headers = append(r.Headers, Header(h))
			}
			records = append(records, r)
		}
		return err
	})
	return records
}
