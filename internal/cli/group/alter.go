package group

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

const startOfShareGroup = "share.auto.offset.reset"

// alteredGroup is the command line and the output of `group alter`.
type alteredGroup struct {
	Group  string            `json:"group"`
	Set    map[string]string `json:"set,omitempty"`   // the settings of --config, by name
	Reset  []string          `json:"reset,omitempty"` // the names of --delete-config
	DryRun bool              `json:"dry_run"`         // true if this is only a preview

	yes  bool // skip the confirmation prompt
	json bool
}

func alterCommand() *cobra.Command {
	var o alteredGroup
	var configs []string
	cmd := &cobra.Command{
		Use:   "alter GROUP",
		Short: "Change the settings of a group",
		Long: `Change the settings of a share group or consumer group. The group need not exist, and may have
members. If one change is invalid, nothing is changed. "oncemq group config" shows all settings.

  share.auto.offset.reset             Where a share group starts in the partitions that exist when
                                      it first subscribes: earliest (the default), latest, or
                                      by_duration:PT1H for an hour ago. Later ones start at 0.
  share.record.lock.duration.ms       How long a member has to acknowledge a record.
  share.delivery.count.limit          How often a record is delivered before it has failed. The default
                                      is 5 with a dead-letter topic, and otherwise -1 for no limit.
  share.retry.backoff.ms              The delay before the second attempt. It doubles for each later
                                      one, up to share.retry.backoff.max.ms.
  share.fetch.max.records             How many records a member gets in one response.
  share.order                         With key, the records of each key are delivered in order. A
                                      change takes effect once the started records are finished.
  errors.deadletterqueue.topic.name   The topic for the dead letters of rejected and failed records,
                                      which are otherwise dropped. By default its name must begin
                                      with "dlq.". "oncemq group create" sets one up.
  errors.deadletterqueue.copy.record.enable
                                      With true, a dead letter has its record's key and value.
                                      Otherwise it only names the record, which cannot be retried.

Removing the dead-letter topic drops the records that await their dead letters. If there are any, the
command warns, and if stdin is a terminal, it asks for confirmation unless --yes is given. The count
includes only the topics that you may describe.

` + cmdutil.ClientHelp,
		Example: `  # slow work: one record at a time, and a minute for each
  oncemq group alter workers --config share.fetch.max.records=1 \
    --config share.record.lock.duration.ms=60000
  # revert a setting
  oncemq group alter workers --delete-config share.auto.offset.reset`,
		Args:              cmdutil.ExactlyOne("group"),
		ValidArgsFunction: cmdutil.FirstArgOnly(cmdutil.CompleteGroups),
	}
	flags := cmd.Flags()
	client := cmdutil.ClientFlags(cmd)
	flags.StringArrayVar(&configs, "config", nil, "set a group setting, `NAME=VALUE`; may be repeated")
	flags.StringArrayVar(&o.Reset, "delete-config", nil, "revert the setting `NAME` to the broker's value; may be repeated")
	cmdutil.CompleteSetting(cmd, "config", settings.Groups(), "=")
	cmdutil.CompleteSetting(cmd, "delete-config", settings.Groups(), "")
	flags.BoolVar(&o.DryRun, "dry-run", false, "validate on the broker without changing anything")
	cmdutil.YesFlag(cmd, &o.yes)
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(_ *cobra.Command, args []string) (err error) {
		o.Group = args[0]
		if o.Set, err = cmdutil.ParseFlag("--config", configs, cmdutil.ParseTopicConfigs); err != nil {
			return err
		}
		if len(o.Set)+len(o.Reset) == 0 {
			return errors.New("either --config or --delete-config is required")
		}
		for _, name := range o.Reset {
			if _, both := o.Set[name]; both {
				return fmt.Errorf("--delete-config: %s is also set by --config", name)
			}
		}
		return client.Run(o.run)
	}
	return cmd
}

func (o alteredGroup) run(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	if err := o.confirmDroppedRecords(ctx, env, c); err != nil {
		return err
	}

	altering, cancel := context.WithTimeout(ctx, cmdutil.RequestTimeout)
	defer cancel()
	if err := c.AlterGroupConfigs(altering, o.Group, o.Set, o.Reset, o.DryRun); err != nil {
		var failed adminclient.Failures
		failed.AddChange(err, "group "+escape.Name(o.Group), "altered")
		return failed.Err()
	}

	if topic := o.Set[settings.DeadLetterTopicSetting]; topic != "" {
		for _, problem := range deadLetterProblems(ctx, c, o.Group, topic) {
			env.Reporter().Printf("warning: %s", problem)
		}
		if o.omitsCopies(ctx, c) {
			env.Reporter().Printf("note: the dead letters only name their records, and have no key or value; for a copy, add --config %s=true", settings.DeadLetterCopySetting)
		}
	}
	if _, set := o.Set[startOfShareGroup]; set {
		noteExistingOffsets(ctx, env.Reporter(), c, o.Group)
	}

	if o.json {
		return cmdutil.PrintJSON(env.Out, o)
	}
	return escape.Linef(env.Out, "%v", o)
}

// noteExistingOffsets says that share.auto.offset.reset does not move a group that has started.
func noteExistingOffsets(ctx context.Context, n *cmdutil.Reporter, c *cmdutil.Connection, group string) {
	ctx, cancel := context.WithTimeout(ctx, cmdutil.OptionalTimeout)
	defer cancel()

	g := c.DescribeGroups(ctx, adminclient.OneGroup(group))[group].Value
	if g.IsShare() && g.HasCommitted() {
		n.Printf("note: %s applies only to topics that are new to the group; `oncemq group reset` moves it in the others", startOfShareGroup)
	}
}

// String formats the changes as text.
func (o alteredGroup) String() string {
	changes := settings.Assignments(o.Set)
	for _, name := range o.Reset {
		changes = append(changes, name+" reset to the broker's value")
	}

	format := "altered group %s: %s"
	if o.DryRun {
		format = "group %s can be altered: %s"
	}
	return fmt.Sprintf(format, escape.Name(o.Group), strings.Join(changes, ", "))
}
