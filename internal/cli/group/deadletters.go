package group

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/recordclient/queue"
)

// This file holds the notes and warnings about a share group's dead letters.

// openLettersNote returns what follows a share group's lag, so that a queue with failures does not look
// finished.
func openLettersNote(g *adminclient.Group) string {
	switch {
	case g.OpenUnknown:
		return ", ? open dead letters"
	case g.Open != nil && *g.Open > 0:
		return ", " + humanize.Count(*g.Open, "open dead letter")
	}
	return ""
}

// addOpenLetters counts the open dead letters of the listed share groups.
func addOpenLetters(ctx context.Context, c *cmdutil.Connection, list []adminclient.ListedGroup) {
	var names []string
	for _, g := range list {
		if g.Type == adminclient.ShareType {
			names = append(names, g.Group)
		}
	}

	counted := c.CountLetters(ctx, names)
	for i, g := range list {
		list[i].OpenLetters = counted[g.Group]
	}
}

// deadLetterProblems returns why a topic would not take a group's dead letters, by the rules of
// package deadletter. Nothing else shows that before records fail. It skips the checks whose requests
// fail.
func deadLetterProblems(ctx context.Context, c *cmdutil.Connection, group, topic string) (problems []string) {
	// No topic setting can fix a wrong name.
	switch prefix, known := queue.DeadLetterPrefix(ctx, c.Client); {
	case strings.HasPrefix(topic, prefix):
	case known:
		return []string{fmt.Sprintf("topic %s cannot take dead letters, because its name does not begin with %q (%s); "+
			"give the group a topic such as %[2]s%[1]s", topic, prefix, queue.PrefixSetting)}
	default:
		problems = append(problems, fmt.Sprintf("the name of a dead-letter topic must begin with %q, unless the brokers have another %s", prefix, queue.PrefixSetting))
	}

	names := []string{topic}
	if errors.Is(c.LookupTopics(ctx, names)[topic].Err, kerr.UnknownTopicOrPartition) {
		return append(problems, fmt.Sprintf("the dead-letter topic does not exist; run `oncemq topic create %s %s`", topic, queue.DeadLetterFlags()))
	}

	if readsTopic(ctx, c, group, topic) {
		return append(problems, fmt.Sprintf("the group reads %s, so that cannot be its dead-letter topic; choose another topic", topic))
	}
	if mirrors, _ := c.MirrorStatuses(ctx, topic); mirrors[topic] != nil {
		return append(problems, "the dead-letter topic is a mirror, which is read-only; promote it, or give the group another topic")
	}

	if configs := c.NonDefaultConfigs(ctx, names)[topic]; configs.Err == nil {
		problems = append(problems, deadLetterSettingProblems(topic, configs.Value)...)
	}
	return problems
}

func deadLetterSettingProblems(topic string, configs map[string]string) (problems []string) {
	keys := settings.TopicKeys(configs)
	if keys.By != settings.KeyByNone && keys.By != settings.KeyByHeader {
		problems = append(problems, fmt.Sprintf("the topic takes no dead letters while it has dedup.by=%s, which would drop those of different records; "+
			"set it to header or none, or give the group another topic", keys.Source()))
	}

	if !strings.EqualFold(configs[settings.DeadLetterQueueSetting], "true") {
		flags := queue.DeadLetterFlags()
		if keys.By != settings.KeyByNone { // another header would make the topic forget its keys
			flags = "--config " + settings.DeadLetterQueueSetting + "=true"
		}
		problems = append(problems, fmt.Sprintf("the topic does not take dead letters yet; run `oncemq topic alter %s %s`", topic, flags))
	}

	if strings.Contains(configs["cleanup.policy"], "compact") {
		problems = append(problems, "the topic is compacted, so it takes only dead letters with a key, and keeps only the last one of each key")
	}
	return problems
}

// readsTopic reports whether a group is known to have offsets or an assignment in a topic.
func readsTopic(ctx context.Context, c *cmdutil.Connection, group, topic string) bool {
	ctx, cancel := context.WithTimeout(ctx, cmdutil.OptionalTimeout)
	defer cancel()

	g := c.DescribeGroups(ctx, adminclient.OneGroup(group))[group].Value
	return slices.ContainsFunc(g.Partitions, func(p adminclient.GroupPartition) bool { return p.Topic == topic })
}

// omitsCopies reports whether dead letters will lack their records' keys and values, although the
// command line does not ask for that.
func (o alteredGroup) omitsCopies(ctx context.Context, c *cmdutil.Connection) bool {
	if _, chosen := o.Set[settings.DeadLetterCopySetting]; chosen {
		return false
	}
	if slices.Contains(o.Reset, settings.DeadLetterCopySetting) {
		return true
	}

	ctx, cancel := context.WithTimeout(ctx, cmdutil.OptionalTimeout)
	defer cancel()
	configs, _ := c.GroupConfigs(ctx, o.Group)
	return strings.EqualFold(adminclient.GroupConfigValue(configs, settings.DeadLetterCopySetting), "false")
}

// confirmDroppedRecords warns and asks if the change removes the dead-letter topic while records
// await their dead letters, or may do so.
func (o alteredGroup) confirmDroppedRecords(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	topic, set := o.Set[settings.DeadLetterTopicSetting]
	if removes := set && topic == "" || slices.Contains(o.Reset, settings.DeadLetterTopicSetting); !removes {
		return nil
	}

	waiting, known := waitingDeadLetters(ctx, c, o.Group, func(adminclient.GroupPartition) bool { return true })
	records := cmdutil.FormatRecords(waiting)
	switch {
	case !known:
		records = "an unknown number of records"
	case waiting == 0:
		return nil
	}
	env.Reporter().Printf("warning: removing the dead-letter topic drops %s whose dead letters are not written yet; "+
		"to keep them, repair that topic or name another one", records)

	if o.yes || o.DryRun {
		return nil
	}
	return env.Confirm(ctx, fmt.Sprintf("Remove the dead-letter topic of group %s, and drop %s?", escape.Name(o.Group), records))
}

// warnOfLostDeadLetters warns if a share group that starts anew in some partitions has records there
// that await their dead letters.
func warnOfLostDeadLetters(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection, group string, partitions []adminclient.TopicPartition) {
	ctx, cancel := context.WithTimeout(ctx, cmdutil.OptionalTimeout)
	defer cancel()

	waiting, _ := waitingDeadLetters(ctx, c, group, func(p adminclient.GroupPartition) bool {
		return slices.Contains(partitions, adminclient.TopicPartition{Topic: p.Topic, Partition: p.Partition})
	})
	if waiting > 0 {
		env.Reporter().Printf("warning: the dead letters of %s are not written yet, and this change discards them",
			cmdutil.FormatRecords(waiting))
	}
}

// waitingDeadLetters returns how many of a group's records in the selected partitions await their dead
// letters. The broker leaves out the topics that the user may not describe.
func waitingDeadLetters(ctx context.Context, c *cmdutil.Connection, group string, selected func(adminclient.GroupPartition) bool) (records int64, known bool) {
	g := c.DescribeGroups(ctx, adminclient.OneGroup(group))[group]
	if g.Err != nil {
		return 0, errors.Is(g.Err, adminclient.ErrNoGroup)
	}

	known = !g.Value.IsShare() || len(g.Value.Partitions) > 0
	for _, p := range g.Value.Partitions {
		switch {
		case !selected(p):
		case p.DeadLetters != nil:
			records += *p.DeadLetters
		case g.Value.IsShare() && (p.Err != nil || p.HasOffset()):
			known = false
		}
	}
	return records, known
}
