package group

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/recordclient/queue"
)

// createOptions is the command line of `group create`.
type createOptions struct {
	group string
	spec  queue.Spec
	json  bool
}

const createHelp = `Create a share group as a queue that keeps its failed records. The topics must exist. A consumer
group needs no creation. A retention limit does not wait for a queue, so it must outlast a backlog.

The group starts at the earliest offset and reads committed records. It makes 10 attempts at a record,
with delays from 5 s to 5 minutes, about 20 minutes in all. --config changes these settings; see
"oncemq group alter --help". The command also creates two topics that never delete a record:

  dlq.GROUP     Gets a copy of each record that is rejected or fails its last attempt. If the brokers
                have another errors.deadletterqueue.topic.name.prefix, that replaces "dlq.".
  retry.GROUP   Gets the records of "oncemq group retry". The workers must subscribe to it too.

With --ordered, the group gets the records of each record key one at a time and in order, and different
keys in parallel. A record that is rejected or fails its last attempt then holds its key: the key's later
records wait for "oncemq group retry" or "oncemq group skip". So workers must accept a payment that is
declined. It sets share.order=key, and needs cluster version 6.

Both topics have one partition, and the highest replication factor and min.insync.replicas of the topics.

The command can be repeated, also while workers run, for example to add a topic or to finish an
interrupted run. It never moves a position, and changes neither an existing topic nor a setting that
the group has. It sets those that the group lacks, even if they were deleted, and reports those that
differ. It fails if one of the two topics exists with unsafe settings.

It also fails if records could be retried twice: if retry.GROUP has records and the group has no
position there, or if retry.GROUP is missing and dlq.GROUP has records. "oncemq group reset" settles
the first case, and --force the second.

The broker writes dead letters with the rights of the user that creates the queue. That user needs
WRITE on dlq.GROUP, and READ on retry.GROUP and all other topics of the group, for as long as it runs.

` + cmdutil.ClientHelp

func createCommand() *cobra.Command {
	var o createOptions
	var share bool
	var configs []string
	cmd := &cobra.Command{
		Use:   "create GROUP --share --topic TOPIC",
		Short: "Create a share group as a queue with delays and dead letters",
		Long:  createHelp,
		Example: `  oncemq group create workers --share --topic payments
  # each customer's payments in order
  oncemq group create chargers --share --ordered --topic payments
  # slow work from two topics, with a minute before the second attempt
  oncemq group create mailers --share --topic invoices --topic reminders \
    --config share.fetch.max.records=1 --config share.retry.backoff.ms=60000`,
		Args:              cmdutil.ExactlyOne("group"),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	flags := cmd.Flags()
	client := cmdutil.ClientFlags(cmd)
	flags.BoolVar(&share, "share", false, "create a share group; required")
	flags.BoolVar(&o.spec.Ordered, "ordered", false, "deliver the records of each key in order")
	topicFlag(cmd, &o.spec.Topics, "the group reads `TOPIC`; may be repeated")
	flags.StringArrayVar(&configs, "config", nil, "group setting, `NAME=VALUE`; may be repeated")
	cmdutil.CompleteSetting(cmd, "config", settings.Groups(), "=")
	flags.BoolVar(&o.spec.Force, "force", false, "create retry.GROUP although dead letters exist, which then count as not retried")
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(_ *cobra.Command, args []string) (err error) {
		o.group = args[0]
		switch {
		case !share:
			return errors.New("--share is required; a consumer group needs no creation, and `oncemq group reset` sets its offsets")
		case len(o.spec.Topics) == 0:
			return errors.New("--topic is required")
		}
		if o.spec.Configs, err = cmdutil.ParseFlag("--config", configs, cmdutil.ParseTopicConfigs); err != nil {
			return err
		}
		return client.Run(o.run)
	}
	return cmd
}

func (o createOptions) run(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	q := queue.Queue{Client: c.Client, Group: o.group, Now: env.Now}
	done, err := q.Create(ctx, o.spec)
	if err != nil {
		err = fmt.Errorf("create group %s: %w", escape.Name(o.group), err)
		if !done.Changed() {
			return err
		}
		err = fmt.Errorf("%w\nthe queue is not complete; repeat the command to finish it", err)
	}

	env.Reporter().Warn(q.Warnings)
	if len(done.Kept) > 0 {
		env.Reporter().Printf("warning: the group keeps %s; `oncemq group alter` changes settings", strings.Join(settings.Assignments(done.Kept), ", "))
	}

	switch {
	case !o.json:
		return errors.Join(printCreated(env.Out, done, err == nil), err)
	case err != nil: // a script must not take the output for a queue
		return errors.Join(printCreated(env.Err, done, false), err)
	}
	return cmdutil.PrintJSON(env.Out, done)
}

func printCreated(w io.Writer, done queue.Created, complete bool) error {
	var lines []string
	for _, topic := range done.CreatedTopics {
		lines = append(lines, "created topic "+topic)
	}
	if len(done.Set) > 0 {
		lines = append(lines, "set "+strings.Join(settings.Assignments(done.Set), ", "))
	}
	if done.NewPositions > 0 {
		lines = append(lines, "stored start offsets in "+cmdutil.FormatPartitions(done.NewPositions))
	}

	if complete {
		state := "is ready"
		if !done.Changed() {
			state = "exists already, and nothing was changed"
		}
		kind := "share group"
		if done.Ordered {
			kind = "ordered " + kind
		}
		lines = append(lines, fmt.Sprintf("%s %s %s; its workers must subscribe to %s", kind, done.Group, state, strings.Join(done.Subscribe, ", ")))
	}

	for _, line := range lines {
		if err := escape.Linef(w, "%s", line); err != nil {
			return err
		}
	}
	return nil
}
