package transaction

import (
	"cmp"
	"context"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

func enableCommand() *cobra.Command {
	return switchCommand(true, "transactions are enabled", &cobra.Command{
		Use:   "enable",
		Short: "Turn transactions on for the cluster",
		Long: `Set the cluster-wide setting transactions.enable to true. It takes effect at once. Restart the
applications whose transactions were rejected.

` + cmdutil.ClientHelp,
		Example: "  oncemq transaction enable -b broker1:9092",
	})
}

func disableCommand() *cobra.Command {
	return switchCommand(false, "transactions are disabled; open ones can still end", &cobra.Command{
		Use:   "disable",
		Short: "Reject new transactions",
		Long: `Set the cluster-wide setting transactions.enable to false. Open transactions can still end. A
producer that begins another one gets an error that is fatal for it, so stop the applications first.

` + cmdutil.ClientHelp,
		Example: "  oncemq transaction disable -b broker1:9092",
	})
}

// switchCommand makes cmd set transactions.enable, and print result.
func switchCommand(enable bool, result string, cmd *cobra.Command) *cobra.Command {
	client := cmdutil.ClientFlags(cmd)
	cmd.Args = cmdutil.NoArguments
	cmd.RunE = func(*cobra.Command, []string) error {
		return client.Run(func(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
			change := kadm.AlterConfig{Name: settings.TransactionsSetting, Value: new(strconv.FormatBool(enable))}
			responses, err := c.Admin.AlterBrokerConfigs(ctx, []kadm.AlterConfig{change})
			response, absent := responses.On("", nil)
			if err := cmp.Or(adminclient.Simplify(err), absent, adminclient.BrokerError(response.Err, response.ErrMessage)); err != nil {
				return fmt.Errorf("set %s: %w", settings.TransactionsSetting, err)
			}
			return escape.Linef(env.Out, "%s", result)
		})
	}
	return cmd
}
