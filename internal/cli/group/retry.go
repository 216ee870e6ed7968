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

// retryOptions is the command line of `group retry`.
type retryOptions struct {
	group    string
	selected queue.Selection
	json     bool
}

const retryHelp = `Give failed records to a share group again. The command copies them from the group's dead-letter
topic to retry.GROUP, so no other group gets them. "oncemq group create" makes both topics, and the
workers must subscribe to retry.GROUP.

POSITION is PARTITION:OFFSET in the dead-letter topic. --all --dry-run lists the positions. Only the
group's current dead-letter topic is read, so dead letters in an earlier one are left out.

Any member can make a dead letter of a record from a topic of its own. So --all retries only records
from the topics to which all workers subscribe, or without workers, from the group's only topic.
--topic names the topics instead.

A record keeps its key, value and headers, and so its idempotency key. The headers oncemq.retry.topic,
oncemq.retry.partition and oncemq.retry.offset say where it came from. It gets all its attempts anew.
If it fails again, it gets a new dead letter, which can be retried in turn.

Each dead letter is retried once, however late or concurrently the command is repeated. The dead
letter stays, and retry.GROUP shows that it was retried. So do not delete or trim that topic.

  STATUS   failed        It has not been retried. Only --dry-run shows this.
           retried       It has been retried, now or earlier.
           no_record     The dead letter has no copy of its record.
           too_large     The record exceeds the max.message.bytes of retry.GROUP.
           not_found     The position has no dead letter of this group.
           other_topic   The record is from another topic. --topic or its position retries it.
           uncertain     retry.GROUP was trimmed, and may have had it. --force retries it.

The exit code is 1 if a selected dead letter cannot be retried. The others are still retried. With
--all, no_record causes only a warning, because it never changes.

` + cmdutil.ClientHelp

func retryCommand() *cobra.Command {
	var o retryOptions
	var all bool
	cmd := &cobra.Command{
		Use:   "retry GROUP (POSITION... | --all)",
		Short: "Give failed records to a share group again",
		Long:  retryHelp,
		Example: `  # list the failed records
  oncemq group retry workers --all --dry-run
  oncemq group retry workers 0:17 0:18
  # after an outage of the payment provider
  oncemq group retry workers --all`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 || args[0] == "" {
				return fmt.Errorf("expected a group: %s (see --help)", cmd.UseLine())
			}
			return nil
		},
		ValidArgsFunction: cmdutil.FirstArgOnly(cmdutil.CompleteGroups),
	}
	flags := cmd.Flags()
	client := cmdutil.ClientFlags(cmd)
	flags.BoolVar(&all, "all", false, "retry all dead letters of the group that have not been retried")
	topicFlag(cmd, &o.selected.Topics, "with --all, retry only the records from `TOPIC`; may be repeated")
	flags.BoolVar(&o.selected.DryRun, "dry-run", false, "list the dead letters without retrying them")
	flags.BoolVar(&o.selected.Force, "force", false, "also retry those whose status is uncertain")
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		o.group = args[0]
		if all && len(args) > 1 {
			return errors.New("positions and --all cannot be combined")
		}
		if !all && len(args) == 1 {
			return errors.New("either positions or --all is required; --all --dry-run lists the positions")
		}
		if !all && len(o.selected.Topics) > 0 {
			return errors.New("--topic requires --all")
		}
		for _, text := range args[1:] {
			at, err := queue.ParsePosition(text)
			if err != nil {
				return err
			}
			o.selected.Positions = append(o.selected.Positions, at)
		}
		return client.Run(o.run)
	}
	return cmd
}

func (o retryOptions) run(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	var shown []queue.Letter
	tally := queue.Tally{DryRun: o.selected.DryRun}
	var skipped adminclient.Failures
	q := queue.Queue{Client: c.Client, Group: o.group, Now: env.Now}
	err := q.Retry(ctx, o.selected, func(letter queue.Letter) {
		tally.Add(letter)
		if o.selected.Fails(letter) {
			skipped.Add(errors.New(letter.Problem), "cannot retry %s", letter.Position)
		}

		// The retries of earlier runs would soon outnumber the news.
		earlier := letter.Status == queue.Retried && !letter.Sent
		if !earlier || o.json || o.selected.DryRun || len(o.selected.Positions) > 0 {
			shown = append(shown, letter)
		}
	})
	if err != nil {
		err = fmt.Errorf("retry dead letters of group %s: %w", escape.Name(o.group), err)
		if tally.Empty() {
			return err
		}
		err = fmt.Errorf("%w\nsome dead letters were not examined; it is safe to repeat the command", err)
	}

	env.Reporter().Warn(q.Warnings)
	printErr := o.print(env, shown)

	env.Reporter().Printf("%v", tally)
	return errors.Join(printErr, skipped.Err(), err)
}

func (o retryOptions) print(env cmdutil.Env, letters []queue.Letter) error {
	if o.json || len(letters) == 0 {
		return cmdutil.PrintJSON(env.Out, letters...)
	}

	t := cmdutil.NewTable("POSITION", "RECORD", "IDEMPOTENCY KEY", "REASON", "ATTEMPTS", "STATUS")
	for _, l := range letters {
		if l.Status == queue.NotFound {
			t.Add(l.Position, "-", "-", "-", "-", l.Status)
			continue
		}

		key := "-"
		if len(l.IdempotencyKey) > 0 {
			key = string(l.IdempotencyKey)
		}
		status := string(l.Status)
		if l.Status == queue.Retried && !l.Sent && !o.selected.DryRun {
			status += " earlier"
		}
		t.Add(l.Position, fmt.Sprintf("%s/%d @ %d", l.Topic, l.Partition, l.Offset), key, l.Reason, l.Attempts, status)
	}
	return t.Print(env.Out)
}
