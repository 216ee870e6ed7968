package mirrorcmd

import (
	"bufio"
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
	"github.com/oncemq/oncemq/internal/mirror"
)

// promoteOptions is the command line of `mirror promote`.
type promoteOptions struct {
	source, destination cmdutil.Brokers // no source with force
	selection           mirror.Selection
	timeout             time.Duration
	force, yes, json    bool
}

func promoteCommand() *cobra.Command {
	var o promoteOptions
	var selection selectionFlags
	cmd := &cobra.Command{
		Use:   "promote (--from SOURCE | --force)",
		Short: "Make mirrors ordinary topics",
		Long: `Make the selected mirrors ordinary topics, which accept producers and no longer the copier. This cannot
be undone. Restart the clients afterward. If the command is interrupted, run it again.

With --from, nothing is lost. First stop the source's clients and deny them Write there, because nothing
else keeps them out. Keep the copier running, and give both commands the same topics and groups. The
command waits until the source has no open transaction and no member in a copied group, and until
everything is copied.

Share groups are not copied. Let them finish their records on the source. After the promotion, and
before any client starts, repeat what "oncemq group config" shows there with "oncemq group alter", and
run "oncemq group reset GROUP --share --topic TOPIC --to end --execute". A group that has not finished
needs its start offsets of the source instead, and gets the records after them again.

--force is for a source that is lost. It shows the log ends and the oldest checkpoint, and asks for
confirmation; without a terminal, --yes is required. What the source had acknowledged after that
checkpoint may be missing, and its offsets will be used again. Afterward:

  Producers     must resend every record that was not acknowledged well before the checkpoint, within
                dedup.window.ms of it. Idempotency keys then store each record once.
  Consumers     can see records again.
  Applications  that store offsets themselves must lower them to the printed ends.

` + cmdutil.ClientHelp,
		Example: `  oncemq mirror promote --from old --profile new
  oncemq mirror promote --force --topics 'payments|orders\..*'`,
		Args: cmdutil.NoArguments,
	}
	flags := cmd.Flags()
	client, source := cmdutil.ClientFlags(cmd), cmdutil.SourceFlags(cmd)
	selection.addBoth(cmd)
	flags.BoolVar(&o.force, "force", false, "promote without the source, and give up what is not copied")
	flags.DurationVar(&o.timeout, "timeout", 5*time.Minute, "with --from, give up after `DURATION`")
	cmdutil.YesFlag(cmd, &o.yes)
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)

	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		o.selection, err = selection.parse(cmd)
		if err := cmp.Or(err, checkPositive("--timeout", o.timeout)); err != nil {
			return err
		}

		switch {
		case o.force:
			if err = cmdutil.ExclusiveFlags(cmd, "force", "from", "from-config", "timeout"); err == nil {
				o.destination, err = client.Load()
			}
		case flags.Changed("from") || flags.Changed("from-config"):
			o.source, o.destination, err = source.LoadBoth(client)
		default:
			err = errors.New("--from or --from-config is required, or --force if the source is lost")
		}
		if err != nil {
			return err
		}
		return cmdutil.Failed(o.run(cmd.Context(), cmdutil.EnvOf(cmd)))
	}
	return cmd
}

func (o promoteOptions) run(ctx context.Context, env cmdutil.Env) error {
	n := env.Reporter()
	destination, err := connectToDestination(ctx, o.destination, n)
	if err != nil {
		return err
	}
	destination.Close()

	cfg := mirror.Config{Destination: destination.Brokers.Options(), Selection: o.selection, Logger: n.Logger(), Now: env.Now}
	var report mirror.Report
	if o.force {
		report, err = o.promoteByForce(ctx, env, cfg)
	} else {
		report, err = o.promoteAsPlanned(ctx, n, cfg)
	}

	switch {
	case err != nil && ctx.Err() != nil:
		return fmt.Errorf("%w; `oncemq mirror status` shows which mirrors remain, and the command can be run again", cmdutil.ErrInterrupted)
	case err != nil:
		return err
	case o.json:
		return cmdutil.PrintJSON(env.Out, report)
	}
	return o.printResult(env.Out, report, env.Now())
}

func (o promoteOptions) promoteAsPlanned(ctx context.Context, n *cmdutil.Reporter, cfg mirror.Config) (mirror.Report, error) {
	source, err := cmdutil.ConnectToSource(ctx, o.source, n)
	if err != nil {
		return mirror.Report{}, err
	}
	source.Close()
	cfg.Source = source.Brokers.Options()

	ctx, cancel := context.WithTimeout(ctx, o.timeout)
	defer cancel()
	defer n.Watch(cmdutil.Waiting("promoting"))()
	return mirror.Promote(ctx, cfg, mirror.Promotion{Waiting: func(reason string) { n.Printf("waiting: %s", reason) }})
}

func (o promoteOptions) promoteByForce(ctx context.Context, env cmdutil.Env, cfg mirror.Config) (mirror.Report, error) {
	confirm := func(plan mirror.Report) error {
		// The plan is printed even with --yes. After an interrupted promotion, nothing else could tell
		// which records to resend.
		if err := printReport(env.Err, plan, env.Now()); err != nil || o.yes {
			return err
		}

		const consequences = "what the source has acknowledged after the oldest checkpoint may be lost, and a promotion cannot be undone"
		return env.ConfirmAlways(ctx, consequences, "Promote "+countTopics(plan)+"?")
	}
	return mirror.Promote(ctx, cfg, mirror.Promotion{Force: true, Confirm: confirm})
}

func (o promoteOptions) printResult(w io.Writer, r mirror.Report, now time.Time) error {
	if err := printReport(w, r, now); err != nil {
		return err
	}

	next := "stop the copier, and start the clients on this cluster"
	if o.force {
		next = "keep clients away from the source, restart them on this cluster, and resend what was not acknowledged well before the checkpoint\n" +
			"an application that stores offsets itself must lower them to END"
	}
	_, err := fmt.Fprintf(w, "promoted %s\n%s\n", countTopics(r), next)
	return err
}

// printReport prints the state of the mirrors before or after their promotion.
func printReport(w io.Writer, r mirror.Report, now time.Time) error {
	out := bufio.NewWriter(w) // keeps the first error for Flush
	rows := cmdutil.NewTable("TOPIC", "PARTITION", "BEGIN", "END")
	for _, p := range r.Partitions {
		rows.Add(p.Topic, p.Partition, p.Start, p.End)
	}
	_ = rows.Print(out)

	_ = escape.Linef(out, "oldest checkpoint: %s", formatCheckpoint(timeOrNil(r.Checkpoint), now))
	_ = escape.Linef(out, "groups: %s", escape.Name(cmp.Or(strings.Join(r.Groups, ", "), "none")))
	for _, g := range r.BelowStart {
		_ = escape.Linef(out, "warning: group %s is at offset %d of %s/%d, which begins at %d",
			escape.Name(g.Group), g.Offset, escape.Name(g.Topic), g.Partition, g.Start)
	}
	for _, warning := range r.Warnings {
		_ = escape.Linef(out, "warning: %s", escape.Name(warning))
	}
	return out.Flush()
}

func countTopics(r mirror.Report) string {
	topics := make(map[string]bool)
	for _, p := range r.Partitions {
		topics[p.Topic] = true
	}
	return humanize.Count(int64(len(topics)), "topic")
}
