package metadata

import (
	"maps"

	"github.com/oncemq/oncemq/internal/base/settings"
)

// Several defaults change with Version6. Below it, every topic has notes with the earlier ones, so
// that no reader of its settings needs the cluster version. The notes follow from that version, so
// commands and snapshots omit them. Finalize leaves a topic those that it keeps, and they are then
// stored like any other note.

// BrokerDefaults returns the notes that give broker settings their defaults at a version.
func (v Version) BrokerDefaults() Settings {
	if v < Version6 {
		return settings.EarlierBrokerDefaults()
	}
	return nil
}

// WithTopicDefaults returns the settings that a topic has at the view's version once it stores
// these. The result must not be modified.
func (v *View) WithTopicDefaults(stored Settings) Settings {
	if v.Version() < Version6 {
		return settings.WithEarlierDefaults(stored)
	}
	return settings.WithKeptDefaults(stored)
}

// updateTopicDefaults gives all topics the defaults of the edit's version.
func (e *edit) updateTopicDefaults() {
	for _, old := range e.All() {
		updated := e.WithTopicDefaults(old.Settings)
		if e.Version() == Version6 {
			updated = withoutEarlierConflictRetention(updated)
		}

		if !maps.Equal(updated, old.Settings) {
			t := e.topic(old.ID)
			t.Settings = updated
			t.SettingsRevision++
		}
	}
}
