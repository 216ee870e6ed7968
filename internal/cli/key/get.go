package key

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/keylookup"
)

// ErrNotFound means that every partition has responded, and none holds the key.
var ErrNotFound = errors.New("idempotency key not found")

// getOptions is the command line of `key get`.
type getOptions struct {
	topic string
	key   []byte
	json  bool
}

func getCommand() *cobra.Command {
	var o getOptions
	cmd := &cobra.Command{
		Use:   "get TOPIC KEY",
		Short: "Show where the record with an idempotency key is stored",
		Long: `Show where the record with an idempotency key is stored. The topic needs dedup.by=header or
dedup.by=key. With dedup.scope=partition, several partitions can hold the same key.

  PARTITION, OFFSET  Location of the record.
  TIMESTAMP          The record's timestamp, or "-" once retention or compaction
                     has removed the record. The key outlasts its record.
  EXPIRES IN         Remaining time in which a copy is dropped; see dedup.window.ms.
                     It falls in steps, because keys expire in groups.
  CONFLICTS          Whether the key has conflicts; see "oncemq key conflicts". It is
                     "unknown" with dedup.conflict=drop, and if they cannot be read or may
                     have been deleted. A conflict that the topic did not keep at the time
                     does not count.

The exit code is 0 if a partition holds the key, 6 if none does, and 1 if that is unknown, for
example because a partition stays unavailable for ` + keylookup.Timeout.String() + `. A key that is not found may have expired
or still be in flight, so send its record again only with the same key.

` + cmdutil.ClientHelp,
		Example: `  oncemq key get payments invoice-17
  oncemq key get payments --base64 3q2+7w== --json`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) != 2 || args[0] == "" {
				return fmt.Errorf("expected a topic and a key: %s (see --help)", cmd.UseLine())
			}
			return nil
		},
		ValidArgsFunction: cmdutil.FirstArgOnly(cmdutil.CompleteTopics),
	}
	client := cmdutil.ClientFlags(cmd)
	encoded := cmd.Flags().Bool("base64", false, "decode KEY from base64, for a binary key")
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(_ *cobra.Command, args []string) (err error) {
		o.topic, o.key = args[0], []byte(args[1])
		if *encoded {
			if o.key, err = base64.StdEncoding.DecodeString(args[1]); err != nil {
				return fmt.Errorf("--base64: invalid key: %w", err)
			}
		}
		if err := keylookup.CheckKey(o.key); err != nil {
			return err
		}
		return client.Run(o.run)
	}
	return cmd
}

func (o getOptions) run(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	found, err := keylookup.Find(ctx, c.Kafka, o.topic, o.key)
	err = adminclient.AboutTopic(err, kmsg.ACLOperationRead, o.topic)
	var conflicts adminclient.KeyConflicts
	if err == nil {
		conflicts = c.KeyConflicts(ctx, o.topic, o.key, neverYield)
	}
	hasConflicts := conflicts.Found != nil && *conflicts.Found

	switch {
	case err != nil && ctx.Err() != nil:
		return cmdutil.ErrInterrupted
	case err != nil:
		return fmt.Errorf("topic %s: %w", o.topic, err)
	case len(found.Holders) == 0 && hasConflicts:
		return fmt.Errorf("%w in topic %s, but it has conflicts: see `oncemq key conflicts`", ErrNotFound, o.topic)
	case len(found.Holders) == 0:
		return fmt.Errorf("%w in topic %s: it was not stored, has expired, is still in flight, or has not been learned since dedup.by was set", ErrNotFound, o.topic)
	case found.Incomplete != nil:
		env.Reporter().Printf("warning: %v", found.Incomplete)
	}

	if o.json {
		return printHoldersJSON(env.Out, found.Holders, conflicts)
	}
	verdict := "no"
	if hasConflicts {
		verdict = "yes"
	} else if conflicts.Found == nil {
		verdict = "unknown"
		env.Reporter().Printf("cannot tell whether the key has conflicts: %s", conflicts.Reason)
	}
	return printHolders(env.Out, found.Holders, verdict)
}

func printHoldersJSON(w io.Writer, holders []keylookup.Holder, conflicts adminclient.KeyConflicts) error {
	type line struct {
		keylookup.Holder
		adminclient.KeyConflicts
	}
	lines := make([]line, len(holders))
	for i, h := range holders {
		lines[i] = line{h, conflicts}
	}
	return cmdutil.PrintJSON(w, lines...)
}

func printHolders(w io.Writer, holders []keylookup.Holder, conflicts string) error {
	table := cmdutil.NewTable("PARTITION", "OFFSET", "TIMESTAMP", "EXPIRES IN", "CONFLICTS")
	for _, h := range holders {
		timestamp := "-"
		if h.Timestamp != nil {
			timestamp = time.UnixMilli(*h.Timestamp).UTC().Format("2006-01-02T15:04:05.000Z")
		}
		table.Add(h.Partition, h.Offset, timestamp, (time.Duration(h.RemainingMillis) * time.Millisecond).Truncate(time.Second), conflicts)
	}
	return table.Print(w)
}
