package node

import (
	"context"
	"errors"
	"strconv"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// offsetsMessageBytes is max.message.bytes of __consumer_offsets: one record has all members of a group, and package group lets them
// have less than that.
const offsetsMessageBytes = 16 << 20

// OffsetsTopic returns the topic in which consumer groups are kept, which is created when there is none. Nothing in it is deleted
// for its age or size: what is outdated the coordinators remove. Errors are as of CreateTopic.
func (n *Node) OffsetsTopic(ctx context.Context) (*metadata.Topic, error) {
	if topic, ok := n.Topics().ByName(metadata.OffsetsTopic); ok {
		return topic, nil
	}
	settings := &n.cfg.Settings
	replication := settings.OffsetsReplication
	if replication < 0 {
		replication = n.defaultReplication()
	}
	topic, err := n.createTopic(ctx, NewTopic{
		Name: metadata.OffsetsTopic, Partitions: settings.OffsetsPartitions, Replication: replication,
		Settings: map[string]string{
			"retention.ms": "-1", "retention.bytes": "-1",
			"segment.bytes":     strconv.FormatInt(settings.OffsetsSegmentBytes, 10),
			"max.message.bytes": strconv.Itoa(offsetsMessageBytes),
		},
	}, false)
	if errors.Is(err, metadata.ErrTopicExists) { // by now
		if topic, ok := n.Topics().ByName(metadata.OffsetsTopic); ok {
			return topic, nil
		}
	}
	return topic, err
}

// Changed returns a channel that is closed when next what this node knows changes of who leads a partition, or whether that exists.
func (n *Node) Changed() <-chan struct{} { return n.leaders.Changed() }
