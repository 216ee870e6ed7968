package outboxcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/outbox"
	"github.com/oncemq/oncemq/internal/outbox/store"
	"github.com/oncemq/oncemq/internal/recordclient/resend"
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
		Long: `Show each topic's rows that are not sent. The command reads only the database. It waits a few seconds for
the relays' next check, and so succeeds only if all was well after it began.

  PENDING  Rows that have no outcome yet.
  OLDEST   Time since the first of them was inserted.
  FAILED   Rows with the outcome conflict, rejected or unknown. They need an operator.
  RELAY    The relay that holds the topic's lease.
  STATUS   "ok", or what is wrong.

A second table lists each topic's first 20 failed rows, and says how to send or dismiss them.

The exit code is 1 if a row has been pending for longer than --max-age or has failed, if a relay reports a
fault or none confirms a topic, if a resend has needed rows that were deleted, or if a table
cannot be read or lacks an index. Without --table, that holds for all outbox tables of the database.

` + cmdutil.ClientHelp,
		Example: `  oncemq outbox status --db postgres://relay@db/shop
  oncemq outbox status --db postgres://relay@db/shop --max-age 10s --json | jq .pending`,
		Args: cmdutil.NoArguments,
	}
	database.add(cmd, "")
	cmd.Flags().DurationVar(&o.maxAge, "max-age", time.Minute, "fail if a row has been pending for longer than `DURATION`")
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := cmdutil.CheckPositive("--max-age", o.maxAge); err != nil {
			return err
		}

		db, err := database.open(cmd)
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
	Table string `json:"table"` // the outbox table, as --table takes it
	store.TopicStatus
	Healthy bool `json:"healthy"` // false if the topic makes the command exit with 1
	// Problems are the reasons why the topic is not healthy.
	Problems []string `json:"problems,omitempty"`
	// FailedRows are the first 20 rows that need an operator.
	FailedRows []failedRow `json:"failed_rows,omitempty"`
}

// failedRow is a row that needs an operator.
type failedRow struct {
	store.FailedRow
	// NewIdempotencyKey is present for a conflict. It is the key that `oncemq key resend` gives the
	// same payment.
	NewIdempotencyKey string `json:"new_idempotency_key,omitempty"`
}

// moment is one time by two clocks.
type moment struct{ database, own time.Time }

func (o statusOptions) run(ctx context.Context, env cmdutil.Env, db database) error {
	stores, err := db.stores(ctx, env)
	if err != nil {
		return err
	}
	began := moment{own: env.Now()}
	if began.database, err = db.Now(ctx); err != nil {
		return err
	}

	var problems []error
	var unhealthy int64
	for i, s := range stores {
		list, err := o.examine(ctx, env, s, began)
		if err != nil && len(stores) > 1 {
			err = fmt.Errorf("%s: %w", s.Table(), err)
		}
		problems = append(problems, err)
		if ctx.Err() != nil {
			break
		}

		for _, topic := range list {
			if !topic.Healthy {
				unhealthy++
			}
		}

		// A table that nobody has named must be named, unless it is the one that everybody means.
		var heading string
		if len(stores) > 1 || db.tables == nil && s.Table().String() != store.DefaultTable {
			heading = strings.Repeat("\n", min(i, 1)) + "Table " + escape.Name(s.Table().String()) + ":\n"
		}
		if err == nil || list != nil {
			if err := o.print(env.Out, heading, s.Table(), list); err != nil {
				return err
			}
		}
	}

	if unhealthy > 0 {
		problems = append(problems, errors.New("the outbox has a problem in "+humanize.Count(unhealthy, "topic")))
	}
	return errors.Join(problems...)
}

