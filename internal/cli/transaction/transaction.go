// Package transaction implements `oncemq transaction`, which turns transactions on and off, and
// lists, describes and aborts them.
//
// Like the commands of package group, these print what they get, and return what is missing as one
// error at the end.
package transaction

import (
	"context"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// Command returns `oncemq transaction`.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "transaction",
		Short: "Turn on, inspect and abort transactions",
		Long: `Manage transactions. A producer with a transactional.id writes to several partitions, and then
commits or aborts all those records together. Transactions are off until you enable them.

Until a transaction ends, read_committed consumers of its partitions stop at its first record.
"oncemq producers TOPIC" names the transactional IDs that hold them back. The coordinator aborts a
transaction by itself after the producer's transaction.timeout.ms.`,
	}
	return cmdutil.WithSubcommands(cmd, enableCommand(), disableCommand(), listCommand(), describeCommand(), abortCommand())
}

// withTransactions makes work fail on a cluster that has never had transactions.
func withTransactions(work cmdutil.Work) cmdutil.Work {
	return func(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
		if err := c.CheckTransactions(ctx, c.Kafka); err != nil {
			return err
		}
		return work(ctx, env, c)
	}
}

// completeIDs completes a list of distinct transactional IDs.
func completeIDs(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	return cmdutil.FetchNames(cmd, args, func(ctx context.Context, admin *kadm.Client) []string {
		listed, _ := admin.ListTransactions(ctx, nil, nil)
		return listed.TransactionalIDs()
	}), cobra.ShellCompDirectiveNoFileComp
}

// formatAge formats milliseconds as whole seconds.
func formatAge(millis int64) string {
	return (time.Duration(millis) * time.Millisecond).Truncate(time.Second).String()
}
