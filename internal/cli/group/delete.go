package group

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// deleteOptions is the command line of `group delete`.
type deleteOptions struct {
	names    []string // without duplicates
	ifExists bool     // a missing group is not an error
	yes      bool     // skip the confirmation prompt
	json     bool
}

const deleteHelp = `Delete consumer groups or share groups with all their offsets. This cannot be undone: if stdin is a
terminal, the command asks for confirmation unless --yes is given. Consumers that join later start
as a new group. A share group's waiting dead letters are not written.

A group's settings are kept; "oncemq group alter --delete-config" removes them. Unless those say
otherwise, a share group gets every record again once a member joins.

A group with members cannot be deleted; stop them first. A failure does not affect the other groups.

With --topic, only the group's offsets in those topics are deleted. A share group must have no
members for that, and its offsets are deleted in whole topics.

With --idle, the command selects the consumer groups that have had no member and no commit for that
long. It prints them with their lag, and asks; without a terminal it needs --yes. A group that is
active again before its deletion is kept, which causes exit code 1. Share groups are never selected.
A consumer that assigns partitions itself is no member, so it looks idle while it commits nothing.

` + cmdutil.ClientHelp

func deleteCommand() *cobra.Command {
	var o deleteOptions
	var topics []string
	var idle string
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "delete (GROUP... | --idle TIME)",
		Short: "Delete groups or some of their offsets",
		Long:  deleteHelp,
		Example: `  # the group no longer reads this topic
  oncemq group delete billing --topic payments
  # in a script that may run again
  oncemq group delete billing --if-exists
  # see which groups were abandoned, and what they have not read
  oncemq group delete --idle 30d --dry-run`,
		Args: func(cmd *cobra.Command, args []string) error {
			if !cmd.Flags().Changed("idle") {
				return cmdutil.AtLeastOne("group")(cmd, args)
			}
			if len(args) > 0 {
				return errors.New("--idle selects the groups, so none may be named")
			}
			return nil
		},
		ValidArgsFunction: cmdutil.CompleteGroups,
	}
	flags := cmd.Flags()
	client := cmdutil.ClientFlags(cmd)
	cmdutil.YesFlag(cmd, &o.yes)
	topicFlag(cmd, &topics, "delete only offsets in `TOPIC[:PARTITION,...]`; may be repeated")
	flags.BoolVar(&o.ifExists, "if-exists", false, "succeed if a group does not exist")
	flags.StringVar(&idle, "idle", "", "delete the consumer groups that have been idle for at least `TIME`, such as 30d")
	flags.BoolVar(&dryRun, "dry-run", false, "with --idle, only print the groups")
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		o.names = args
		if _, err := client.Load(); err != nil {
			return err
		}
		if flags.Changed("idle") {
			if err := cmdutil.ExclusiveFlags(cmd, "idle", "topic", "if-exists"); err != nil {
				return err
			}
			selected := deleteIdleOptions{dryRun: dryRun, yes: o.yes, json: o.json}
			if selected.idle, err = cmdutil.ParseFlag("--idle", idle, parseIdle); err != nil {
				return err
			}
			return client.Run(selected.run)
		}
		if dryRun {
			return errors.New("--dry-run needs --idle")
		}
		if len(topics) == 0 {
			return client.Run(o.run)
		}
		if err := errors.Join(cmdutil.ExclusiveFlags(cmd, "topic", "if-exists"), cmdutil.ExactlyOne("group")(cmd, args)); err != nil {
			return err
		}
		offsets := deleteOffsetsOptions{group: args[0], yes: o.yes, json: o.json}
		if offsets.topics, err = cmdutil.ParseFlag("--topic", topics, parseTopicPartitions); err != nil {
			return err
		}
		return client.Run(offsets.run)
	}
	return cmd
}

// run deletes groups with their offsets and prints the result for each. A failure does not
// stop the other deletions and is returned at the end.
func (o deleteOptions) run(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	if !o.yes {
		if err := env.Confirm(ctx, "Permanently delete "+strings.Join(o.names, ", ")+" with all committed offsets?"); err != nil {
			return err
		}
	}
	set := adminclient.GroupSet{adminclient.AnyCoordinator: o.names}
	responses := adminclient.AskCoordinators(ctx, c.Client, kmsg.ACLOperationDelete, set, func(ctx context.Context, page []string) (adminclient.Results[string, string], error) {
		deleted, err := c.Admin.DeleteGroups(ctx, page...)
		got := make(adminclient.Results[string, string], len(page))
		for name, response := range deleted {
			got[name] = adminclient.Result[string]{Value: response.ErrMessage, Err: response.Err}
		}
		return got, err
	})
	list := make([]cmdutil.Deletion, 0, len(o.names))
	for _, name := range o.names {
		r := responses[name]
		g := cmdutil.Deletion{Group: name, Deleted: r.Err == nil}
		if !g.Deleted && !(o.ifExists && errors.Is(r.Err, kerr.GroupIDNotFound)) {
			g.Err = groupError(r.Err, r.Value)
		}
		list = append(list, g)
	}
	return cmdutil.PrintDeleted(env, list, o.json)
}

