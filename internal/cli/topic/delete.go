package topic

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/recordclient/queue"
)

var deletePages = adminclient.Paging{Items: 100, Bytes: adminclient.LongPageBytes, Timeout: changeTimeout}

// deleteOptions is the command line of `topic delete`.
type deleteOptions struct {
	names    []string // without duplicates
	ifExists bool     // a missing topic is not an error
	yes      bool     // skip the confirmation prompt
	json     bool
}

func deleteCommand() *cobra.Command {
	var o deleteOptions
	cmd := &cobra.Command{
		Use:   "delete NAME...",
		Short: "Delete topics",
		Long: `Delete topics with all their records. This cannot be undone: if stdin is a terminal, the command
asks for confirmation unless --yes is given.

On success, no broker accepts or serves their records any more, and their files are removed soon
after. A topic that is recreated under the same name is a new topic and starts at offset 0. A
failure does not affect the other topics.

` + cmdutil.ClientHelp,
		Example: `  oncemq topic delete payments
  # in a script that may run again
  oncemq topic delete payments copy --if-exists`,
		Args:              cmdutil.AtLeastOne("topic"),
		ValidArgsFunction: cmdutil.CompleteTopics,
	}
	flags := cmd.Flags()
	client := cmdutil.ClientFlags(cmd)
	cmdutil.YesFlag(cmd, &o.yes)
	flags.BoolVar(&o.ifExists, "if-exists", false, "succeed if a topic does not exist")
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		o.names = args
		return client.Run(o.run)
	}
	return cmd
}

// warnAboutShareGroups names the dead-letter and retry topics of share groups. It reads the settings
// only of topics with their usual prefixes, so that no other deletion waits for them or is denied them.
func warnAboutShareGroups(ctx context.Context, n *cmdutil.Reporter, c *cmdutil.Connection, topics []string) {
	candidates := slices.DeleteFunc(slices.Clone(topics), func(name string) bool {
		return !strings.HasPrefix(name, "dlq.") && !strings.HasPrefix(name, queue.RetryTopic(""))
	})
	configs := c.NonDefaultConfigs(ctx, candidates)
	for _, name := range candidates {
		if strings.EqualFold(configs[name].Value[settings.DeadLetterQueueSetting], "true") {
			n.Printf("warning: %s takes dead letters; without it, a share group that names it stops once enough records have failed", name)
		}
		if queue.IsRetryTopic(settings.TopicKeys(configs[name].Value)) {
			n.Printf("warning: %s shows which dead letters have been retried; without it, `oncemq group retry` would send them again", name)
		}
	}
}

// run deletes topics and prints the result for each. A failure does not stop the other deletions
// and is returned at the end.
func (o deleteOptions) run(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	n := env.Reporter()
	if slices.Contains(o.names, adminclient.OffsetsTopic) {
		n.Printf("warning: deleting %s deletes all consumer groups and all their committed offsets, and all share groups", adminclient.OffsetsTopic)
	}
	if slices.Contains(o.names, adminclient.ConflictsTopic) {
		n.Printf("warning: deleting %s deletes the conflicts of all topics", adminclient.ConflictsTopic)
	}
	warnAboutShareGroups(ctx, n, c, o.names)
	if !o.yes {
		if err := env.Confirm(ctx, "Permanently delete "+strings.Join(o.names, ", ")+" with all records?"); err != nil {
			return err
		}
	}
	defer n.Watch(cmdutil.Waiting("deleting " + strings.Join(o.names, ", ")))()
	responses := adminclient.AskAboutTopics(ctx, deletePages, kmsg.ACLOperationDelete, o.names, func(ctx context.Context, page []string) (adminclient.Results[string, string], error) {
		responses, err := c.Admin.DeleteTopics(ctx, page...)
		got := make(adminclient.Results[string, string], len(page))
		for name, response := range responses {
			got[name] = adminclient.Result[string]{Value: response.ErrMessage, Err: response.Err}
		}
		return got, err
	})
	list := make([]cmdutil.Deletion, 0, len(o.names))
	for _, name := range o.names {
		r := responses[name]
		t := cmdutil.Deletion{Topic: name, Deleted: r.Err == nil}
		switch {
		case !errors.Is(r.Err, kerr.UnknownTopicOrPartition):
			t.Err = adminclient.BrokerError(r.Err, r.Value)
		case !o.ifExists:
			t.Err = errors.New("it does not exist")
		}
		list = append(list, t)
	}
	return cmdutil.PrintDeleted(env, list, o.json)
}
