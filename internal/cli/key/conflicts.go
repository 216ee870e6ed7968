package key

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"
	"unicode"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// cellChars limits the keys and values in the table.
const cellChars = 80

// conflictsOptions is the command line of `key conflicts`.
type conflictsOptions struct {
	topic string
	key   string
	since time.Duration
	json  bool
}

func conflictsCommand() *cobra.Command {
	var o conflictsOptions
	cmd := &cobra.Command{
		Use:   "conflicts TOPIC",
		Short: "List the records that reused an idempotency key with another payload",
		Long: `List the conflicts of a topic, oldest first. A conflict is a record that had a known idempotency key,
but another record key or value. It is kept, unless the topic has dedup.conflict=drop.

  RECEIVED    When the conflict was written.
  POSITION    Identifies the conflict for "oncemq key resend".
  PARTITION   Partition to which the record was sent.
  ORIGINAL    PARTITION:OFFSET of the stored record with that idempotency key,
              or "-" if it was not committed yet.
  OUTCOME     What the sender got: "rejected" for an error, or "acknowledged" for
              the success of dedup.conflict=dead-letter.
  KEY, VALUE  Start of the record key and value. --json prints up to 2 MiB of
              each record, with its headers.

A conflict is written before its batch, which can still fail. Compare it with the stored record
(see "oncemq key get") before you resend it.

` + cmdutil.ClientHelp,
		Example: `  oncemq key conflicts payments
  oncemq key conflicts payments --since 24h --json`,
		Args:              cmdutil.ExactlyOne("topic"),
		ValidArgsFunction: cmdutil.FirstArgOnly(cmdutil.CompleteTopics),
	}
	client := cmdutil.ClientFlags(cmd)
	cmd.Flags().Var((*period)(&o.since), "since", "list only the conflicts of the last `DURATION`, such as 90m or 7d")
	cmd.Flags().StringVar(&o.key, "key", "", "list only the conflicts with the idempotency `KEY`")
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		o.topic = args[0]
		if cmd.Flags().Changed("key") && o.key == "" {
			return errors.New("--key: the key is empty")
		}
		return client.Run(o.run)
	}
	return cmd
}

// period is a duration flag that also accepts days and weeks.
type period time.Duration

func (*period) Type() string { return "duration" }

func (p *period) String() string {
	if *p == 0 {
		return ""
	}
	return time.Duration(*p).String()
}

// Set requires a unit, since a wrong guess would hide conflicts.
func (p *period) Set(text string) error {
	n, err := settings.ParseDuration(text, time.Nanosecond)
	if err != nil || !strings.ContainsFunc(text, unicode.IsLetter) {
		return errors.New("must be a duration such as 90m, 12h or 7d")
	}
	*p = period(n)
	return nil
}

// run prints each page as it arrives, since a topic can have more conflicts than fit in memory.
func (o conflictsOptions) run(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	a := adminapi.ConflictsArguments{Topic: o.topic, Key: []byte(o.key), Limit: adminapi.ConflictsMax, MaxBytes: adminapi.ConflictPageBytesMax}
	if o.since > 0 {
		a.Since = env.Now().Add(-o.since).UnixMilli()
	}
	found := false
	for more := true; more; {
		page, err := c.Conflicts(ctx, a)
		if err != nil {
			return fmt.Errorf("read the conflicts of topic %s: %w", o.topic, adminclient.Simplify(err))
		}
		if err := o.print(env.Out, page.Conflicts, !found); err != nil {
			return err
		}
		if o.json && len(page.Conflicts) > 0 && page.Conflicts[0].Truncated { // only a page's first can be
			env.Reporter().Printf("warning: the conflict at position %d is truncated: a super user can consume it from %s",
				page.Conflicts[0].Position, adminclient.ConflictsTopic)
		}
		a.From, more, found = page.Next, page.More, found || len(page.Conflicts) > 0
	}
	if !found && !o.json {
		env.Reporter().Printf("no conflicts found; a topic keeps them until they are trimmed, unless it has dedup.conflict=drop")
	}
	return nil
}

// print prints one page. The headings set the least column widths even if they are left out.
func (o conflictsOptions) print(w io.Writer, conflicts []adminapi.Conflict, withHeadings bool) error {
	if o.json || len(conflicts) == 0 {
		return cmdutil.PrintJSON(w, conflicts...)
	}
	table := cmdutil.NewTable("RECEIVED", "POSITION", "IDEMPOTENCY KEY", "PARTITION", "ORIGINAL", "OUTCOME", "KEY", "VALUE")
	for _, c := range conflicts {
		original := "-"
		if c.Original != nil {
			original = fmt.Sprintf("%d:%d", c.Original.Partition, c.Original.Offset)
		}
		outcome := "acknowledged"
		if c.Rejected {
			outcome = "rejected"
		}
		received := time.UnixMilli(c.Received).UTC().Format(time.RFC3339)
		table.Add(received, c.Position, cell(c.IdempotencyKey), c.Partition, original, outcome, cell(c.Key), cell(c.Value))
	}
	var text bytes.Buffer
	_ = table.Print(&text) // a buffer cannot fail
	if !withHeadings {
		_, _ = text.ReadBytes('\n')
	}
	_, err := text.WriteTo(w)
	return err
}

// cell returns the start of b, which the table escapes.
func cell(b []byte) string {
	switch start := fmt.Sprintf("%.*s", cellChars, b); {
	case b == nil:
		return "-"
	case len(start) < len(b):
		return start + "..."
	default:
		return start
	}
}
