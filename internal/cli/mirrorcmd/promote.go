package mirrorcmd

import (
	"bufio"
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
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/mirror"
)

// promoteOptions is the command line of `mirror promote`.
type promoteOptions struct {
	source, destination cmdutil.Brokers // no source with force
	selection           mirror.Selection
	timeout             time.Duration
	accept              []adminapi.DifferenceKind
	force, keepOffsets  bool
	yes, json           bool
}

const promoteHelp = `Make the selected mirrors ordinary topics, which accept producers and no longer the copier. This cannot
be undone. Restart the clients afterward. If the command is interrupted, run it again.

With --from, nothing is lost unless you accept it. First stop the source's clients. Keep the copier
running, and give both commands the same topics and groups. The command waits until the source has no
open transaction and no member in a copied group, and until everything is copied and no record has
arrived for 2 s. It fails on a difference that the copier cannot resolve, unless --accept names its kind.

It makes the topics read-only on the source before its last comparison, which needs Alter on that
cluster. It undoes that if it fails, and "oncemq mirror cancel" does so if it was killed. On Kafka, and
below cluster version 6, deny Write on the source first, because nothing else keeps its clients out.

--force is for a source that is lost. It shows the log ends, the oldest checkpoint and the known
differences, and asks for confirmation; without a terminal, --yes is required. What the source had
acknowledged after that checkpoint may be missing, and its offsets will be used again. If several copiers
share the source's topics, the groups are rewound to a time that all their checkpoints have reached.
Afterward:

  Producers     must resend their recent records, including acknowledged ones. Begin one minute before
                the oldest checkpoint. Idempotency keys store each record once, unless they have reached
                the end of dedup.window.ms or the report lists a difference in keys.
  Consumers     can see records again, and so can repeat their output even if they use transactions.
  Applications  that store offsets themselves must lower them to the printed ends.

A share group keeps its finished records if both clusters have cluster version 6. Otherwise it gets all
records from its start offset on. "oncemq topic describe" shows a promoted topic's source and checkpoint.

`

