package node

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"maps"
	"strconv"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/controller"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
)

// A note is a fact that the metadata stores among the settings of a node, the cluster or a topic,
// under a name with a colon. Every release replicates such a name and ignores it, so a note needs
// no cluster version. Clients can neither see nor change it. The node writes settings.ExpiryNote,
// metadata.KeyLearningNote, keySourceNote and keySecretNote. Other notes mark __dedup_conflicts, a
// mirror, a promoted topic, a restored cluster, and a topic's own defaults.

// keySourceNote holds a topic's keyrules.Settings.SourceRevision.
const keySourceNote = "since:dedup.by"

// keySecretNote holds the keyrules.Secret, in hexadecimal, that a topic's partitions take when they
// first use idempotency keys. A key is then hashed once, and not by each partition that is asked for
// it. A partition keeps the secret that it has, so losing the note costs only speed.
const keySecretNote = "secret:dedup.by"

// withNote returns a copy of a change that also sets a note, unless its value is empty.
func withNote(change metadata.Change, name, value string) metadata.Change {
	if value != "" {
		set := metadata.Settings{name: value}
		maps.Copy(set, change.Set)
		change.Set = set
	}
	return change
}

// keepingNote returns a change that does not remove a note from stored.
func keepingNote(change metadata.Change, stored metadata.Settings, name string) metadata.Change {
	if !change.Replace {
		return change
	}
	return withNote(change, name, stored[name])
}

// noteStaticSettings updates the settings.ExpiryNote of a node that has just registered. A single
// node needs it only for its backups, and so only if it keeps data for longer than the defaults.
func (n *Node) noteStaticSettings(ctx context.Context) error {
	static, noted := n.staticSettings().Expiry(), settings.NotedExpiry(n.Topics().Settings(n.NodeID()))
	if maps.Equal(static, noted) || noted == nil && !n.cluster.multiNode() && len(settings.Inherit(n.Topics().Version().BrokerDefaults(), nil, static)) == 0 {
		return nil
	}
	err := n.AlterNodes(ctx, n.NodeID(), metadata.Change{Set: metadata.Settings{settings.ExpiryNote: settings.FormatExpiry(static)}})
	if err != nil {
		return fmt.Errorf("record static settings: %w", err)
	}
	return nil
}

// noteFirstStart updates the metadata.RestoreNote if a restored cluster starts for the first time.
func (n *Node) noteFirstStart(ctx context.Context) error {
	change, due := n.Topics().FirstStartChange(n.env.Clock.Now().UnixMilli())
	if !due {
		return nil
	}

	if err := n.AlterNodes(ctx, metadata.AllNodes, change); err != nil {
		return fmt.Errorf("record the first start after a restore: %w", err)
	}
	n.env.Logger.Info("first start after a restore; records and committed offsets are kept for a whole retention period")
	return nil
}

// unknownOutcomesMax limits repeatWhileUnknown. An unknown outcome takes a fault during the call.
const unknownOutcomesMax = 10

// repeatWhileUnknown repeats an idempotent change of the metadata while its outcome is unknown.
func repeatWhileUnknown(ctx context.Context, change func(context.Context) error) error {
	for attempt := 1; ; attempt++ {
		if err := change(ctx); attempt == unknownOutcomesMax || !errors.Is(err, controller.ErrOutcomeUnknown) {
			return err
		}
	}
}

// InheritSettings lets the cluster inherit a node's longer retention. Call it before the node is
// removed or its disk replaced, which ends its own say in a poll.
func (n *Node) InheritSettings(ctx context.Context, node int32) error {
	view := n.Topics()
	cluster := view.Settings(metadata.AllNodes)
	before := settings.NotedExpiry(cluster)
	after := settings.Inherit(view.Version().BrokerDefaults(), before, view.Settings(node))
	if maps.Equal(before, after) {
		return nil
	}
	note := settings.FormatExpiry(after)
	err := n.AlterNodes(ctx, metadata.AllNodes, metadata.Change{
		Set: metadata.Settings{settings.ExpiryNote: note}, If: metadata.Settings{settings.ExpiryNote: cluster[settings.ExpiryNote]},
	})
	if err != nil {
		return fmt.Errorf("inherit the settings of node %d: %w", node, err)
	}
	n.events.Warn("settings of a former node replace the defaults for deleting data", "node", node, "inherited", note)
	return nil
}

// noteKeySource returns a change of a topic that also updates the keySourceNote if it changes the
// source of the idempotency keys.
//
// A partition writes its key settings to its log only at the next batch or maintenance. When
// dedup.by goes from key to none and back before that, the settings look unchanged, and only the
// note tells the partition to forget its keys. If other changes overtake this one, the noted
// revision is below the one that this change gets. It is still above that of every change that the
// proposer has seen, such as the one to none, and so above that of the partition's last entry.
func noteKeySource(topic *metadata.Topic, change metadata.Change) metadata.Change {
	after, err := change.Apply(topic.Settings)
	if err != nil || keySettings(settings.TopicKeys(after)).SameSource(keySettings(settings.TopicKeys(topic.Settings))) {
		return keepingNote(change, topic.Settings, keySourceNote)
	}
	return withNote(change, keySourceNote, strconv.FormatUint(topic.SettingsRevision+1, 10))
}

// noteKeyLearning returns a change of a topic that also updates the metadata.KeyLearningNote if stored
// records may get idempotency keys by it.
func noteKeyLearning(view *metadata.View, topic *metadata.Topic, change metadata.Change) metadata.Change {
	stored, err := change.Apply(topic.Settings)
	before, after := keySettings(settings.TopicKeys(topic.Settings)), keySettings(settings.TopicKeys(stored))
	matchesMore := after.By == keyrules.ByHeader && after.IgnoreCase && !before.IgnoreCase

	if err != nil || view.Version() < metadata.Version6 || !after.Enabled() || after.SameSource(before) && !matchesMore {
		return keepingNote(change, topic.Settings, metadata.KeyLearningNote)
	}
	return withNote(change, metadata.KeyLearningNote, strconv.FormatUint(topic.SettingsRevision+1, 10))
}

// keySourceRevision returns the value of a topic's keySourceNote, or 0.
func keySourceRevision(topic *metadata.Topic) uint64 {
	revision, _ := strconv.ParseUint(topic.Settings[keySourceNote], 10, 64)
	return revision
}

// noteKeySecret returns a change of a topic that keeps the keySecretNote, or adds one if the topic
// then has idempotency keys. No query could use it in an internal topic.
func (n *Node) noteKeySecret(topic *metadata.Topic, change metadata.Change) (metadata.Change, error) {
	after, _ := change.Apply(topic.Settings) // the metadata rejects an invalid change
	hasKeys := settings.TopicKeys(after).By != settings.KeyByNone
	if topic.Settings[keySecretNote] != "" || !hasKeys || topic.Internal() {
		return keepingNote(change, topic.Settings, keySecretNote), nil
	}

	var secret keyrules.Secret
	if _, err := io.ReadFull(n.env.Random, secret[:]); err != nil {
		return change, fmt.Errorf("generate the secret of idempotency keys: %w", err)
	}
	return withNote(change, keySecretNote, hex.EncodeToString(secret[:])), nil
}

// topicKeySecret returns the value of a topic's keySecretNote, if it has one.
func topicKeySecret(topic *metadata.Topic) (secret keyrules.Secret, ok bool) {
	decoded, err := hex.DecodeString(topic.Settings[keySecretNote])
	if err != nil || len(decoded) != len(secret) {
		return secret, false
	}
	return keyrules.Secret(decoded), true
}
