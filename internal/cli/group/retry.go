package group

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/recordclient/queue"
)

// settleOptions is the command line of `group retry` or `group skip`.
type settleOptions struct {
	skip     bool
	group    string
	selected queue.Selection
	all      bool
	json     bool
	yes      bool
}

const retryHelp = `Give failed records to a share group again. The command copies them from the group's dead-letter
topic to retry.GROUP, so no other group gets them. "oncemq group create" makes both topics, and the
workers must subscribe to retry.GROUP.

POSITION is PARTITION:OFFSET in the dead-letter topic. --all --dry-run lists the positions. Only the
group's current dead-letter topic is read, so dead letters in an earlier one are left out.

In an ordered queue, a failed record with a key holds that key. The command has such a record
delivered again in its place, and not through retry.GROUP. POSITION can then also be the record's
TOPIC:PARTITION:OFFSET, as "oncemq group describe" shows it. That and --all need no dead letter.

Any member can make a dead letter of a record from a topic of its own. So --all copies only records
from the topics that "oncemq group create" has listed in the group's share.retry.topics. Without that
list, it takes the topics to which all workers subscribe, or without workers, the group's only topic.
--topic names the topics instead.

A record keeps its key, value and headers, and so its idempotency key. In a copy, the headers
oncemq.retry.topic, oncemq.retry.partition and oncemq.retry.offset say where it came from. It gets all
its attempts anew. If it fails again, it gets a new dead letter, which can be retried in turn.

Each dead letter is retried once, however late or concurrently the command is repeated. The dead
letter stays, and retry.GROUP shows that it was retried. So do not delete or trim that topic.

  STATUS   failed        It has not been retried. Only --dry-run shows this.
           retried       It has been retried, now or earlier.
           skipped       "oncemq group skip" has dismissed it. Its position and --force retry it,
                         unless it has held its key.
           no_record     The dead letter has no copy of its record, or the held record is deleted.
           not_held      The record no longer holds its key for this failure.
           too_large     The record exceeds the max.message.bytes of retry.GROUP.
           not_found     The position has no dead letter of this group.
           other_topic   The record is from another topic. --topic or its position retries it.
                         Or it holds its key in a topic that you may not read.
           uncertain     retry.GROUP was trimmed, and may have had it; --force retries it. Or the
                         partition does not know yet whether it holds the key; try again. Or it is
                         unknown what has become of a held record, and the message says why.

The exit code is 1 if a selected dead letter cannot be retried. The others are still retried. With
--all, no_record and not_held cause only a warning, because they never change, unless a key stays
held. Process such a record from its dead letter if it still needs that, and then close the dead letter
with "oncemq group skip".

` + cmdutil.ClientHelp

func retryCommand() *cobra.Command {
	o := new(settleOptions)
	cmd := o.command(&cobra.Command{
		Use:   "retry GROUP (POSITION... | --all)",
		Short: "Give failed records to a share group again",
		Long:  retryHelp,
		Example: `  # list the failed records
  oncemq group retry workers --all --dry-run
  oncemq group retry workers 0:17 0:18
  # after an outage of the payment provider
  oncemq group retry workers --all --rate 50
  # a held key of an ordered queue
  oncemq group retry chargers charges:4:17`,
	})

	flags := cmd.Flags()
	flags.BoolVar(&o.selected.Force, "force", false, "also retry those whose status is uncertain, or skipped if they are named")
	flags.IntVar(&o.selected.Rate, "rate", 0, "retry at most `N` records per second, not counting those behind a held key; 0 means no limit")
	return cmd
}

// verb returns the name of the command.
func (o *settleOptions) verb() string {
	if o.skip {
		return "skip"
	}
	return "retry"
}