func promoteCommand() *cobra.Command {
	var o promoteOptions
	var selection selectionFlags
	var accept []string
	cmd := &cobra.Command{
		Use:   "promote (--from SOURCE | --force)",
		Short: "Make mirrors ordinary topics",
		Long:  promoteHelp + cmdutil.ClientHelp,
		Example: `  oncemq mirror promote --from old --profile new
  oncemq mirror promote --force --topics 'payments,orders\..*'`,
		Args: cmdutil.NoArguments,
	}
	flags := cmd.Flags()
	client, source := cmdutil.ClientFlags(cmd), cmdutil.SourceFlags(cmd)
	selection.addBoth(cmd)
	flags.BoolVar(&o.force, "force", false, "promote without the source, and give up what is not copied")
	flags.BoolVar(&o.keepOffsets, "keep-offsets", false, "with --force, rewind no group, because none writes to the topics of another copier")
	flags.StringSliceVar(&accept, "accept", nil, "with --from, promote despite differences of these `KINDS`: records, keys, offsets, settings or rights")
	flags.DurationVar(&o.timeout, "timeout", 5*time.Minute, "with --from, give up after `DURATION`")
	cmdutil.YesFlag(cmd, &o.yes)
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)

	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		o.selection, err = selection.parse()
		if err := cmp.Or(err, cmdutil.CheckPositive("--timeout", o.timeout)); err != nil {
			return err
		}

		if o.accept, err = cmdutil.ParseFlag("--accept", accept, parseKinds); err != nil {
			return err
		}

		switch {
		case o.keepOffsets && !o.force:
			err = errors.New("--keep-offsets needs --force, because a planned promotion rewinds no group")
		case o.force:
			if err = cmdutil.ExclusiveFlags(cmd, "force", "from", "from-config", "timeout", "accept"); err == nil {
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

var differenceKinds = []adminapi.DifferenceKind{
	adminapi.RecordsDiffer, adminapi.KeysDiffer, adminapi.OffsetsDiffer, adminapi.SettingsDiffer, adminapi.RightsDiffer,
}

func parseKinds(names []string) (kinds []adminapi.DifferenceKind, _ error) {
	for _, name := range names {
		if !slices.Contains(differenceKinds, adminapi.DifferenceKind(name)) {
			return nil, fmt.Errorf("invalid value %q: must be records, keys, offsets, settings or rights", name)
		}
		kinds = append(kinds, adminapi.DifferenceKind(name))
	}
	return kinds, nil
}

func (o promoteOptions) run(ctx context.Context, env cmdutil.Env) error {
	n := env.Reporter()
	destination, err := connectToDestination(ctx, o.destination, n)
	if err != nil {
		return err
	}
	defer destination.Close()

	cfg := mirror.Config{Destination: destination.Brokers.Options(), Selection: o.selection, Logger: n.Logger(), Now: env.Now}
	var report mirror.Report
	if o.force {
		report, err = o.promoteByForce(ctx, env, cfg)
	} else {
		report, err = o.promoteAsPlanned(ctx, n, cfg)
	}

	switch {
	case err != nil && ctx.Err() != nil:
		next := "`oncemq mirror status` shows which mirrors remain, and the command can be run again"
		if !o.force {
			next += ", or given up with `oncemq mirror cancel`"
		}
		return fmt.Errorf("%w; %s", cmdutil.ErrInterrupted, next)
	case errors.Is(err, mirror.ErrNoMirrors):
		return readPromotions(ctx, env, destination, o.selection).explainNoMirrors(env, err)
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
	report, err := mirror.Promote(ctx, cfg, mirror.Promotion{Accept: o.accept, Waiting: func(reason string) { n.Printf("waiting: %s", reason) }})

	if d, ok := errors.AsType[mirror.DiffersError](err); ok {
		err = fmt.Errorf("%w; resolve the differences that `oncemq mirror status` lists, or promote despite them with --accept %s", err, d.Kind)
	}
	return report, err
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
	return mirror.Promote(ctx, cfg, mirror.Promotion{Force: true, KeepOffsets: o.keepOffsets, Confirm: confirm})
}

func (o promoteOptions) printResult(w io.Writer, r mirror.Report, now time.Time) error {
	if err := printReport(w, r, now); err != nil {
		return err
	}

	next := "stop the copier, and start the clients on this cluster"
	if o.force {
		next = "keep clients away from the source, and restart them on this cluster\n" +
			"resend the recent records, including acknowledged ones, beginning one minute before the oldest checkpoint\n" +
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
		rows.Add(p.Topic, p.Partition, offsetCell(p.Start), offsetCell(p.End))
	}
	_ = rows.Print(out)
	printRewinds(out, r.Rewinds)

	_ = escape.Linef(out, "oldest checkpoint: %s", formatCheckpoint(timeOrNil(r.Checkpoint), now))
	_ = escape.Linef(out, "groups: %s", escape.Name(cmp.Or(strings.Join(r.Groups, ", "), "none")))
	for _, d := range r.Differences {
		_ = printDifference(out, d)
	}
	for _, g := range r.BelowStart {
		_ = escape.Linef(out, "warning: group %s is at offset %d of %s/%d, which begins at %d",
			escape.Name(g.Group), g.Offset, escape.Name(g.Topic), g.Partition, g.Start)
	}
	for _, warning := range r.Warnings {
		_ = escape.Linef(out, "warning: %s", escape.Name(warning))
	}
	return out.Flush()
}

func offsetCell(offset int64) any {
	if offset < 0 {
		return "?"
	}
	return offset
}

func printRewinds(out *bufio.Writer, rewinds []mirror.Rewind) {
	if len(rewinds) == 0 {
		return
	}

	_ = escape.Linef(out, "these groups go back, because the mirrors may lack records that they have read or written (see --keep-offsets):")
	rows := cmdutil.NewTable("GROUP", "TOPIC", "PARTITION", "FROM", "TO", "AS OF")
	for _, r := range rewinds {
		rows.Add(r.Group, r.Topic, r.Partition, r.From, r.To, r.Time.Format(time.RFC3339))
	}
	_ = rows.Print(out)
}

func countTopics(r mirror.Report) string {
	topics := make(map[string]bool)
	for _, p := range r.Partitions {
		topics[p.Topic] = true
	}
	return humanize.Count(int64(len(topics)), "topic")
}
