package node

import (
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/base/clienterr"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

var errKeySettingsNotFenced = clienterr.New("an unreachable node may still accept writes under the old dedup settings")

// touchesKeys reports whether a change may affect a topic's idempotency keys. It does not compare
// values: the retry of a change that timed out must wait for the other nodes too.
func touchesKeys(topic *metadata.Topic, change metadata.Change) bool {
	names := slices.AppendSeq(slices.Clone(change.Unset), maps.Keys(change.Set))
	if change.Replace {
		names = slices.AppendSeq(names, maps.Keys(topic.Settings))
	}
	return slices.ContainsFunc(names, settings.IsKeySetting)
}

func withoutCompaction(policy settings.List) settings.List {
	if policy.Contains(settings.PolicyDelete) {
		return settings.PolicyDelete
	}
	return ""
}

func (n *Node) warnIfKeysPreventCompaction(t *metadata.Topic) {
	if broker := n.settings(); broker.CleanupPolicy.Contains(settings.PolicyCompact) {
		if v := broker.ForTopic(t.Settings); v.Keys.ForbidsCompaction() && v.CleanupPolicy.Contains(settings.PolicyCompact) {
			n.events.Warn("topic is not compacted, because its dedup.by would drop updates; set its cleanup.policy", "topic", t.Name)
		}
	}
}
