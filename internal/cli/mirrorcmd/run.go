package mirrorcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/cli/metricsflag"
	"github.com/oncemq/oncemq/internal/mirror"
)

// runOptions is the command line of `mirror run`.
type runOptions struct {
	source, destination cmdutil.Brokers
	// copier lacks its connections, logger and clock.
	copier  mirror.Config
	metrics metricsflag.Endpoint
	json    bool
}

func runCommand() *cobra.Command {
	var o runOptions
	var selection selectionFlags
	var overrides overrideFlags
	var replication int32
	cmd := &cobra.Command{
		Use:   "run --from SOURCE",
		Short: "Create mirrors and keep them up to date",
		Long: `Run the copier. It creates a mirror for each selected topic, including later ones, and copies records
as they are committed. At each checkpoint it copies settings, new partitions and the groups' offsets.
It only reads the source, and stores nothing itself. So you can restart it at any time, or run two.

The copier outlasts an outage of either cluster. One stopped partition holds back the checkpoint of
all its topics, so you may give unrelated topics separate copiers. Keep the topics that one application
reads and writes on the same copier. It logs to stderr.

--config and the flags for idempotency keys apply to new and existing mirrors. From then on, the
source's values of those settings are not copied, even by a copier without the flags. If its source
has no idempotency keys, a mirror accepts records without one, unless you add --config dedup.missing=reject.

--acls copies all ACLs and quotas, whatever --topics and --groups select. It deletes one only if it
has seen the source lose it. Others that only the destination has are logged and kept. Those that change
an application's rights on a copied topic or group are differences, which fail a planned promotion. The
copier leaves its own alone, and stops rather than make a change for User:* that could lock it out. It
copies no passwords, and no denial of Write for User:*, which a cut-over puts on the source.

Exit codes: 0 stopped by SIGINT or SIGTERM; 1 a failure that no retry can fix, such as a rejected
login at the start; 2 usage error.`,
		Example: `  oncemq mirror run --from kafka1:9092 -b oncemq1:9092
  oncemq mirror run --from old --profile new --acls --metrics-listen 127.0.0.1:9645
  oncemq mirror run --from-config kafka.properties --idempotency-keys-for payments,refunds
  oncemq mirror run --from old --config 'logs-.*:retention.ms=86400000'`,
		Args: cmdutil.NoArguments,
	}
	flags := cmd.Flags()
	client, source := cmdutil.ClientFlags(cmd), cmdutil.SourceFlags(cmd)
	selection.addBoth(cmd)
	flags.StringArrayVar(&overrides.assignments, "config", nil, "setting of the mirrors, `[NAMES:]SETTING=VALUE`, instead of the source's; may be repeated")
	cmdutil.CompleteSetting(cmd, "config", settings.Topics(), "=")
	flags.BoolVar(&overrides.keys, "idempotency-keys", false, "give all mirrors dedup.by=header")
	cmdutil.PatternFlag(cmd, &overrides.keysFor, "idempotency-keys-for", "give that setting only to the mirrors that match `NAMES`")
	flags.Int32Var(&replication, "replication-factor", 0, "keep `N` replicas of each new mirror (default: the destination's default.replication.factor)")
	flags.BoolVar(&o.copier.ACLs, "acls", false, "also copy ACLs and quotas")
	flags.DurationVar(&o.copier.Interval, "interval", mirror.DefaultInterval, "begin a checkpoint every `DURATION`")
	o.metrics.Add(cmd)
	cmdutil.JSONFlag(cmd, &o.json, "print a JSON object after each checkpoint, and when the fault changes")

	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		if o.copier.Selection, err = selection.parse(); err != nil {
			return err
		}
		if o.copier.Overrides, err = overrides.parse(); err != nil {
			return err
		}
		if flags.Changed("replication-factor") && (replication < 1 || replication > math.MaxInt16) {
			return fmt.Errorf("--replication-factor: invalid value %d: must be from 1 to %d", replication, math.MaxInt16)
		}
		o.copier.Replication = int16(replication)
		if err := o.metrics.Check(); err != nil {
			return err
		}
		if err := cmdutil.CheckPositive("--interval", o.copier.Interval); err != nil {
			return err
		}

		if o.source, o.destination, err = source.LoadBoth(client); err != nil {
			return err
		}
		return cmdutil.Failed(o.run(cmd.Context(), cmdutil.EnvOf(cmd)))
	}
	return cmd
}

func (o runOptions) run(ctx context.Context, env cmdutil.Env) error {
	n := env.Reporter()
	log := n.Logger()
	if err := o.checkLogins(ctx, env, log); err != nil || ctx.Err() != nil {
		return err
	}

	cfg := o.copier
	cfg.Source = o.source.Options()
	cfg.Destination = o.destination.Options()
	cfg.Logger = log
	cfg.Now = env.Now

	copier, err := mirror.NewCopier(cfg)
	if err != nil {
		return err
	}
	summarize := func() summary { return newSummary(copier.Progress()) }

	stopMetrics, err := o.metrics.Serve(ctx, collector(summarize), log, env.Now)
	if err != nil {
		return err
	}
	defer stopMetrics()

	defer showProgress(env, n, summarize, o.json)()
	return copier.Run(ctx)
}

// checkLogins explains wrong TLS or SASL properties as other commands do. A cluster that is down is no
// error, because the copier waits for it.
func (o runOptions) checkLogins(ctx context.Context, env cmdutil.Env, log *slog.Logger) error {
	env.Err = io.Discard
	for _, connect := range []func() (*cmdutil.Connection, error){
		func() (*cmdutil.Connection, error) { return cmdutil.ConnectToSource(ctx, o.source, env.Reporter()) },
		func() (*cmdutil.Connection, error) { return connectToDestination(ctx, o.destination, env.Reporter()) },
	} {
		c, err := connect()
		switch _, refused := errors.AsType[*cmdutil.RefusedError](err); {
		case err == nil:
			c.Close()
		case refused:
			return err
		case ctx.Err() == nil:
			log.Warn("cluster is unavailable; the copier will wait for it", "error", err)
		}
	}
	return nil
}

func connectToDestination(ctx context.Context, brokers cmdutil.Brokers, n *cmdutil.Reporter) (*cmdutil.Connection, error) {
	c, err := cmdutil.Connect(ctx, brokers, n, adminclient.Options()...)
	if err != nil {
		return nil, fmt.Errorf("destination: %w", err)
	}
	return c, nil
}
