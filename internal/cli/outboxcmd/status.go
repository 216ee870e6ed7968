package outboxcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/outbox"
	"github.com/oncemq/oncemq/internal/outbox/store"
)

// failedRowsMax limits the rows of one topic that the command lists.
const failedRowsMax = 20

// statusOptions is the command line of `outbox status`.
type statusOptions struct {
	maxAge time.Duration
	json   bool
}

func statusCommand() *cobra.Command {
	var o statusOptions
	var database databaseFlags
	cmd := &cobra.Command{
		Use:   "status --db URL",
		Short: "Show the rows that are not sent, and why",
		Long: `Show each topic's rows that are not sent. The command reads only the database.

  PENDING  Rows that have no outcome yet.
  OLDEST   Time since the first of them was inserted.
  FAILED   Rows with the outcome conflict, rejected or unknown. They need an operator.
  RELAY    The relay that holds the topic's lease.
  STATUS   "ok", or what is wrong.

A second table lists each topic's first 20 failed rows, and says how to send or dismiss them.

The exit code is 1 if a row has been pending for longer than --max-age or has failed, if a topic waits for
"oncemq outbox resend", or if a resend has needed rows that were deleted.

` + cmdutil.ClientHelp,
		Example: `  oncemq outbox status --db postgres://relay@db/shop
  oncemq outbox status --db postgres://relay@db/shop --max-age 10s --json | jq .pending`,
		Args: cmdutil.NoArguments,
	}
	database.add(cmd)
	cmd.Flags().DurationVar(&o.maxAge, "max-age", time.Minute, "fail if a row has been pending for longer than `DURATION`")
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := cmdutil.CheckPositive("--max-age", o.maxAge); err != nil {
			return err
		}

		db, err := database.open()
		if err != nil {
			return err
		}
		defer db.Close()
		return cmdutil.Failed(o.run(cmd.Context(), cmdutil.EnvOf(cmd), db))
	}
	return cmd
}

// topicStatus is the output of `outbox status` for one topic.
type topicStatus struct {
	store.TopicStatus
	Healthy bool `json:"healthy"` // false if the topic makes the command exit with 1
	// Problems are the reasons why the topic is not healthy.
	Problems []string `json:"problems,omitempty"`
	// FailedRows are the first 20 rows that need an operator.
	FailedRows []store.FailedRow `json:"failed_rows,omitempty"`
}

func (o statusOptions) run(ctx context.Context, env cmdutil.Env, db *store.Store) error {
	if err := check(ctx, env, db); err != nil {
		return err
	}
	topics, err := db.Status(ctx, outbox.TopicsMax+1)
	if err != nil {
		return err
	}

	var list []topicStatus
	var unhealthy int64
	for _, t := range topics {
		s := topicStatus{TopicStatus: t, Problems: problemsOf(t, o.maxAge)}
		s.Healthy = len(s.Problems) == 0
		if !s.Healthy {
			unhealthy++
		}

		if t.Failed() > 0 {
			if s.FailedRows, err = db.FailedRows(ctx, t.Topic, failedRowsMax); err != nil {
				return err
			}
		}
		list = append(list, s)
	}

	if o.json {
		err = cmdutil.PrintJSON(env.Out, list...)
	} else {
		err = printStatus(env.Out, db.Table(), list)
	}

	switch {
	case err != nil:
		return err
	case len(list) > outbox.TopicsMax:
		return fmt.Errorf("the outbox has more than %d topics, and a relay does not serve the others", outbox.TopicsMax)
	case unhealthy > 0:
		return errors.New("the outbox has a problem in " + humanize.Count(unhealthy, "topic"))
	}
	return nil
}

func problemsOf(t store.TopicStatus, maxAge time.Duration) (problems []string) {
	if t.OldestPendingMillis > maxAge.Milliseconds() {
		problems = append(problems, "a row is overdue")
	}
	if t.Failed() > 0 {
		problems = append(problems, humanize.Count(t.Failed(), "row")+" failed")
	}
	if t.MissingSince != nil {
		problems = append(problems, "deleted rows may be missing in the topic")
	}
	if t.NeedsResend {
		problems = append(problems, "the topic may lack sent rows")
	}
	return problems
}

func printStatus(w io.Writer, table store.Table, list []topicStatus) error {
	if len(list) == 0 {
		return escape.Linef(w, "The outbox has no rows to send.")
	}

	topics := cmdutil.NewTable("TOPIC", "PENDING", "OLDEST", "FAILED", "RELAY", "STATUS")
	failed := cmdutil.NewTable("TOPIC", "IDEMPOTENCY KEY", "OUTCOME", "DETAIL")
	anyFailed := false
	for _, s := range list {
		oldest := "-"
		if s.Pending > 0 {
			oldest = (time.Duration(s.OldestPendingMillis) * time.Millisecond).Truncate(time.Second).String()
		}

		notes := slices.Clone(s.Problems)
		if s.Fault != "" {
			notes = append(notes, s.Fault)
		} else if s.Relay == "" {
			notes = append(notes, "no relay serves the topic")
		}
		topics.Add(s.Topic, s.Pending, oldest, s.Failed(), cmp.Or(s.Relay, "-"), cmp.Or(strings.Join(notes, "; "), "ok"))

		for _, row := range s.FailedRows {
			failed.Add(s.Topic, row.IdempotencyKey, row.Outcome, row.Detail)
			anyFailed = true
		}
	}

	if err := topics.Print(w); err != nil {
		return err
	}
	if anyFailed {
		if err := cmp.Or(escape.Linef(w, ""), failed.Print(w)); err != nil {
			return err
		}
	}

	for _, line := range advice(table, list) {
		if err := escape.Linef(w, "%s", line); err != nil {
			return err
		}
	}
	return nil
}
