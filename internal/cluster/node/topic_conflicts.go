package node

import (
	"context"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/deadletter"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
)

func (n *Node) newDeadLetters() *deadletter.Service {
	return deadletter.New(deadletter.Config{
		Node:          n,
		Hub:           n.cfg.Calls,
		Decompression: &n.keys.queues[keydedup.JobRewrite],
		Codecs:        &n.keys.codecs,
		Memory:        n.cfg.Memory,
	})
}

// DeadLetters returns the service that writes the node's conflicts and dead letters.
func (n *Node) DeadLetters() *deadletter.Service { return n.keys.letters }

// ConflictsTopic returns __dedup_conflicts, creating it if necessary. It fails like CreateTopic, or
// with metadata.ErrInvalidSetting if an ordinary topic has the name.
func (n *Node) ConflictsTopic(ctx context.Context) (*metadata.Topic, error) {
	topic, err := n.InternalTopic(ctx, metadata.ConflictsTopic)
	if blocked := n.Topics().CheckConflictsName(); blocked != nil {
		return nil, blocked
	}
	if err != nil {
		return nil, fmt.Errorf("create %s: %w", metadata.ConflictsTopic, err)
	}
	return topic, nil
}

// prepareConflictsTopic creates __dedup_conflicts if a topic is about to get settings that need it.
// A crash in between therefore leaves only an unused internal topic.
func (n *Node) prepareConflictsTopic(ctx context.Context, s metadata.Settings, validateOnly bool) (err error) {
	switch {
	case !s.NeedConflictsTopic():
	case validateOnly:
		err = n.Topics().CheckConflictsName()
	default:
		_, err = n.ConflictsTopic(ctx)
	}
	return err
}

// checkConflictsName keeps an ordinary topic from taking the name of __dedup_conflicts while that
// is needed. The name is not reserved otherwise, because earlier releases allowed it.
func (n *Node) checkConflictsName(t NewTopic) error {
	if !metadata.BlocksConflictsTopic(t.Name) {
		return nil
	}

	view := n.Topics()
	keeps := func(s metadata.Settings) bool {
		keys := settings.TopicKeys(s)
		rejects := keys.By != settings.KeyByNone && keys.Conflict == settings.KeyConflictReject
		return s.NeedConflictsTopic() || rejects && view.KeepsRejectedConflicts()
	}
	if keeps(t.Settings) || slices.ContainsFunc(view.All(), func(other *metadata.Topic) bool { return keeps(other.Settings) }) {
		return fmt.Errorf("%w: %q is reserved for brokers while a topic has dedup.conflict=reject or dead-letter", metadata.ErrInvalidName, t.Name)
	}
	return nil
}
