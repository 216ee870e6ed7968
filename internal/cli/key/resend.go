package key

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/recordclient/resend"
)

// resendOptions is the command line of `key resend`.
type resendOptions struct {
	request resend.Request
	json    bool
}

func resendCommand() *cobra.Command {
	var o resendOptions
	cmd := &cobra.Command{
		Use:   "resend TOPIC POSITION",
		Short: "Store a conflict in its topic under a new idempotency key",
		Long: `Store a conflict in its topic under a new idempotency key. Use this if two different operations
had the same key. POSITION is from "oncemq key conflicts". The original and the conflict stay.

Without --new-key, the key is made from the old key and the payload. Repeating the command with the
same new key stores the record once. Another new key stores it again.

A rejected conflict needs --force. Its sender got an error, and may have sent the record again under
a new key, which the topic cannot recognize. Ask the sender, or search the topic for the value.

The topic may have forgotten an earlier resend if the conflict is older than its dedup.window.ms, or
if dedup.by or dedup.header has changed since. Unless it still has the new key, the command then
fails. Run "oncemq consume TOPIC -e --header oncemq.resent.from=OLD_KEY", and add --force if no
match has the conflict's value. Without --force, every partition must be able to say whether it
has the new key.

The record keeps its partition, record key, value and headers, and gets the current time. The header
oncemq.resent.from has the old key. A copy of that key within the value is not changed. With
dedup.by=key, --new-key is required, and becomes the record key, which selects the partition.

The command fails if the new key belongs to another payload, if the topic has stored this very record
under the old key, or if the conflict exceeds 2 MiB.

` + cmdutil.ClientHelp,
		Example: `  oncemq key resend payments 0
  oncemq key resend payments 0 --new-key invoice-18`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) != 2 || args[0] == "" {
				return fmt.Errorf("expected a topic and a position: %s (see --help)", cmd.UseLine())
			}
			return nil
		},
		ValidArgsFunction: cmdutil.FirstArgOnly(cmdutil.CompleteTopics),
	}
	client := cmdutil.ClientFlags(cmd)
	key := cmd.Flags().String("new-key", "", "the new idempotency `KEY`")
	force := cmd.Flags().Bool("force", false, "send the record although it was rejected, or the topic may have forgotten an earlier resend")
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		position, err := strconv.ParseUint(args[1], 10, 62)
		if err != nil {
			return fmt.Errorf("invalid position %q: must be a POSITION from `oncemq key conflicts`", args[1])
		}

		o.request = resend.Request{Topic: args[0], Position: int64(position), Force: *force}
		if cmd.Flags().Changed("new-key") { // an unset shell variable must not select the default
			o.request.Key = []byte(*key)
		}
		return client.Run(o.run)
	}
	return cmd
}

func (o resendOptions) run(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	sender := resend.Sender{Client: c.Client, Yield: neverYield, Now: env.Now}
	result, err := sender.Send(ctx, o.request)
	switch {
	case errors.Is(err, resend.ErrRejected):
		err = fmt.Errorf("%w; add --force if the topic has this record under no key", err)
	case errors.Is(err, resend.ErrMayBeResent):
		err = fmt.Errorf("%w, and add --force if no match has the conflict's value", err)
	}
	if err != nil {
		return fmt.Errorf("resend conflict %d of topic %s: %w", o.request.Position, o.request.Topic, err)
	}

	env.Reporter().Warn(result.Warnings)
	if o.json {
		return cmdutil.PrintJSON(env.Out, result)
	}

	verb, offset := "stored", "?"
	if result.Duplicate {
		verb = "already stored"
	}
	if result.Offset != nil {
		offset = strconv.FormatInt(*result.Offset, 10)
	}
	return escape.Linef(env.Out, "%s at %s/%d @ %s with idempotency key %s",
		verb, result.Topic, result.Partition, offset, escape.Name(string(result.IdempotencyKey)))
}

// neverYield is for a client that nobody else waits for.
func neverYield() bool { return false }
