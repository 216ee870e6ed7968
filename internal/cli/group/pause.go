package group

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/textfile"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// lockPollInterval is how often `group pause --wait` asks for the locked records.
const lockPollInterval = 500 * time.Millisecond

// pauseOptions is the command line of `group pause` and `group resume`.
type pauseOptions struct {
	group  string
	paused bool
	wait   bool // until no record is locked
	json   bool
}

func pauseCommand() *cobra.Command {
	o := &pauseOptions{paused: true}
	cmd := o.command(&cobra.Command{
		Use:   "pause GROUP",
		Short: "Stop the deliveries to a share group",
		Long: `Stop the deliveries to a share group, for example while a provider is down. When the command returns,
no partition locks a further record to a member, so the waiting records use up no attempts. Producers
and other groups continue. The pause is the setting share.paused, and lasts until "oncemq group resume".

The workers stay connected, and can acknowledge the records that were locked to them before. A client
may have fetched those ahead, and not started on them yet. --wait returns once no record is locked,
and needs DESCRIBE on all topics of the group.

Retention does not wait for a paused group. The command needs cluster version 6.

` + cmdutil.ClientHelp,
		Example: `  oncemq group pause workers
  # return only when the workers have finished what they have
  oncemq group pause workers --wait`,
	})
	cmd.Flags().BoolVar(&o.wait, "wait", false, "wait until no record is locked to a member")
	return cmd
}

func resumeCommand() *cobra.Command {
	return new(pauseOptions).command(&cobra.Command{
		Use:        "resume GROUP",
		SuggestFor: []string{"unpause"},
		Short:      "Restart the deliveries to a paused share group",
		Long: `Restart the deliveries to a share group after "oncemq group pause". Delays have gone on during the
pause, so the records whose delays have ended are delivered at once.

` + cmdutil.ClientHelp,
		Example: "  oncemq group resume workers",
	})
}

// command adds what both commands have in common.
func (o *pauseOptions) command(cmd *cobra.Command) *cobra.Command {
	cmd.Args = cmdutil.ExactlyOne("group")
	cmd.ValidArgsFunction = cmdutil.FirstArgOnly(cmdutil.CompleteGroups)
	client := cmdutil.ClientFlags(cmd)
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		o.group = args[0]
		return client.Run(o.run)
	}
	return cmd
}

func (o *pauseOptions) run(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	verb, done := "resume", "resumed"
	if o.paused {
		verb, done = "pause", "paused"
	}
	name := escape.Name(o.group)

	result, err := c.SetPaused(ctx, o.group, o.paused)
	switch {
	case errors.Is(err, adminclient.ErrNoGroup), errors.Is(err, adminclient.ErrNotShareGroup), errors.Is(err, kerr.UnsupportedVersion):
		return fmt.Errorf("%s group %s: %w", verb, name, err)
	case err != nil:
		var failed adminclient.Failures
		failed.AddChange(err, "group "+name, done)
		return failed.Err()
	case result.Unchecked != nil:
		env.Reporter().Printf("warning: cannot confirm that a share group has the name %s: %v", name, result.Unchecked)
	}

	if o.wait {
		if result.Locked, err = o.awaitLocks(ctx, env, c); err != nil {
			return fmt.Errorf("group %s is paused, but may still have locked records: %w", name, err)
		}
	}

	switch {
	case o.json:
		return cmdutil.PrintJSON(env.Out, result)
	case !o.paused:
		return escape.Linef(env.Out, "resumed share group %s", name)
	}
	return escape.Linef(env.Out, "paused share group %s%s; `oncemq group resume %s` restarts it", name, describeLocks(result.Locked), textfile.ShellWord(o.group))
}

func describeLocks(locked *int64) string {
	if locked == nil || *locked == 0 {
		return ""
	}
	return ", whose members still have " + cmdutil.FormatRecords(*locked)
}

// awaitLocks waits until the group has no locked record. It outlasts a failover.
func (o *pauseOptions) awaitLocks(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) (*int64, error) {
	defer env.Reporter().Watch(cmdutil.Waiting("waiting for the locked records of group " + escape.Name(o.group)))()

	for {
		locked, err := adminclient.Retry(ctx, 2*cmdutil.RequestTimeout, func(ctx context.Context) (*int64, error) {
			return c.LockedRecords(ctx, o.group)
		})
		if err == nil && *locked > 0 && delay.Sleep(ctx, lockPollInterval) {
			continue
		}
		if ctx.Err() != nil {
			return nil, cmdutil.ErrInterrupted
		}
		return locked, err
	}
}
