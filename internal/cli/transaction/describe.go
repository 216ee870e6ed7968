package transaction

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// describeOptions is the command line of `transaction describe`.
type describeOptions struct {
	ids  []string // without duplicates
	json bool
}

func describeCommand() *cobra.Command {
	var o describeOptions
	cmd := &cobra.Command{
		Use:   "describe ID...",
		Short: "Show the state and partitions of transactions",
		Long: `Show the state, producer ID, epoch, timeout and coordinator of transactional IDs, and when the current
or last transaction of each began. "oncemq transaction list --help" explains the states.

The table has the partitions on which the transaction is open, if you may describe their topic. A
partition of __consumer_offsets means that the transaction commits offsets of a consumer group.

The last lines say what an open transaction waits for: its producer, or the markers that tell its
partitions the outcome. They name those of the partitions that lack a leader or replicas.

` + cmdutil.ClientHelp,
		Example: `  oncemq transaction describe billing-1
  oncemq transaction describe billing-1 --json | jq -r '.topics[].topic'`,
		Args:              cmdutil.AtLeastOne("transactional ID"),
		ValidArgsFunction: completeIDs,
	}
	client := cmdutil.ClientFlags(cmd)
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		o.ids = args
		return client.Run(withTransactions(o.run))
	}
	return cmd
}

// run prints transactional IDs. A failure does not stop the others and is returned at the end.
func (o describeOptions) run(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	described := c.Leaders(env.Now).DescribeTransactions(ctx, o.ids...)
	if ctx.Err() != nil {
		return cmdutil.ErrInterrupted
	}
	var missing adminclient.Failures
	var list []adminclient.Transaction
	for _, id := range o.ids {
		if t := described[id]; t.Err != nil {
			missing.Add(t.Err, "describe transactional ID %s", escape.Name(id))
		} else {
			list = append(list, t.Value)
		}
	}
	if o.json {
		return errors.Join(cmdutil.PrintJSON(env.Out, list...), missing.Err())
	}
	out := bufio.NewWriter(env.Out) // keeps the first error for Flush
	for i, t := range list {
		if i > 0 {
			_ = out.WriteByte('\n')
		}
		_ = escape.Linef(out, "%s: %s, producer ID %d, epoch %d, timeout %v, coordinator %d",
			escape.Name(t.ID), t.State, t.ProducerID, t.Epoch, time.Duration(t.Timeout)*time.Millisecond, t.Coordinator)
		if t.Started != nil {
			_ = escape.Linef(out, "%s", formatStart(t))
		}
		printPartitions(out, t)
		for _, line := range explainWait(t, lookUpAwaited(ctx, c, t)) {
			_ = escape.Linef(out, "%s", line)
		}
	}
	return errors.Join(out.Flush(), missing.Err())
}

// formatStart says when a transaction began. t.Started must not be nil.
func formatStart(t adminclient.Transaction) string {
	text := "started " + time.UnixMilli(*t.Started).UTC().Format("2006-01-02T15:04:05.000Z")
	if t.Age != nil {
		text += fmt.Sprintf(", %s ago", formatAge(*t.Age))
	}
	return text
}

// printPartitions prints a table of a transaction's partitions, if it has any.
func printPartitions(out io.Writer, t adminclient.Transaction) {
	if len(t.Topics) == 0 {
		return
	}
	rows := cmdutil.NewTable("TOPIC", "PARTITIONS")
	for _, topic := range t.Topics {
		rows.Add(topic.Topic, humanize.IDs(topic.Partitions))
	}
	_ = rows.Print(out) // the caller's buffer keeps the error
}
