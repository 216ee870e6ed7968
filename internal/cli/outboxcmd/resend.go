package outboxcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/adminclient/offsetspec"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/outbox"
	"github.com/oncemq/oncemq/internal/outbox/store"
)

// resendOptions is the command line of `outbox resend`.
type resendOptions struct {
	since                           string
	topics                          []string
	force, skipMissing, dryRun, yes bool
}

func resendCommand() *cobra.Command {
	var o resendOptions
	var database databaseFlags
	cmd := &cobra.Command{
		Use:   "resend --db URL --since TIME",
		Short: "Send rows again after a restore or an accepted loss",
		Long: `Make the rows pending again that were sent since TIME, and direct all further rows to the cluster that this
command connects to. A running relay then sends them, and the topic drops those that it already has. Use it
after a restore or an accepted loss, or for a topic that was created again. A promotion does not need it.

TIME is 2026-01-31T15:04Z, a time as psql prints it, a local time, or -2h for two hours ago by the database's
clock. Choose a time well before the loss, such as ten minutes before the start of the last backup.
-0s sends nothing again. After a promotion that no relay has seen yet, the rows that the standby may
lack are always included. After a loss, the command fails if the last rows before TIME are missing too.

A row that was first sent before the topic's window for idempotency keys is not sent, because it could be
stored twice. It gets the outcome "unknown". So does every row if the topic has lost idempotency keys.
--force sends such rows too, and those that are unknown already.

` + cmdutil.ConfirmHelp + "\n\n" + cmdutil.ClientHelp,
		Example: `  oncemq outbox resend --db postgres://relay@db/shop --since 2026-01-31T02:50Z
  oncemq outbox resend --db postgres://relay@db/shop --since -2h --topic payments --dry-run`,
		Args: cmdutil.NoArguments,
	}
	client := cmdutil.ClientFlags(cmd)
	database.add(cmd, store.DefaultTable)
	flags := cmd.Flags()
	flags.StringVar(&o.since, "since", "", "resend the rows that were sent at or after `TIME`")
	topics := cmdutil.TopicsFlag(cmd, "resend only to `TOPIC`; may be repeated (default: all topics of the outbox)")
	flags.BoolVar(&o.force, "force", false, "also send rows whose keys the topic may have forgotten, which can store them twice")
	flags.BoolVar(&o.skipMissing, "skip-missing", false, "go on although the topic also lacks rows from before TIME, which then stay missing")
	flags.BoolVar(&o.dryRun, "dry-run", false, "only show the plan")
	cmdutil.YesFlag(cmd, &o.yes)

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if o.since == "" {
			return errors.New("--since is required")
		}
		if _, err := offsetspec.ParseTime(o.since, time.Time{}); err != nil {
			return fmt.Errorf("--since: %w", err)
		}
		o.topics = topics(nil)

		db, err := database.open(cmd)
		if err != nil {
			return err
		}
		defer db.Close()
		return client.Run(func(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
			return o.run(ctx, env, db, outbox.Brokers{Admin: c.Client, Security: c.Brokers.Security, Now: env.Now})
		})
	}
	return cmd
}

// plannedResend is what the command will do to one topic.
type plannedResend struct {
	outbox.Resend
	store.ResendCount
	name string // of the topic, and of its table if there are several
}

func (o resendOptions) run(ctx context.Context, env cmdutil.Env, db database, cluster outbox.Cluster) error {
	stores, err := db.stores(ctx, env)
	if err != nil {
		return err
	}

	since, err := o.sinceTime(ctx, db.Database)
	if err != nil {
		return err
	}
	plan, err := o.plan(ctx, env, stores, cluster, since)
	if err != nil {
		return err
	}
	if err := o.printPlan(env, plan); err != nil {
		return err
	}
	if !o.skipMissing && slices.ContainsFunc(plan, plannedResend.IsTooLate) {
		return errors.New("nothing was changed: choose an earlier --since, or add --skip-missing to accept the loss of the earlier rows")
	}
	if o.dryRun {
		return nil
	}

	if !o.yes {
		const consequences = "These rows become pending, and all further rows go to the cluster above."
		if err := env.ConfirmAlways(ctx, consequences, "Resend?"); err != nil {
			return err
		}
	}

	for _, p := range plan {
		rows, _, err := p.Run(ctx)
		if err != nil {
			return fmt.Errorf("topic %s: %w; run the command again", p.name, err)
		}
		if err := escape.Linef(env.Out, "%s: made %s pending", p.name, humanize.Count(rows, "row")); err != nil {
			return err
		}
	}
	return nil
}

