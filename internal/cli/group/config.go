package group

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// configOptions is the command line of `group config`.
type configOptions struct {
	group string
	json  bool
}

func configCommand() *cobra.Command {
	var o configOptions
	cmd := &cobra.Command{
		Use:   "config GROUP",
		Short: "Show the settings of a group",
		Long: `Show the effective settings of a group, which need not exist. "oncemq group alter" changes them. Those
that begin with "share." or "errors." apply to a share group, and "consumer." to a group of the type
consumer.

  SOURCE   Where the value is set: group, broker or default.

` + cmdutil.ClientHelp,
		Example: `  oncemq group config workers
  # only what is set on the group
  oncemq group config workers --json | jq -c 'select(.source == "group")'`,
		Args:              cmdutil.ExactlyOne("group"),
		ValidArgsFunction: cmdutil.FirstArgOnly(cmdutil.CompleteGroups),
	}
	client := cmdutil.ClientFlags(cmd)
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		o.group = args[0]
		return client.Run(o.run)
	}
	return cmd
}

func (o configOptions) run(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	configs, err := c.GroupConfigs(ctx, o.group)
	if err != nil {
		return fmt.Errorf("read the settings of group %s: %w", escape.Name(o.group), err)
	}
	if o.json {
		return cmdutil.PrintJSON(env.Out, configs...)
	}

	t := cmdutil.NewTable("SETTING", "VALUE", "SOURCE")
	for _, config := range configs {
		t.Add(config.Name, config.Value, config.Source)
	}
	return t.Print(env.Out)
}
