package node

import (
	"context"
	"errors"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// InternalTopic returns a topic of the table in package metadata, creating it if necessary. It
// fails like CreateTopic, or like the topic's Traits.CheckCreate.
func (n *Node) InternalTopic(ctx context.Context, name string) (*metadata.Topic, error) {
	view := n.Topics()
	if topic, ok := view.ByName(name); ok && topic.Internal() {
		return topic, nil
	}

	traits := metadata.TraitsOf(name)
	if traits.CheckCreate != nil {
		if err := traits.CheckCreate(view); err != nil {
			return nil, err
		}
	}

	spec := traits.Spec(&n.cfg.Settings, n.defaultReplication())
	wanted := NewTopic{Name: name, Partitions: spec.Partitions, Replication: spec.Replication, Settings: spec.Settings}
	topic, err := n.createWithAnyName(ctx, wanted, false)

	if errors.Is(err, metadata.ErrTopicExists) { // another request may have been faster
		if topic, ok := n.Topics().ByName(name); ok && topic.Internal() {
			return topic, nil
		}
	}
	return topic, err
}
