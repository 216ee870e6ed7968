package mirrorcmd

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/mirror"
	"github.com/oncemq/oncemq/internal/mirror/preflight"
)

// checkOptions is the command line of `mirror check`.
type checkOptions struct {
	source         cmdutil.Brokers
	topics, groups preflight.Filter
	overrides      mirror.Overrides
	json           bool
}

func checkCommand() *cobra.Command {
	var o checkOptions
	var selection selectionFlags
	var overrides []string
	cmd := &cobra.Command{
		Use:   "check --from SOURCE",
		Short: "Report what would not work on OnceMQ",
		Long: `Examine a cluster before you mirror it. The command only reads the source, and needs no destination.

  error      This would not work: a rejected topic setting, an old message format, a Streams
             group, a topic without an ID, or a right that the copier lacks.
  unchecked  This could not be examined.
  action     This must be set up on OnceMQ: transactions, share groups, and each user's password.
  note       What was examined, and what is not copied.

The exit code is 1 if anything is an error or unchecked. Only the first 64 KiB of each partition are
read, and a source knows only the applications that have run lately.

Run it as the copier's user. Besides the copier's rights on the source, it needs Describe and
DescribeConfigs on the cluster, and Describe on all transactional IDs. A source hides what the user may
not describe, so without --topics and --groups it also needs Describe on all topics and groups.

` + cmdutil.ClientHelp,
		Example: `  oncemq mirror check --from kafka1:9092
  oncemq mirror check --from-config kafka.properties --topics 'payments|orders\..*'
  # the users that need a password
  oncemq mirror check --from old --json | jq -r 'select(.check == "users" and .level == "action").subject'`,
		Args: cmdutil.NoArguments,
	}
	source := cmdutil.SourceFlags(cmd)
	selection.addBoth(cmd)
	cmd.Flags().StringArrayVar(&overrides, "config", nil, "assume that the copier overrides a setting with `[NAMES:]SETTING=VALUE`; may be repeated")
	cmdutil.CompleteSetting(cmd, "config", settings.Topics(), "=")
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		selected, err := selection.parse()
		if err != nil {
			return err
		}
		o.topics = preflight.Filter{Selects: selected.Topic, All: selection.topics == ""}
		o.groups = preflight.Filter{Selects: selected.Group, All: selection.groups == ""}

		if o.overrides, err = cmdutil.ParseFlag("--config", overrides, parseOverrides); err != nil {
			return err
		}
		if o.source, err = source.Load(); err != nil {
			return err
		}
		return cmdutil.Failed(o.run(cmd.Context(), cmdutil.EnvOf(cmd)))
	}
	return cmd
}

func (o checkOptions) run(ctx context.Context, env cmdutil.Env) error {
	n := env.Reporter()
	c, err := cmdutil.ConnectToSource(ctx, o.source, n)
	if err != nil {
		return err
	}
	defer c.Close()

	findings := preflight.Run(ctx, c.Client, preflight.Options{
		Topics: o.topics, Groups: o.groups, Overrides: o.overrides.For, Now: env.Now,
		Progress: func(check string) { n.SetStatus("checking " + check) },
	})
	n.ClearStatus()
	if ctx.Err() != nil {
		return cmdutil.ErrInterrupted
	}

	if err := o.print(env.Out, findings); err != nil {
		return err
	}
	counts := make(map[preflight.Level]int64)
	for _, f := range findings {
		counts[f.Level]++
	}
	summary := fmt.Sprintf("%s, %s unchecked, %s", humanize.Count(counts[preflight.Error], "error"),
		humanize.Int(counts[preflight.Unchecked]), humanize.Count(counts[preflight.Action], "action"))
	if counts[preflight.Error]+counts[preflight.Unchecked] > 0 {
		return fmt.Errorf("the check has failed: %s", summary)
	}
	n.Printf("the check has passed: %s", summary)
	return nil
}

// subjectsMax limits the subjects that the text names for one message.
const subjectsMax = 20

// print prints each message once with all its subjects, since a broker default affects every topic.
func (o checkOptions) print(w io.Writer, findings []preflight.Finding) error {
	if o.json {
		return cmdutil.PrintJSON(w, findings...)
	}

	var messages []preflight.Finding
	subjects := make(map[preflight.Finding][]string)
	for _, f := range findings {
		subject := f.Subject
		f.Subject = ""
		if _, listed := subjects[f]; !listed {
			messages = append(messages, f)
			subjects[f] = nil
		}
		if subject != "" {
			subjects[f] = append(subjects[f], escape.Name(subject))
		}
	}

	out := bufio.NewWriter(w) // keeps the first error for Flush
	for _, f := range messages {
		_ = escape.Linef(out, "%-9s  %s: %s", f.Level, f.Check, escape.Text(f.Message))
		switch names := subjects[f]; {
		case len(names) > subjectsMax:
			_ = escape.Linef(out, "%13s%s and %d more, which --json lists", "", strings.Join(names[:subjectsMax], ", "), len(names)-subjectsMax)
		case len(names) > 0:
			_ = escape.Linef(out, "%13s%s", "", strings.Join(names, ", "))
		}
	}
	return out.Flush()
}
