package mirrorcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/mirror"
)

// cancelOptions is the command line of `mirror cancel`.
type cancelOptions struct {
	source, destination cmdutil.Brokers // no destination with force
	selection           mirror.Selection
	force, yes, json    bool
}

const cancelHelp = `Give up a planned promotion that was interrupted. The selected topics accept writes on the source again,
and their mirrors accept the copier. It needs Alter on both clusters.

The command changes nothing if the destination has promoted or deleted one of these mirrors, because two
clusters would then accept writes.

--force does not ask the destination. Use it if that is lost, or if no client has used its promoted
topics. What was written or processed there is missing on the source. It asks for confirmation; without
a terminal, --yes is required.

`

func cancelCommand() *cobra.Command {
	var o cancelOptions
	var selection selectionFlags
	cmd := &cobra.Command{
		Use:   "cancel --from SOURCE",
		Short: "Give up a planned promotion, and make the source writable",
		Long:  cancelHelp + cmdutil.ClientHelp,
		Example: `  oncemq mirror cancel --from old --profile new
  oncemq mirror cancel --from old --force --topics payments`,
		Args: cmdutil.NoArguments,
	}
	flags := cmd.Flags()
	client, source := cmdutil.ClientFlags(cmd), cmdutil.SourceFlags(cmd)
	selection.addTopics(cmd)
	flags.BoolVar(&o.force, "force", false, "make the topics writable even if the destination has promoted them")
	cmdutil.YesFlag(cmd, &o.yes)
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)

	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		switch o.selection, err = selection.parse(); {
		case err != nil:
		case !flags.Changed("from") && !flags.Changed("from-config"):
			err = errors.New("--from or --from-config is required")
		case o.force:
			o.source, err = source.Load()
		default:
			o.source, o.destination, err = source.LoadBoth(client)
		}
		if err != nil {
			return err
		}
		return cmdutil.Failed(o.run(cmd.Context(), cmdutil.EnvOf(cmd)))
	}
	return cmd
}

func (o cancelOptions) run(ctx context.Context, env cmdutil.Env) error {
	n := env.Reporter()
	source, err := cmdutil.ConnectToSource(ctx, o.source, n)
	if err != nil {
		return err
	}
	source.Close()

	cfg := mirror.Config{Source: source.Brokers.Options(), Selection: o.selection, Logger: n.Logger(), Now: env.Now}
	var result mirror.Cancellation
	if o.force {
		result, err = mirror.CancelByForce(ctx, cfg, func(handovers []adminapi.Handover) error { return o.confirm(ctx, env, handovers) })
	} else {
		result, err = o.cancel(ctx, n, cfg)
	}

	switch {
	case err != nil:
		return err
	case o.json:
		return cmdutil.PrintJSON(env.Out, result)
	}

	names := func(topics []string) string { return escape.Name(cmp.Or(strings.Join(topics, ", "), "none")) }
	unsealed := names(result.Unsealed)
	if o.force {
		unsealed += "; if `oncemq mirror status` shows sealed mirrors, repeat this command without --force"
	}
	_, err = fmt.Fprintf(env.Out, "topics made writable on the source: %s\nmirrors unsealed: %s\n", names(result.Writable), unsealed)
	return err
}

func (o cancelOptions) cancel(ctx context.Context, n *cmdutil.Reporter, cfg mirror.Config) (mirror.Cancellation, error) {
	destination, err := connectToDestination(ctx, o.destination, n)
	if err != nil {
		return mirror.Cancellation{}, err
	}
	destination.Close()
	cfg.Destination = destination.Brokers.Options()

	defer n.Watch(cmdutil.Waiting("canceling"))()
	result, err := mirror.Cancel(ctx, cfg)
	if errors.Is(err, mirror.ErrPromoted) {
		err = fmt.Errorf("%w; finish the promotion, leave the topic out with --exclude-topics, or see --force in `oncemq mirror cancel --help`", err)
	}
	return result, err
}

func (o cancelOptions) confirm(ctx context.Context, env cmdutil.Env, handovers []adminapi.Handover) error {
	rows := cmdutil.NewTable("TOPIC", "HANDED OVER TO", "AT")
	for _, h := range handovers {
		rows.Add(h.Topic, h.Cluster, time.UnixMilli(h.Time).UTC().Format(time.RFC3339))
	}
	if err := rows.Print(env.Err); err != nil || o.yes {
		return err
	}

	const consequences = "if the other cluster has promoted these topics, both will accept writes, and neither gets the other's records"
	return env.ConfirmAlways(ctx, consequences, "Make "+humanize.Count(int64(len(handovers)), "topic")+" writable?")
}
