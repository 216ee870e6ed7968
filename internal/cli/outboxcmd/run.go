package outboxcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/cli/metricsflag"
	"github.com/oncemq/oncemq/internal/outbox"
	"github.com/oncemq/oncemq/internal/outbox/store"
)

// runOptions is the command line of `outbox run`.
type runOptions struct {
	brokers      cmdutil.Brokers
	pollInterval time.Duration
	keep         time.Duration
	metrics      metricsflag.Endpoint
}

func runCommand() *cobra.Command {
	var o runOptions
	var database databaseFlags
	var keep string
	cmd := &cobra.Command{
		Use:   "run --db URL",
		Short: "Relay the outbox's rows until stopped",
		Long: `Run the relay. It sends each committed row to its topic, and stores the outcome in the row. You can
restart it at any time, or run two. The second takes a topic over within seconds if the first stops or hangs.

The relay waits for a database or a cluster that is down. The rows of a topic stay pending while it is
missing, lacks idempotency keys or denies access, and other topics go on. It logs to stderr.

With --all-tables, as for one schema for each tenant, it also serves the tables that are created later.
Otherwise it logs the other outbox tables whose rows no relay sends.

After the promotion of a standby, start the relay with the standby's addresses. It then sends the rows
again that the standby may lack. If a topic's IDs have changed in any other way, as after a restore, or
if it has lost records, its rows wait for "oncemq outbox resend".

Exit codes: 0 stopped by SIGINT or SIGTERM; 1 a failure that no retry can fix, such as a rejected
login or a missing table at the start; 2 usage error.`,
		Example: `  oncemq outbox run --db postgres://relay@db/shop
  oncemq outbox run --db postgres://relay@db/shop --profile prod --metrics-listen 127.0.0.1:9646`,
		Args: cmdutil.NoArguments,
	}
	client := cmdutil.ClientFlags(cmd)
	database.add(cmd, store.DefaultTable)
	cmd.Flags().DurationVar(&o.pollInterval, "poll-interval", outbox.DefaultPollInterval,
		"look for new rows every `DURATION`; an idle relay slows down to 250ms")
	cmd.Flags().StringVar(&keep, "keep", "", "delete sent rows after `DURATION`; they cannot be sent again (default: never)")
	o.metrics.Add(cmd)

	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		if err := cmp.Or(cmdutil.CheckPositive("--poll-interval", o.pollInterval), o.metrics.Check()); err != nil {
			return err
		}
		if cmd.Flags().Changed("keep") {
			if o.keep, err = cmdutil.ParseFlag("--keep", keep, parseKeep); err != nil {
				return err
			}
		}
		if o.brokers, err = client.Load(); err != nil {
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

// parseKeep requires a unit, because a number that was meant as days would delete all sent rows at
// once.
func parseKeep(text string) (time.Duration, error) {
	nanoseconds, err := settings.ParseDuration(text, time.Nanosecond)
	if _, notNumber := strconv.Atoi(text); err != nil || notNumber == nil || nanoseconds <= 0 {
		return 0, fmt.Errorf("invalid value %q: must be positive, with a unit such as in 12h or 7d", text)
	}
	return time.Duration(nanoseconds), nil
}

func (o runOptions) run(ctx context.Context, env cmdutil.Env, db database) error {
	log := env.Reporter().Logger()

	// Wrong TLS or SASL properties are explained as in other commands.
	quiet := env
	quiet.Err = io.Discard
	c, err := cmdutil.Connect(ctx, o.brokers, quiet.Reporter())
	switch _, refused := errors.AsType[*cmdutil.RefusedError](err); {
	case err == nil:
		c.Close()
	case refused:
		return err
	case ctx.Err() == nil:
		log.Warn("cluster is unavailable; the relay will wait for it", "error", err)
	}

	admin, err := o.brokers.NewClient()
	if err != nil {
		return err
	}
	defer admin.Kafka.Close()

	supervisor := outbox.NewSupervisor(db.Database, db.tables, outbox.Config{
		Cluster:      outbox.Brokers{Admin: admin, Addresses: o.brokers.Addresses, Security: o.brokers.Security, Now: env.Now},
		Name:         relayName(env),
		PollInterval: o.pollInterval,
		Keep:         o.keep,
		Logger:       log,
		Now:          env.Now,
	})

	stopMetrics, err := o.metrics.Serve(ctx, collector(ctx, db, supervisor), log, env.Now)
	if err != nil {
		return err
	}
	defer stopMetrics()

	return supervisor.Run(ctx)
}

// relayName has a random part, because containers can share a host name and a process ID.
func relayName(env cmdutil.Env) string {
	host, _ := os.Hostname() // empty after an error
	return fmt.Sprintf("%s:%d:%06x", host, os.Getpid(), int(env.Random()*(1<<24)))
}
