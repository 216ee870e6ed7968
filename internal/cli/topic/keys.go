package topic

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// This file holds --idempotency-keys, and the warnings of `topic create` and `topic alter` about
// idempotency keys.

const keysHelp = `--idempotency-keys makes the topic store one record for each value of the header idempotency-key.
It sets dedup.by=header, whose defaults --config overrides:

  dedup.window.ms=2592000000      A key is remembered for 30 days.
  dedup.header.match=ignore-case  Idempotency-Key is the same header.
  dedup.scope=topic               A key holds in all partitions. While one partition is
                                  unavailable, the topic accepts no new key.
  dedup.conflict=reject           A record with a known key and another payload is rejected.
  dedup.missing=reject            A record without a key is rejected.

Below cluster version 6, and on a topic that has had keys since then, the defaults are weaker. The
flag then also sets dedup.header.match=ignore-case and dedup.scope=topic, and dedup.conflict=dead-letter
unless conflicts are rejected.`

// manyPartitions is the partition count above which topic scope causes a warning.
const manyPartitions = 32

// interruptWait is the time that a user has to cancel a change after its warning. A question would
// hang scripts that run on a terminal.
const interruptWait = 10 * time.Second

func keysFlag(cmd *cobra.Command, to *bool) {
	cmd.Flags().BoolVar(to, "idempotency-keys", false, "store each idempotency key once in the whole topic")
}

// withRecommendedKeys returns the settings of --idempotency-keys, with those of --config applied.
func withRecommendedKeys(configs map[string]string) map[string]string {
	merged := settings.RecommendedKeys()
	maps.Copy(merged, configs)
	return merged
}

// addProtections adds to set what --idempotency-keys needs on a topic with earlier defaults. after has
// the topic's settings and notes once set applies. What set has already is the user's choice.
func addProtections(set, after map[string]string) {
	if settings.EarlierKeyDefaults(after) == nil {
		return
	}
	for name, value := range settings.TopicKeys(after).MissingProtections() {
		if _, chosen := set[name]; !chosen {
			set[name] = value
		}
	}
}

// planKeys completes the settings of --idempotency-keys, and returns the new topic's settings of
// idempotency keys.
func (o createOptions) planKeys(ctx context.Context, c *cmdutil.Connection) (settings.Keys, error) {
	if settings.TopicKeys(o.configs).By == settings.KeyByNone {
		return settings.TopicKeys(o.configs), nil
	}

	earlier, err := c.HasEarlierDefaults(ctx)
	if err != nil || !earlier {
		return settings.TopicKeys(o.configs), adminclient.Simplify(err)
	}
	if o.keys {
		addProtections(o.configs, settings.WithEarlierDefaults(o.configs))
	}
	return settings.TopicKeys(settings.WithEarlierDefaults(o.configs)), nil
}

// keyChange is what a command does to a topic's idempotency keys.
type keyChange struct {
	topic         string
	set           map[string]string // the settings on the command line
	before, after settings.Keys
	partitions    int  // after the change
	exists        bool // the topic is altered, not created
	grows         bool // partitions are added to an existing topic
	learns        bool // the topic has keys afterward, and its cluster version lets it learn them
}

// forgets reports whether the keys that the topic holds stop counting.
func (k keyChange) forgets() bool {
	was, now := k.before, k.after
	return was.By != settings.KeyByNone && (now.By != was.By || now.By == settings.KeyByHeader && now.Header != was.Header)
}

// moves reports whether resends may go to other partitions than those that hold their keys.
func (k keyChange) moves() bool {
	return k.grows && k.after.By != settings.KeyByNone && !k.after.AcrossPartitions()
}

// checkFlag returns an error if --idempotency-keys would replace keys of another kind.
func (k keyChange) checkFlag() error {
	if !k.forgets() || k.before.By == settings.KeyByHeader {
		return nil
	}
	return fmt.Errorf("--idempotency-keys would make the topic forget its keys, because it has dedup.by=%s: "+
		"add --config dedup.by=%[1]s to keep them, or change dedup.by first", k.before.Source())
}

