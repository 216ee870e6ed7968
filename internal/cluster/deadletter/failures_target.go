package deadletter

import (
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// findTarget returns the topic with a name, if it may take the failures of source.
func findTarget(view *metadata.View, broker *settings.Values, name string, source *metadata.Topic) (*metadata.Topic, error) {
	target, exists := view.ByName(name)
	switch {
	case !exists:
		return nil, errors.New("the topic does not exist: create it with errors.deadletterqueue.group.enable=true")
	case target.ID == source.ID:
		return nil, errors.New("the records are from this topic, and would fail in a loop: give the group another topic")
	}
	return target, checkTarget(broker, target)
}

// checkTarget returns why a topic takes no failures of share groups, or nil.
func checkTarget(broker *settings.Values, t *metadata.Topic) error {
	keys := settings.TopicKeys(t.Settings)
	switch {
	case t.Internal():
		return errors.New("the topic is internal: give the group another topic")
	case t.IsMirror():
		return errors.New("the topic is a mirror: promote it, or give the group another topic")
	case t.HandedOverTo() != "":
		return t.CheckHandover()
	case keys.By != settings.KeyByNone && keys.By != settings.KeyByHeader:
		return fmt.Errorf("dedup.by=%s would drop the dead letters of different records: set it to header or none",
			keys.Source())
	}
	return broker.CheckDeadLetterQueue(t.Name, t.Settings)
}
