package node

import (
	"context"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/deadletter"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

func (n *Node) newDeadLetters() *deadletter.Service {
	return deadletter.New(deadletter.Config{
		Node:          n,
		Hub:           n.cfg.Calls,
		Decompression: &n.keys.queues[partition.KeyRewrite],
		Codecs:        &n.keys.codecs,
		Memory:        n.cfg.Memory,
	})
}

// DeadLetters returns the service that writes the node's dead letters.
func (n *Node) DeadLetters() *deadletter.Service { return n.keys.letters }

// DeadLetterTopic returns __dedup_conflicts, creating it if necessary. It fails like CreateTopic, or
// with metadata.ErrInvalidSetting if an ordinary topic has the name.
func (n *Node) DeadLetterTopic(ctx context.Context) (*metadata.Topic, error) {
	topic, err := n.InternalTopic(ctx, metadata.DeadLetterTopic)
	if blocked := n.Topics().CheckDeadLetterName(); blocked != nil {
		return nil, blocked
	}
	if err != nil {
		return nil, fmt.Errorf("create %s: %w", metadata.DeadLetterTopic, err)
	}
	return topic, nil
}

// prepareDeadLetters creates __dedup_conflicts if a topic is about to get settings that need it. A
// crash in between therefore leaves only an unused internal topic.
func (n *Node) prepareDeadLetters(ctx context.Context, s metadata.Settings, validateOnly bool) (err error) {
	switch {
	case !s.NeedDeadLetters():
	case validateOnly:
		err = n.Topics().CheckDeadLetterName()
	default:
		_, err = n.DeadLetterTopic(ctx)
	}
	return err
}

// checkDeadLetterName keeps an ordinary topic from taking the name of __dedup_conflicts while that is
// needed. The name is not reserved otherwise, because earlier releases allowed it.
func (n *Node) checkDeadLetterName(t NewTopic) error {
	needs := func(other *metadata.Topic) bool { return other.Settings.NeedDeadLetters() }
	if metadata.BlocksDeadLetters(t.Name) && (metadata.Settings(t.Settings).NeedDeadLetters() || slices.ContainsFunc(n.Topics().All(), needs)) {
		return fmt.Errorf("%w: %q is reserved for brokers while a topic has dedup.conflict=dead-letter", metadata.ErrInvalidName, t.Name)
	}
	return nil
}
