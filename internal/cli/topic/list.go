package topic

import (
	"bufio"
	"context"
	"errors"
	"slices"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

func listCommand() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List topics",
		Long: `List topic names in alphabetical order, one per line. "oncemq topic describe" shows details.

` + cmdutil.ClientHelp,
		Example: `  oncemq topic list
  oncemq topic list --json | jq -s 'map(.partition_count) | add'`,
		Args: cmdutil.NoArguments,
	}
	client := cmdutil.ClientFlags(cmd)
	cmdutil.JSONFlag(cmd, &asJSON, cmdutil.JSONUsage)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		list, err := client.Load()
		if err != nil {
			return err
		}
		return cmdutil.Failed(listTopics(cmd.Context(), cmdutil.EnvOf(cmd), list, asJSON))
	}
	return cmd
}

// listedTopic is the JSON output for one topic.
type listedTopic struct {
	Topic          string `json:"topic"`
	PartitionCount int    `json:"partition_count"` // the number of partitions
}

// listTopics prints the topic names in sorted order.
func listTopics(ctx context.Context, env cmdutil.Env, brokers cmdutil.Brokers, asJSON bool) error {
	c, err := cmdutil.Connect(ctx, brokers, env.Reporter(), kgo.ClientID("oncemq"))
	if err != nil {
		return err
	}
	defer c.Close()
	var missing adminclient.Failures
	out := bufio.NewWriter(env.Out) // keeps the first error for Flush
	for _, detail := range fetchTopics(ctx, c, false, nil, &missing) {
		if asJSON {
			_ = cmdutil.PrintJSON(out, listedTopic{detail.Topic, len(detail.Partitions)})
		} else {
			_ = escape.Linef(out, "%s", escape.Name(detail.Topic))
		}
	}
	return errors.Join(out.Flush(), missing.Err())
}

// fetchTopics returns the metadata of the named topics. Without names it returns all topics sorted
// by name, including internal topics if internal is set. It adds those that it cannot get to
// missing.
func fetchTopics(ctx context.Context, c *cmdutil.Connection, internal bool, names []string, missing *adminclient.Failures) []kadm.TopicDetail {
	if len(names) > 0 {
		return cmdutil.ExistingTopics(names, c.LookupTopics(ctx, names), missing)
	}
	details, err := c.AllTopics(ctx)
	missing.Add(err, "list topics")
	if !internal {
		details.FilterInternal()
	}
	return slices.DeleteFunc(details.Sorted(), func(t kadm.TopicDetail) bool {
		missing.Add(t.Err, "get metadata of topic %s", t.Topic)
		return t.Err != nil
	})
}
