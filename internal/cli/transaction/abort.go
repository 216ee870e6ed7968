package transaction

import (
	"bufio"
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/txn"
)

// abortOptions is the command line of `transaction abort`.
type abortOptions struct {
	id   string
	yes  bool // skip the confirmation prompt
	json bool
}

// abortResult is the transactional ID as it was before the command, and what the command did.
type abortResult struct {
	adminclient.Transaction
	Aborted bool `json:"aborted"` // true if this command aborted the transaction
}

func abortCommand() *cobra.Command {
	var o abortOptions
	cmd := &cobra.Command{
		Use:   "abort ID",
		Short: "Abort an ongoing transaction and fence its producer",
		Long: `Abort the ongoing transaction of a transactional ID, so that read_committed consumers can continue.
Its records and offsets are discarded. If its producer is still running, it is fenced: its next
request fails, and the application must create a new producer.

If the ID has no ongoing transaction, or that ends before you confirm, nothing is changed and no
producer is fenced. A transaction that is already decided cannot be aborted. A producer that commits
while the request is in flight can still succeed; its own result says so.

Use this for a producer that has died or hangs. The transactions of a job that commits them after a
restart, as Flink does, hold records that it will not write again.

` + cmdutil.ConfirmHelp + "\n\n" + cmdutil.ClientHelp,
		Example: `  # which transaction holds back the consumers of payments/0?
  oncemq producers payments -p 0
  oncemq transaction abort billing-1`,
		Args:              cmdutil.ExactlyOne("transactional ID"),
		ValidArgsFunction: cmdutil.FirstArgOnly(completeIDs),
	}
	client := cmdutil.ClientFlags(cmd)
	cmdutil.YesFlag(cmd, &o.yes)
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		o.id = args[0]
		return client.Run(withTransactions(o.run))
	}
	return cmd
}

// run aborts the ID's ongoing transaction, if it has one, and prints what it did.
func (o abortOptions) run(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	l, name := c.Leaders(env.Now), escape.Name(o.id)
	described := l.DescribeTransactions(ctx, o.id)[o.id]
	if described.Err != nil {
		return fmt.Errorf("describe transactional ID %s: %w", name, adminclient.Simplify(described.Err))
	}
	t := described.Value
	if t.State == txn.StatePrepareCommit || t.State == txn.StatePrepareAbort {
		return o.print(env, t, fmt.Sprintf("the transaction of %s is already decided (%s), and `oncemq transaction describe` shows what it waits for", name, t.State))
	}
	if t.State != txn.StateOngoing || t.Started == nil {
		return o.print(env, t, fmt.Sprintf("%s is %s, so it has no transaction to abort", name, t.State))
	}
	if !o.yes {
		consequences := fmt.Sprintf("the transaction of %s (%s) will lose its records and offsets, and its producer will be fenced", name, formatStart(t))
		if err := env.ConfirmAlways(ctx, consequences, "Abort the transaction?"); err != nil {
			return err
		}
	}
	switch sent, err := l.AbortTransaction(ctx, t); {
	case err == nil:
		return o.print(env, t, "")
	case errors.Is(err, adminclient.ErrTransactionEnded) && sent:
		return fmt.Errorf("the transaction of %s was not aborted: its producer committed it first, and may be fenced now", name)
	case errors.Is(err, adminclient.ErrTransactionEnded):
		return o.print(env, t, fmt.Sprintf("the transaction of %s has ended by itself", name))
	case sent:
		return fmt.Errorf("the transaction of %s may or may not be aborted: %w", name, adminclient.Simplify(err))
	default:
		return fmt.Errorf("the transaction of %s was not aborted: %w", name, adminclient.Simplify(err))
	}
}

// print prints the result. whyNot is empty if the transaction was aborted.
func (o abortOptions) print(env cmdutil.Env, t adminclient.Transaction, whyNot string) error {
	switch {
	case o.json:
		return cmdutil.PrintJSON(env.Out, abortResult{t, whyNot == ""})
	case whyNot != "":
		return escape.Linef(env.Out, "%s; nothing was changed", whyNot)
	}
	out := bufio.NewWriter(env.Out) // keeps the first error for Flush
	_ = escape.Linef(out, "aborted the transaction of %s (%s), and fenced producer ID %d with epoch %d", escape.Name(t.ID), formatStart(t), t.ProducerID, t.Epoch)
	printPartitions(out, t)
	return out.Flush()
}
