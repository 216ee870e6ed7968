package metadata

import "github.com/oncemq/oncemq/internal/base/settings"

// MayCompact reports whether the recorded settings of any node make a topic a compacted one. It is
// for tools that have no running node to ask.
func (v *View) MayCompact(t *Topic) bool {
	if IsCoordinatorTopic(t.Name) {
		return false
	}

	for _, b := range v.Brokers() {
		own := v.Settings(b.ID)
		node := settings.Defaults().With(settings.NotedExpiry(own)).With(v.Settings(AllNodes)).With(own)
		if node.ForTopic(t.Settings).CleanupPolicy.Contains(settings.PolicyCompact) {
			return true
		}
	}
	return false
}
