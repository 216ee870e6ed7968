package node

import (
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/base/clienterr"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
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

var keySources = [...]keyrules.By{
	settings.KeyByHeader: keyrules.ByHeader, settings.KeyByKey: keyrules.ByKey, settings.KeyByContent: keyrules.ByContent,
}

// keySettings converts a topic's settings of idempotency keys to those of its replicas.
func keySettings(k settings.Keys) keyrules.Settings {
	if k.By == settings.KeyByNone {
		return keyrules.Settings{}
	}
	s := keyrules.Settings{By: keySources[k.By], Header: k.Header, Window: k.Window, WindowMin: k.WindowMin, KeysMax: k.Max}
	if k.RejectMissing {
		s.Missing = keyrules.MissingReject
	}
	if k.RejectConflict {
		s.Conflict = keyrules.ConflictReject
	}
	return s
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