// warn prints how the change lets duplicates in, and what topic scope costs.
func (k keyChange) warn(n *cmdutil.Reporter) {
	if _, chosen := k.set[settings.KeyBySetting]; !chosen && k.after.By == settings.KeyByNone {
		names := slices.Sorted(maps.Keys(k.set))
		if i := slices.IndexFunc(names, settings.IsKeySetting); i >= 0 {
			n.Printf("warning: %s has no effect, because topic %s has dedup.by=none and stores duplicates", names[i], k.topic)
		}
	}
	was, now := k.before.AcrossPartitions(), k.after.AcrossPartitions()
	switch {
	case k.forgets() && k.learns:
		n.Printf("warning: this change makes topic %s forget its idempotency keys and learn others: "+
			"a resend of a record that is deleted or lacks the new key is stored again", k.topic)
	case k.forgets():
		n.Printf("warning: this change makes topic %s forget its idempotency keys: a resend of an earlier record is stored again", k.topic)
	case k.exists && k.before.By == settings.KeyByNone && k.after.By != settings.KeyByNone && !k.learns:
		n.Printf("warning: below cluster version 6, topic %s does not learn the idempotency keys of records that it already has: "+
			"a resend of one is stored again", k.topic)
	case was && !now:
		n.Printf("warning: with dedup.scope=partition, topic %s stores a resend again if it goes to another partition", k.topic)
	}
	if set := settings.TopicKeys(k.set); set.By == settings.KeyByHeader && set.Header != k.after.Header {
		n.Printf("note: topic %s keeps dedup.header=%s, so producers must put the idempotency key in that header", k.topic, k.after.Header)
	}
	if k.exists && k.before.By == settings.KeyByNone && k.after.By != settings.KeyByNone && k.after.RejectMissing {
		n.Printf("note: topic %s will reject records without an idempotency key; --config dedup.missing=store accepts them", k.topic)
	}
	if now && !was {
		n.Printf("note: with dedup.scope=topic, the topic accepts no new idempotency key while one of its partitions is unavailable, "+
			"and rejects a batch with a key above %d bytes", wire.TopicKeyBytesMax)
	}
	if now && (!was || k.grows) && k.partitions > manyPartitions {
		n.Printf("warning: with dedup.scope=topic, each new key is checked in all %d partitions; more than %d slow down writes considerably",
			k.partitions, manyPartitions)
	}
	if k.moves() {
		advice := "; --config dedup.scope=topic prevents that"
		if k.after.By == settings.KeyByContent {
			advice = ""
		}
		n.Printf("warning: topic %s has idempotency keys, and more partitions make keys move: "+
			"a resend of a record from the last %s that then goes to another partition is stored again%s",
			k.topic, humanize.Duration(k.after.Window), advice)
	}
}

// pauseBefore gives a user who sees the warnings on a terminal the time to cancel an action.
func pauseBefore(ctx context.Context, n *cmdutil.Reporter, action string) error {
	if !n.Terminal {
		return nil
	}
	n.Printf("%s in %v; press Ctrl-C to cancel, or pass --yes to skip this wait", action, interruptWait)
	if !delay.Sleep(ctx, interruptWait) {
		return cmdutil.ErrInterrupted
	}
	return nil
}

// warnIfKeysDiffer warns if a topic that exists already lacks requested settings of idempotency
// keys, because the success of --if-not-exists suggests that it has them. flag means
// --idempotency-keys.
func warnIfKeysDiffer(ctx context.Context, n *cmdutil.Reporter, c *cmdutil.Connection, topic string, requested map[string]string, flag bool) {
	if settings.TopicKeys(requested).By == settings.KeyByNone {
		return
	}
	actual := c.NonDefaultConfigs(ctx, []string{topic})[topic]
	if actual.Err != nil {
		n.Printf("warning: cannot check the idempotency keys of topic %s: %v", topic, actual.Err)
		return
	}
	has := settings.TopicKeys(actual.Value)
	maps.Copy(actual.Value, requested)
	if settings.TopicKeys(actual.Value) != has || flag && lacksProtections(has, requested) {
		n.Printf("warning: topic %s exists without the requested settings of idempotency keys; set them with `oncemq topic alter`", topic)
	}
}

// lacksProtections reports whether a topic is less safe than --idempotency-keys promises, in a setting
// that the command line does not choose.
func lacksProtections(k settings.Keys, set map[string]string) bool {
	for name := range k.MissingProtections() {
		if _, chosen := set[name]; !chosen {
			return true
		}
	}
	return false
}
