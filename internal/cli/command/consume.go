package command

import (
	"errors"
	"fmt"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/cli"
	"github.com/oncemq/oncemq/internal/cli/offsetspec"
	"github.com/oncemq/oncemq/internal/cli/recordfmt"
)

const consumeHelp = `Print the records of a topic, and follow it: records that come later are printed as they
come, until Ctrl-C.

Where to begin, -o
  beginning    the first record that is there (this is the default, as in kcat; Kafka's
               console consumer begins at the end)
  end          records that come from now on
  N            records from offset N on; there may be none yet
  -N           the last N records of each partition
  s@TIME       the first record that is not older than TIME

Where to end: -c after so many records; -e where the partitions ended when the command
started; -o e@TIME before the first record that is not older than TIME. Whichever comes first.

A TIME is in milliseconds since 1970, or a date like 2026-01-31 or 2026-01-31T15:04 (this
machine's zone, unless one follows: 2026-01-31T15:04:00Z), or -15m for 15 minutes ago.

The order is that of the offsets within each partition. Between partitions there is none:
-p reads some of them.

What is printed
  Without -f each value is printed as it is, and a line feed; -D puts something else behind it.
  -K prints the key and a separator before it. A format, -f, can have
    %t topic   %p partition   %o offset   %T time in milliseconds since 1970 (UTC)
    %k key     %s value       %h headers as NAME=VALUE,...
    %K and %S  length of key and value in bytes, -1 for null, which prints as nothing
    %R         length of the value as a 32-bit big-endian number
    %%         a percent sign, and the escapes \n \r \t \\ \xHH
  A format prints no line feed of its own.

  --json prints one object a line, with the field names of kcat -J: topic, partition, offset,
  tstype, ts, headers (name, value, name, value, ...), key, payload. What is text is a string;
  null is null; bytes that are not UTF-8 are {"base64": "..."}. So nothing is lost, and
  "oncemq produce --json" makes the same records of it.

Consumer groups
  Without --group the command remembers nothing. Consumers with the same --group share the
  partitions and resume at the group's committed offsets. -o applies only to partitions without
  one, and that starting offset is committed at once. If records were deleted or the log was
  truncated, the group resumes at the first record that it has not read, with a warning.
  "oncemq group" shows and changes the offsets.

  Printed records are committed within a second and at the end, so a killed command skips
  nothing, but may print its last records again. If stdout is a pipe, a record is committed
  only once the reader has read it, and the command waits for that before it exits. A reader
  that exits early causes exit code 1. The first 100 records are handed over one at a time
  (for up to 3 s), so "| head" takes only what it prints; after that, records that a reader has
  buffered count as read. Use -c to take an exact number. A signal or a rebalance waits 2 s for
  the reader; records that are still in the pipe then are printed again, with a warning, unless
  this command keeps their partition. A program that reads only after the command has exited
  must redirect the output to a file; if nothing is read for 30 s, the exit code is 1.

`

func consumeCommand() *cobra.Command {
	var o cli.ConsumeOptions
	var offsets []string
	var format, separator, delimiter string
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "consume TOPIC",
		Short: "Print the records of a topic",
		Long:  consumeHelp + clientHelp,
		Example: `  # everything there is
  oncemq consume payments -e
  # what comes from now on, until Ctrl-C
  oncemq consume payments -o end
  # one record: payments/0 @ 0
  oncemq consume payments -p 0 -o 0 -c 1
  # the last hour
  oncemq consume payments -o s@-1h -e
  oncemq consume payments -o -10 -e -f '%p/%o %k: %s\n'
  oncemq consume payments -e --json | jq -r .payload
  # what came since the last time
  oncemq consume payments --group billing -e
  # copy a topic with its settings, partitions and timestamps
  oncemq topic create copy --like payments
  oncemq consume payments -e --json | oncemq produce copy --json --keep-partitions`,
		Args:              exactlyOne("topic"),
		ValidArgsFunction: completeTopic,
	}
	flags := cmd.Flags()
	brokers := brokersFlag(cmd)
	flags.Int32SliceVarP(&o.Partitions, "partition", "p", nil, "read partition `N[,...]` (default: all)")
	cmd.Flag("partition").DefValue = "" // it would be printed as []
	checkGroup := groupFlag(cmd, &o.Group)
	flags.StringArrayVarP(&offsets, "offset", "o", nil, "`OFFSET` to begin at: beginning, end, N, -N or s@TIME; or e@TIME to end at (default: beginning)")
	flags.Int64VarP(&o.Count, "count", "c", 0, "end after `N` records")
	flags.BoolVarP(&o.ToEnd, "exit", "e", false, "end where the topic ended when the command started")
	flags.StringVarP(&format, "format", "f", "", "`FORMAT` of a record")
	flags.StringVarP(&separator, "key-separator", "K", "", "print the key and `SEPARATOR` before each value; \\t and the like are understood")
	delimiterFlag(cmd, &delimiter, "print `DELIMITER` behind each value")
	jsonFlag(cmd, &asJSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		o.Topic = args[0]
		if o.Brokers, err = parseFlag("--bootstrap", *brokers, cli.ParseBrokers); err != nil {
			return err
		}
		if err := checkGroup(); err != nil {
			return err
		}
		if o.Range, err = offsetspec.ParseRange(offsets, time.Now()); err != nil {
			return fmt.Errorf("--offset: %w", err)
		}
		if cmd.Flags().Changed("count") && o.Count < 1 {
			return fmt.Errorf("--count: %d is below 1", o.Count)
		}
		if o.Format, err = consumeFormat(cmd, format, separator, delimiter, asJSON); err != nil {
			return err
		}
		if o.Group != "" {
			// Leaving the group takes a moment in which another signal shall not end the process: timeout(1) sends two at once. A third
			// one does.
			_, release := secondSignal(cmd.Context())
			defer release()
			// When the reader exits, the command still has to commit and leave the group.
			signal.Ignore(syscall.SIGPIPE)
		}
		return failed(cli.Consume(cmd.Context(), environment(), o))
	}
	return cmd
}

// groupFlag adds --group. check finds mistakes in it when the flags are given.
func groupFlag(cmd *cobra.Command, to *string) (check func() error) {
	cmd.Flags().StringVarP(to, "group", "G", "", "share the partitions with other members of `GROUP`, and go on where it was")
	_ = cmd.RegisterFlagCompletionFunc("group", func(cmd *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
		return completeGroups(cmd, nil, typed)
	})
	return func() error {
		if cmd.Flags().Changed("group") && *to == "" {
			return errors.New("--group: a group needs a name")
		}
		return exclusiveFlags(cmd, "group", "partition")
	}
}

// consumeFormat is the format that the flags ask for together.
func consumeFormat(cmd *cobra.Command, format, separator, delimiter string, asJSON bool) (*recordfmt.Format, error) {
	if err := errors.Join(exclusiveFlags(cmd, "json", "format", "key-separator", "delimiter"), exclusiveFlags(cmd, "format", "key-separator", "delimiter")); err != nil {
		return nil, err
	}
	switch {
	case asJSON:
		return recordfmt.JSON(), nil
	case cmd.Flags().Changed("format"):
		return parseFlag("--format", format, recordfmt.ParseFormat)
	}
	terminator, err := parseFlag("--delimiter", delimiter, recordfmt.Unescape)
	if err != nil || !cmd.Flags().Changed("key-separator") {
		return recordfmt.Values(nil, terminator), err
	}
	between, err := parseFlag("--key-separator", separator, recordfmt.ParseSeparator)
	return recordfmt.Values(between, terminator), err
}