// command gives cmd the arguments and flags that both commands have.
func (o *settleOptions) command(cmd *cobra.Command) *cobra.Command {
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 || args[0] == "" {
			return fmt.Errorf("expected a group: %s (see --help)", cmd.UseLine())
		}
		return nil
	}
	cmd.ValidArgsFunction = cmdutil.FirstArgOnly(cmdutil.CompleteGroups)

	client := cmdutil.ClientFlags(cmd)
	cmd.Flags().BoolVar(&o.all, "all", false, o.verb()+" all open dead letters and held keys of the group")
	topicFlag(cmd, &o.selected.Topics, "with --all, "+o.verb()+" only the records from `TOPIC`; may be repeated")
	cmd.Flags().BoolVar(&o.selected.DryRun, "dry-run", false, "only list the dead letters and held keys")
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)

	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if err := o.parse(args); err != nil {
			return err
		}
		return client.Run(o.run)
	}
	return cmd
}

func (o *settleOptions) parse(args []string) error {
	o.group = args[0]
	switch {
	case o.all && len(args) > 1:
		return errors.New("positions and --all cannot be combined")
	case !o.all && len(args) == 1:
		return errors.New("either positions or --all is required; --all --dry-run lists the positions")
	case !o.all && len(o.selected.Topics) > 0:
		return errors.New("--topic requires --all")
	case o.selected.Rate < 0:
		return errors.New("--rate must not be negative")
	}

	for _, text := range args[1:] {
		if err := o.selected.Add(text); err != nil {
			return err
		}
	}
	return nil
}

func (o *settleOptions) run(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	q := queue.Queue{Client: c.Client, Group: o.group, Now: env.Now}
	settle := q.Retry
	if o.skip {
		settle = q.Skip
		if err := o.confirmSkip(ctx, env); err != nil {
			return err
		}
	}

	var shown []queue.Letter
	tally := queue.Tally{Skip: o.skip, DryRun: o.selected.DryRun}
	var failed adminclient.Failures
	err := settle(ctx, o.selected, func(letter queue.Letter) {
		tally.Add(letter)
		if o.selected.Fails(letter) {
			failed.Add(errors.New(letter.Problem), "cannot %s %s", o.verb(), letter.Position)
		}

		// What earlier runs have closed would soon outnumber the news.
		if !closedEarlier(letter) || o.json || o.selected.DryRun || !o.all {
			shown = append(shown, letter)
		}
	})
	if err != nil && ctx.Err() != nil {
		err = cmdutil.ErrInterrupted
	}
	if err != nil {
		err = fmt.Errorf("%s dead letters of group %s: %w", o.verb(), escape.Name(o.group), err)
		if tally.Empty() {
			return err
		}
		err = fmt.Errorf("%w\nsome dead letters were not examined; it is safe to repeat the command", err)
	}

	env.Reporter().Warn(q.Warnings)
	printErr := o.print(env, shown)

	env.Reporter().Printf("%v", tally)
	return errors.Join(printErr, failed.Err(), err)
}

func closedEarlier(l queue.Letter) bool {
	return (l.Status == queue.Retried || l.Status == queue.Skipped) && !l.Sent
}

func (o *settleOptions) print(env cmdutil.Env, letters []queue.Letter) error {
	if o.json || len(letters) == 0 {
		return cmdutil.PrintJSON(env.Out, letters...)
	}

	t := cmdutil.NewTable("POSITION", "RECORD", "IDEMPOTENCY KEY", "REASON", "ATTEMPTS", "STATUS")
	for _, l := range letters {
		if l.Status == queue.NotFound || l.Status == queue.NotHeld && !l.HoldsKey {
			t.Add(l.Position, "-", "-", "-", "-", l.Status)
			continue
		}

		key := "-"
		if len(l.IdempotencyKey) > 0 {
			key = string(l.IdempotencyKey)
		}
		status := string(l.Status)
		if closedEarlier(l) && !o.selected.DryRun {
			status += " earlier"
		}
		t.Add(l.Position, fmt.Sprintf("%s/%d @ %d", l.Topic, l.Partition, l.Offset), key, l.Reason, l.Attempts, status)
	}
	return t.Print(env.Out)
}
