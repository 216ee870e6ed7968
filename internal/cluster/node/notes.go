package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strconv"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/controller"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// A note is a fact that the metadata stores among the settings of a node or topic, under a name with
// a colon. Every release replicates such a name and ignores it, so a note needs no cluster version.
// Clients can neither see nor change it.
const (
	// staticSettingsNote holds a node's expirySettings as JSON. They count while the node is down.
	staticSettingsNote = "static:expiry"
	// keySourceNote holds a topic's keyrules.Settings.SourceRevision.
	keySourceNote = "since:dedup.by"
)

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

// noteStaticSettings updates the staticSettingsNote of a cluster node that has just registered.
func (n *Node) noteStaticSettings(ctx context.Context) error {
	text, err := json.Marshal(expirySettings(&n.cfg.Settings))
	if err == nil && n.cluster.multiNode() && n.Topics().Settings(n.NodeID())[staticSettingsNote] != string(text) {
		err = n.AlterNodes(ctx, n.NodeID(), withNote(metadata.Change{}, staticSettingsNote, string(text)))
	}
	if errors.Is(err, controller.ErrOutcomeUnknown) {
		return n.noteStaticSettings(ctx)
	}
	if err != nil {
		return fmt.Errorf("record static settings: %w", err)
	}
	return nil
}

// notedStaticSettings returns the expirySettings of a node's last start. It returns nil for a node
// that has run only releases up to 0.2.0.
func notedStaticSettings(view *metadata.View, node int32) (static map[string]string) {
	_ = json.Unmarshal([]byte(view.Settings(node)[staticSettingsNote]), &static) // fails without a note
	return static
}

// noteKeySource returns a change of a topic that also updates the keySourceNote if it changes the
// source of the idempotency keys.
//
// A partition writes its key settings to its log only at the next batch or maintenance. When
// dedup.by goes from key to none and back before that, the settings look unchanged, and only the note
// tells the partition to forget its keys. If other changes overtake this one, the noted revision is
// below the one that this change gets. It is still above that of every change that the proposer has
// seen, such as the one to none, and so above that of the partition's last entry.
func noteKeySource(topic *metadata.Topic, change metadata.Change) metadata.Change {
	after, err := change.Apply(topic.Settings)
	if err != nil || keySettings(settings.TopicKeys(after)).SameSource(keySettings(settings.TopicKeys(topic.Settings))) {
		return keepingNote(change, topic.Settings, keySourceNote)
	}
	return withNote(change, keySourceNote, strconv.FormatUint(topic.SettingsRevision+1, 10))
}

// keySourceRevision returns the value of a topic's keySourceNote, or 0.
func keySourceRevision(topic *metadata.Topic) uint64 {
	revision, _ := strconv.ParseUint(topic.Settings[keySourceNote], 10, 64)
	return revision
}
