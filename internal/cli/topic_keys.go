package cli

import (
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/base/settings"
)

// This file warns about valid changes of a topic after which duplicates are stored.

// warnIfKeysMove warns about adding partitions to a topic with idempotency keys. configs are its
// non-default settings after the change.
func warnIfKeysMove(n *reporter, topic string, configs map[string]string) {
	if keys := settings.TopicKeys(configs); keys.By != settings.KeyByNone {
		n.printf("warning: topic %s has idempotency keys, and more partitions make keys move: "+
			"a resend of a record from the last %s that now goes to another partition is stored again", topic, formatWindow(keys.Window.Milliseconds()))
	}
}

// warnIfKeysAreOff warns if set has settings of idempotency keys that have no effect under configs,
// which are all of the topic's non-default settings.
func warnIfKeysAreOff(n *reporter, topic string, set, configs map[string]string) {
	if _, chosen := set[settings.KeyBySetting]; chosen || settings.TopicKeys(configs).By != settings.KeyByNone {
		return
	}
	names := slices.Sorted(maps.Keys(set))
	if i := slices.IndexFunc(names, settings.IsKeySetting); i >= 0 {
		n.printf("warning: %s has no effect, because topic %s has dedup.by=none and stores duplicates", names[i], topic)
	}
}

// touchesKeys reports whether the change names a setting of idempotency keys.
func (o AlterTopicOptions) touchesKeys() bool {
	return slices.ContainsFunc(slices.AppendSeq(slices.Clone(o.Reset), maps.Keys(o.Set)), settings.IsKeySetting)
}

// warnAboutKeys warns about a change of the settings of idempotency keys. before are the topic's
// non-default settings.
func (o AlterTopicOptions) warnAboutKeys(n *reporter, before map[string]string) {
	after := maps.Clone(before)
	maps.DeleteFunc(after, func(name, _ string) bool { return slices.Contains(o.Reset, name) })
	maps.Copy(after, o.Set)
	warnIfKeysAreOff(n, o.Topic, o.Set, after)
	was, now := settings.TopicKeys(before), settings.TopicKeys(after)
	if was.By != settings.KeyByNone && (now.By != was.By || now.By == settings.KeyByHeader && now.Header != was.Header) {
		n.printf("warning: this change makes topic %s forget its idempotency keys: a resend of an earlier record is stored again", o.Topic)
	}
}
