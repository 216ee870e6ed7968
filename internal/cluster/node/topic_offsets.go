package node

import (
	"context"
	"errors"
	"strconv"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// offsetsMessageBytes is max.message.bytes of __consumer_offsets. One record holds all members of a
// consumer group, and package classic uses up to this size.
const offsetsMessageBytes = 32 << 20

// offsetsMessageBytesMin is the default max.message.bytes.
const offsetsMessageBytesMin = 1048588

// emptyReplicaBytes is the disk space that a new replica takes: a block each for its directory,
// segment, index and snapshot.
const emptyReplicaBytes = 16 << 10

// OffsetsTopic returns __consumer_offsets, creating it if necessary. The topic has no time or size
// retention; the coordinators delete outdated records. Errors are those of CreateTopic.
func (n *Node) OffsetsTopic(ctx context.Context) (*metadata.Topic, error) {
	if topic, ok := n.Topics().ByName(metadata.OffsetsTopic); ok {
		return topic, nil
	}
	return n.internalTopic(ctx, metadata.OffsetsTopic, n.cfg.Settings.OffsetsPartitions, metadata.Settings{
		"retention.ms": "-1", "retention.bytes": "-1",
		"segment.bytes":     strconv.FormatInt(n.cfg.Settings.OffsetsSegmentBytes, 10),
		"max.message.bytes": strconv.Itoa(offsetsMessageBytes),
	})
}

// internalTopic creates a topic with offsets.topic.replication.factor, or returns the existing one.
func (n *Node) internalTopic(ctx context.Context, name string, partitions int32, settings metadata.Settings) (*metadata.Topic, error) {
	replication := n.cfg.Settings.OffsetsReplication
	if replication < 0 {
		replication = n.defaultReplication()
	}
	topic, err := n.createWithAnyName(ctx, NewTopic{Name: name, Partitions: partitions, Replication: replication, Settings: settings}, false)
	if errors.Is(err, metadata.ErrTopicExists) { // created concurrently
		if topic, ok := n.Topics().ByName(name); ok {
			return topic, nil
		}
	}
	return topic, err
}

// OffsetsHeadroom returns the free bytes that new writes to __consumer_offsets may use. These
// continue below the low-water mark, so that consumers can read what must then be deleted.
func (n *Node) OffsetsHeadroom() int64 { return n.space.Headroom() }

// OffsetsBatchLimit returns max.message.bytes of __consumer_offsets, or 0 if it does not exist. It
// is 16 MiB if release 0.1.0 created the topic, and that release must be able to rewrite every
// record after a rollback. A limit below the default is meant for clients' batches and does not
// count, since it would keep groups from forming.
func (n *Node) OffsetsBatchLimit() int {
	topic, ok := n.Topics().ByName(metadata.OffsetsTopic)
	if !ok {
		return 0
	}
	return max(n.settings().ForTopic(topic.Settings).MessageBytes, offsetsMessageBytesMin)
}

// offsetsHost is the host of a replica of __consumer_offsets.
type offsetsHost struct{ *host }

// DiskFull implements partition.Host.
func (h offsetsHost) DiskFull() bool { return h.node.OffsetsHeadroom() <= 0 }

// ClaimSpace implements partition.Host.
func (h offsetsHost) ClaimSpace(bytes int) bool { return h.node.space.Claim(int64(bytes)) }

// Changed returns a channel that is closed when this node next learns of a leadership change or a
// topic deletion.
func (n *Node) Changed() <-chan struct{} { return n.leaders.Changed() }
