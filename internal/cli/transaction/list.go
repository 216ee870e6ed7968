package transaction

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// listOptions is the command line of `transaction list`.
type listOptions struct {
	filter adminclient.TransactionFilter
	json   bool
}

func listCommand() *cobra.Command {
	var o listOptions
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List transactional IDs",
		Long: `List the transactional IDs that you may describe, in alphabetical order.

  STATE        Ongoing (undecided), PrepareCommit or PrepareAbort (decided, but still open on some
               partitions), CompleteCommit or CompleteAbort (the outcome of the last transaction),
               or Empty (no transaction since the producer started, or since an abort by an operator).
  AGE          Time since the open transaction began; "-" if none is open, "?" if it is unknown.
  PRODUCER ID  The ID under which "oncemq producers" shows the producer.
  COORDINATOR  Node that decides the transaction.

If a node does not respond, the list lacks its IDs, and the exit code is 1.

` + cmdutil.ClientHelp,
		Example: `  oncemq transaction list
  # transactions that have been open for a minute or more
  oncemq transaction list --min-age 1m
  oncemq transaction list --state Ongoing --json | jq -r .transactional_id`,
		Args: cmdutil.NoArguments,
	}
	client := cmdutil.ClientFlags(cmd)
	states := cmd.Flags().StringSlice("state", nil, "list only IDs in `STATE[,...]`")
	cmdutil.CompleteWord(cmd, "state", adminclient.StateNames(adminclient.TransactionStates)...)
	minAge := cmd.Flags().Duration("min-age", 0, "list only transactions that have been open for at least `DURATION`, such as 30s")
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		if o.filter.States, err = cmdutil.ParseFlag("--state", *states, adminclient.ParseTransactionStates); err != nil {
			return err
		}
		if *minAge < 0 {
			return fmt.Errorf("--min-age: invalid value %v: must not be negative", *minAge)
		}
		if cmd.Flags().Changed("min-age") {
			o.filter.MinAge = minAge
		}
		return client.Run(withTransactions(o.run))
	}
	return cmd
}

// run prints the transactional IDs. If a coordinator fails, it prints what is known and then
// returns an error.
func (o listOptions) run(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	var missing adminclient.Failures
	l := c.Leaders(env.Now)
	list := l.ListTransactions(ctx, o.filter, &missing)
	l.AddAges(ctx, list, &missing)
	if ctx.Err() != nil {
		return cmdutil.ErrInterrupted
	}
	if o.json || len(list) == 0 {
		return errors.Join(cmdutil.PrintJSON(env.Out, list...), missing.Err())
	}
	rows := cmdutil.NewTable("TRANSACTIONAL ID", "STATE", "AGE", "PRODUCER ID", "COORDINATOR")
	for _, t := range list {
		age := "-"
		if t.Age != nil {
			age = formatAge(*t.Age)
		} else if t.Open() {
			age = "?"
		}
		rows.Add(t.ID, t.State, age, t.ProducerID, t.Coordinator)
	}
	return errors.Join(rows.Print(env.Out), missing.Err())
}