// examine returns the topics of a table. An error is a problem of the whole table, and can come with
// topics.
func (o statusOptions) examine(ctx context.Context, env cmdutil.Env, db *store.Store, began moment) (list []topicStatus, _ error) {
	defer env.Reporter().Watch(cmdutil.Waiting("the relays"))()

	if err := db.Check(ctx); err != nil {
		return nil, err
	}
	complete, err := outbox.AwaitConfirmation(ctx, db, began.database, began.own, env.Now)
	if err != nil {
		return nil, err
	}
	topics, err := db.Status(ctx, outbox.TopicsMax+1)
	if err != nil {
		return nil, err
	}

	tableErr := db.CheckIndexes(ctx)
	for _, t := range topics {
		s := topicStatus{Table: db.Table().String(), TopicStatus: t, Problems: problemsOf(t, o.maxAge, began.database, complete)}
		if tableErr != nil {
			s.Problems = append(s.Problems, "the table has a problem")
		}
		s.Healthy = len(s.Problems) == 0

		if t.Failed() > 0 {
			if s.FailedRows, err = failedRows(ctx, db, t.Topic); err != nil {
				return nil, err
			}
		}
		list = append(list, s)
	}

	if len(list) > outbox.TopicsMax {
		return list, fmt.Errorf("the outbox has more than %d topics, and a relay does not serve the others", outbox.TopicsMax)
	}
	return list, tableErr
}

func failedRows(ctx context.Context, db *store.Store, topic string) (list []failedRow, _ error) {
	rows, err := db.FailedRows(ctx, topic, failedRowsMax)
	for _, row := range rows {
		var newKey []byte
		if row.Outcome == string(store.Conflict) {
			newKey = resend.DefaultKey(&adminapi.Conflict{IdempotencyKey: []byte(row.IdempotencyKey), Key: row.Key, Value: row.Value})
		}

		row.Key, row.Value = nil, nil
		list = append(list, failedRow{FailedRow: row, NewIdempotencyKey: string(newKey)})
	}
	return list, err
}

// problemsOf requires a confirmation from after the time since. complete means that all topics had
// one a moment ago, so a topic without IDs has got its first row since.
func problemsOf(t store.TopicStatus, maxAge time.Duration, since time.Time, complete bool) (problems []string) {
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

	switch {
	case t.Fault != "":
		problems = append(problems, t.Fault)
	case t.ClusterID == "" && (complete || t.Pending == 0):
	case t.Relay == "":
		problems = append(problems, "no relay serves the topic")
	case t.ConfirmedAt == nil || t.ConfirmedAt.Before(since):
		problems = append(problems, "the relay has not confirmed the topic in time, because it is stalled or of an earlier release")
	}
	return problems
}

func (o statusOptions) print(w io.Writer, heading string, table store.Table, list []topicStatus) error {
	if o.json {
		return cmdutil.PrintJSON(w, list...)
	}

	if _, err := io.WriteString(w, heading); err != nil {
		return err
	}
	if len(list) == 0 {
		return escape.Linef(w, "The outbox has no rows to send.")
	}

	if err := cmp.Or(printTopics(w, list), printFailedRows(w, list)); err != nil {
		return err
	}
	for _, line := range advice(table, list) {
		if err := escape.Linef(w, "%s", line); err != nil {
			return err
		}
	}
	return nil
}

func printTopics(w io.Writer, list []topicStatus) error {
	table := cmdutil.NewTable("TOPIC", "PENDING", "OLDEST", "FAILED", "RELAY", "STATUS")
	for _, s := range list {
		oldest := "-"
		if s.Pending > 0 {
			oldest = (time.Duration(s.OldestPendingMillis) * time.Millisecond).Truncate(time.Second).String()
		}

		table.Add(s.Topic, s.Pending, oldest, s.Failed(), cmp.Or(s.Relay, "-"), cmp.Or(strings.Join(s.Problems, "; "), "ok"))
	}
	return table.Print(w)
}

func printFailedRows(w io.Writer, list []topicStatus) error {
	table := cmdutil.NewTable("TOPIC", "IDEMPOTENCY KEY", "OUTCOME", "DETAIL")
	anyFailed := false
	for _, s := range list {
		for _, row := range s.FailedRows {
			detail := row.Detail
			if row.NewIdempotencyKey != "" {
				detail += "; its new key is " + row.NewIdempotencyKey
			}
			table.Add(s.Topic, row.IdempotencyKey, row.Outcome, detail)
			anyFailed = true
		}
	}

	if !anyFailed {
		return nil
	}
	return cmp.Or(escape.Linef(w, ""), table.Print(w))
}
