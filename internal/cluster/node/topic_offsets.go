package node

import (
	"context"
	"errors"
	"strconv"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// offsetsMessageBytes is max.message.bytes of the coordinators' topics. One record holds all
// members of a consumer group, and package classic uses up to this size.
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
	return n.internalTopic(ctx, metadata.OffsetsTopic, n.cfg.Settings.OffsetsPartitions, n.cfg.Settings.OffsetsReplication, metadata.Settings{
		"retention.ms": "-1", "retention.bytes": "-1",
		"segment.bytes":     strconv.FormatInt(n.cfg.Settings.OffsetsSegmentBytes, 10),
		"max.message.bytes": strconv.Itoa(offsetsMessageBytes),
	})
}

// TransactionsTopic returns __transaction_state, creating it if necessary. It is like OffsetsTopic,
// but fails with txn.ErrDisabled if the topic does not exist and transactions.enable is false.
func (n *Node) TransactionsTopic(ctx context.Context) (*metadata.Topic, error) {
	view, s := n.Topics(), &n.cfg.Settings
	if topic, ok := view.ByName(metadata.TransactionsTopic); ok {
		return topic, nil
	}
	if !view.TransactionsEnabled() {
		return nil, txn.ErrDisabled
	}
	return n.internalTopic(ctx, metadata.TransactionsTopic, s.TransactionsPartitions, s.TransactionsReplication, metadata.Settings{
		"retention.ms": "-1", "retention.bytes": "-1",
		"segment.bytes":       strconv.FormatInt(s.TransactionsSegmentBytes, 10),
		"max.message.bytes":   strconv.Itoa(offsetsMessageBytes),
		"min.insync.replicas": strconv.Itoa(min(s.TransactionsMinInSync, int(n.internalReplication(s.TransactionsReplication)))),
	})
}

// internalReplication resolves the configured replication factor of an internal topic.
func (n *Node) internalReplication(configured int16) int16 {
	if configured < 0 {
		return n.defaultReplication()
	}
	return configured
}

// internalTopic creates a topic, or returns the existing one.
func (n *Node) internalTopic(ctx context.Context, name string, partitions int32, replication int16, settings metadata.Settings) (*metadata.Topic, error) {
	topic, err := n.createWithAnyName(ctx, NewTopic{Name: name, Partitions: partitions, Replication: n.internalReplication(replication), Settings: settings}, false)
	if errors.Is(err, metadata.ErrTopicExists) { // created concurrently
		if topic, ok := n.Topics().ByName(name); ok {
			return topic, nil
		}
	}
	return topic, err
}

// OffsetsHeadroom returns the free bytes that new writes to the coordinators' topics may use. These
// continue below the low-water mark, so that transactions can end, and consumers can read what must
// then be deleted.
func (n *Node) OffsetsHeadroom() int64 { return n.space.Headroom() }

// DiskFull reports whether the disk is below its low-water mark, so that produce requests fail.
func (n *Node) DiskFull() bool { return n.space.Full() }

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

// offsetsHost is the host of a replica of __consumer_offsets or __transaction_state.
type offsetsHost struct{ *host }

// DiskFull implements partition.Host.
func (h offsetsHost) DiskFull() bool { return h.node.OffsetsHeadroom() <= 0 }

// Conditions implements partition.Host. The transaction coordinator begins no transaction while
// Node.DiskFull holds, although its partition still stores batches.
func (h offsetsHost) Conditions(bool) raftgroup.Conditions {
	if !h.node.DiskFull() {
		return 0
	}

	topic, ok := h.node.Topics().ByID(h.id.Topic)
	return raftgroup.DiskLow.If(ok && topic.Name == metadata.TransactionsTopic)
}

// ClaimSpace implements partition.Host.
func (h offsetsHost) ClaimSpace(bytes int) bool { return h.node.space.Claim(int64(bytes)) }

// Changed returns a channel that is closed when this node next learns of a leadership change or a
// topic deletion.
func (n *Node) Changed() <-chan struct{} { return n.leaders.Changed() }
