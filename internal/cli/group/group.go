// Package group implements `oncemq group`, which manages consumer groups and share groups.
//
// The commands request long lists in pages, from the coordinators (see package adminclient). They
// print what they get, and return what is missing as one error at the end.
package group

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// Command returns `oncemq group`.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "group",
		Short: "Manage consumer groups and share groups",
		Long: `Manage consumer groups and share groups. A name belongs to one or the other.

In a consumer group, each partition is read by one member. The group commits its offset in each
partition, so when a member stops, another resumes from there. "oncemq consume TOPIC --group GROUP"
joins one.

A share group reads a topic as a queue. Each record is locked to one member until that member accepts,
releases or rejects it. "oncemq group create" sets one up so that no record is lost, and
"oncemq consume TOPIC --share-group GROUP" joins one.

A killed consumer remains a member until its session times out, after 45 s with most clients.`,
	}
	return cmdutil.WithSubcommands(cmd, listCommand(), withGroupFlag(describeCommand()), withGroupFlag(resetCommand()),
		withGroupFlag(deleteCommand()), withGroupFlag(configCommand()), withGroupFlag(alterCommand()),
		withGroupFlag(createCommand()), withGroupFlag(pauseCommand()), withGroupFlag(resumeCommand()), retryCommand(), skipCommand())
}

// withGroupFlag lets --group stand for the arguments of cmd, as in Kafka's tools.
func withGroupFlag(cmd *cobra.Command) *cobra.Command {
	names := cmd.Flags().StringArrayP("group", "G", nil, "`GROUP`, instead of the argument")
	return cmdutil.WithArgumentFlag(cmd, "group", names)
}

// topicFlag adds --topic.
func topicFlag(cmd *cobra.Command, to *[]string, usage string) {
	cmd.Flags().StringArrayVarP(to, "topic", "t", nil, usage)
	_ = cmd.RegisterFlagCompletionFunc("topic", func(cmd *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
		return cmdutil.CompleteTopics(cmd, *to, typed)
	})
}

// topicPartitions selects partitions of a topic. If Partitions is empty, it selects all.
type topicPartitions struct {
	Topic      string
	Partitions []int32
}

// parseTopicPartitions parses TOPIC or TOPIC:N,... and rejects duplicate topics. Its errors are
// usage errors.
func parseTopicPartitions(texts []string) ([]topicPartitions, error) {
	var all []topicPartitions
	seen := make(map[string]bool)
	for _, text := range texts {
		topic, numbers, some := strings.Cut(text, ":")
		t := topicPartitions{Topic: topic}
		if some {
			for number := range strings.SplitSeq(numbers, ",") {
				n, err := strconv.ParseInt(number, 10, 32)
				if err != nil || n < 0 {
					return nil, fmt.Errorf("%q is not TOPIC or TOPIC:PARTITION[,...]", text)
				}
				t.Partitions = append(t.Partitions, int32(n))
			}
		}
		if topic == "" {
			return nil, fmt.Errorf("%q has no topic name", text)
		}
		if seen[topic] {
			return nil, fmt.Errorf("topic %s is given more than once", topic)
		}
		all, seen[topic] = append(all, t), true
	}
	return all, nil
}

// fetchCommitted returns one group's committed offsets, or its start offsets if it is a share group.
func fetchCommitted(ctx context.Context, c *cmdutil.Connection, name string, share bool) (kadm.OffsetResponses, error) {
	offsets, err := c.OffsetsOf(ctx, name, share)
	if err != nil {
		return nil, fmt.Errorf("fetch offsets of group %s: %w", escape.Name(name), err)
	}
	return offsets, nil
}