// groupError explains why a group or offset was not deleted. text is the broker's error message.
func groupError(err error, text string) error {
	switch {
	case errors.Is(err, kerr.GroupIDNotFound):
		return adminclient.ErrNoGroup
	case errors.Is(err, kerr.NonEmptyGroup):
		return errors.New("it has active members; stop them first (`oncemq group describe` lists them)")
	case errors.Is(err, kerr.GroupSubscribedToTopic):
		return errors.New("the group is subscribed to the topic; stop its members first")
	case errors.Is(err, kerr.PolicyViolation):
		return adminapi.ErrCheckpointsNeeded
	}
	return adminclient.BrokerError(err, text)
}

// deleteOffsetsOptions is the command line of `group delete --topic`.
type deleteOffsetsOptions struct {
	group  string
	topics []topicPartitions
	yes    bool // skip the confirmation prompt
	json   bool
}

// run deletes committed offsets of a group and prints the result for each. A consumer group may
// have members, but none that subscribe to the topic.
func (o deleteOffsetsOptions) run(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	// A group's type is known even if its members read a topic that the user may not describe.
	g := c.GroupMembers(ctx, adminclient.OneGroup(o.group))[o.group]
	if g.Value.Type == "" && !errors.Is(g.Err, adminclient.ErrNoGroup) {
		return fmt.Errorf("fetch offsets of group %s: %w", escape.Name(o.group), adminclient.Simplify(g.Err))
	}

	share := g.Value.IsShare()
	committed, err := fetchCommitted(ctx, c, o.group, share)
	if err != nil {
		return err
	}
	var set kadm.TopicsSet
	for _, t := range o.topics {
		if share && len(t.Partitions) > 0 {
			return fmt.Errorf("the offsets of a share group are deleted in whole topics: use --topic %s, or `oncemq group reset`", t.Topic)
		}
		if len(t.Partitions) == 0 {
			t.Partitions = slices.Collect(maps.Keys(committed[t.Topic]))
		}
		if len(t.Partitions) == 0 {
			return fmt.Errorf("group %s has no committed offset in topic %s: see `oncemq group describe %[1]s`", o.group, t.Topic)
		}
		set.Add(t.Topic, t.Partitions...)
	}
	var partitions []adminclient.TopicPartition
	for _, t := range set.Sorted() {
		partitions = append(partitions, adminclient.PartitionsOf(t.Topic, t.Partitions)...)
	}

	if share {
		warnOfLostDeadLetters(ctx, env, c, o.group, partitions)
	}
	if !o.yes {
		if err := env.Confirm(ctx, fmt.Sprintf("Delete offsets of group %s in %s?", o.group, strings.Join(set.Sorted().Topics(), ", "))); err != nil {
			return err
		}
	}

	remove := o.deleteCommitted
	if share {
		remove = o.deleteStartOffsets
	}
	responses := remove(ctx, c, partitions)

	list := make([]cmdutil.Deletion, len(partitions))
	for i, p := range partitions {
		err := responses[p].Err
		list[i] = cmdutil.Deletion{Group: o.group, Topic: p.Topic, Partition: &p.Partition, Deleted: err == nil, Err: groupError(err, "")}
	}
	return cmdutil.PrintDeleted(env, list, o.json)
}

type partitionResults = adminclient.Results[adminclient.TopicPartition, struct{}]

func (o deleteOffsetsOptions) deleteCommitted(ctx context.Context, c *cmdutil.Connection, partitions []adminclient.TopicPartition) partitionResults {
	return c.AskInCommitPages(ctx, kmsg.ACLOperationDelete, o.group, partitions, func(ctx context.Context, page []adminclient.TopicPartition) (partitionResults, error) {
		responses, err := c.Admin.DeleteOffsets(ctx, o.group, adminclient.ByTopic(page).IntoSet())
		got := make(partitionResults, len(page))
		for topic, errs := range responses {
			for partition, err := range errs {
				got[adminclient.TopicPartition{Topic: topic, Partition: partition}] = adminclient.Result[struct{}]{Err: err}
			}
		}
		return got, err
	})
}

func (o deleteOffsetsOptions) deleteStartOffsets(ctx context.Context, c *cmdutil.Connection, partitions []adminclient.TopicPartition) partitionResults {
	byTopic := c.DeleteStartOffsets(ctx, o.group, adminclient.ByTopic(partitions).Topics())
	got := make(partitionResults, len(partitions))
	for _, p := range partitions {
		got[p] = byTopic[p.Topic]
	}
	return got
}