// sinceTime returns the value of --since by the database's clock.
func (o resendOptions) sinceTime(ctx context.Context, db *store.Database) (time.Time, error) {
	now, err := db.Now(ctx)
	if err != nil {
		return now, err
	}

	// A time in the wrong zone would resend nothing, and still release the topics.
	since, err := offsetspec.ParseTime(o.since, now)
	if err == nil && since.After(now) {
		err = fmt.Errorf("--since: %s is in the future: the database's time is %s", since.UTC().Format(time.RFC3339), now.UTC().Format(time.RFC3339))
	}
	return since, err
}

func (o resendOptions) plan(ctx context.Context, env cmdutil.Env, stores []*store.Store, cluster outbox.Cluster, since time.Time) (plan []plannedResend, _ error) {
	for _, db := range stores {
		if err := db.Check(ctx); err != nil {
			return nil, err
		}
		destinations, err := db.Destinations(ctx, outbox.TopicsMax)
		if err != nil {
			return nil, err
		}

		for _, d := range destinations {
			// A topic that has no IDs yet gets them only if it is named.
			if !slices.Contains(o.topics, d.Topic) && (len(o.topics) > 0 || d.IDs == store.IDs{}) {
				continue
			}

			p := plannedResend{name: d.Topic}
			if len(stores) > 1 {
				p.name += " of " + db.Table().String()
			}
			if p.Resend, err = outbox.PlanResend(ctx, db, cluster, d.Topic, since, env.Now); err == nil {
				p.Force = o.force
				p.ResendCount, err = p.Count(ctx)
			}
			if err != nil {
				return nil, fmt.Errorf("topic %s: %w\nnothing was changed; --topic selects other topics", p.name, err)
			}
			plan = append(plan, p)
		}
	}

	for _, name := range o.topics {
		if !slices.ContainsFunc(plan, func(p plannedResend) bool { return p.From.Topic == name }) {
			return nil, fmt.Errorf("the outbox has sent no rows to topic %s", name)
		}
	}
	if len(plan) == 0 {
		return nil, errors.New("the outbox has sent no rows")
	}
	return plan, nil
}

func (o resendOptions) printPlan(env cmdutil.Env, plan []plannedResend) error {
	change := func(from, to string) string {
		if from == to {
			return to
		}
		return cmp.Or(from, "none") + " -> " + to
	}

	table := cmdutil.NewTable("TOPIC", "ROWS", "SINCE", "CLUSTER ID", "TOPIC ID")
	for _, p := range plan {
		table.Add(p.name, p.Rows, p.Since.UTC().Format(time.RFC3339),
			change(p.From.IDs.Cluster, p.To.Cluster), change(p.From.IDs.Topic, p.To.Topic))
	}
	if err := table.Print(env.Out); err != nil {
		return err
	}

	fate := `they will get the outcome "unknown" unless you add --force`
	if o.force {
		fate = "they may be stored twice"
	}

	reporter := env.Reporter()
	for _, p := range plan {
		if p.Forgotten != "" {
			reporter.Printf("warning: topic %s has records without their idempotency keys, such as %q", p.name, p.Forgotten)
		} else if p.Lacking != "" {
			reporter.Printf("warning: topic %s also lacks the key %q of a row that was sent before that time", p.name, p.Lacking)
		} else if p.Rows == 0 && p.From.IDs != p.To && p.From.IDs != (store.IDs{}) {
			reporter.Printf("warning: topic %s has other IDs, and no row was sent since that time; choose an earlier one if it lacks records", p.name)
		}
		if p.Old > 0 {
			reporter.Printf("warning: topic %s may have forgotten the keys of %s; %s", p.name, humanize.Count(p.Old, "row"), fate)
		}
		if p.DeletedUntil != nil {
			reporter.Printf("warning: the rows of topic %s up to %s have been deleted, and cannot be sent again; "+
				"`oncemq outbox status` will fail until you confirm that", p.name, p.DeletedUntil.UTC().Format(time.RFC3339))
		}
	}
	return nil
}
