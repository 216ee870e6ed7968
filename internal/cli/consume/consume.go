// Package consume implements `oncemq consume`, which prints the records of topics.
//
// consumer.startOffsets chooses where each partition starts and ends. consumer.handleRecord drops
// the records outside that range and those that the selector rejects. It formats the others into a
// buffer of fixed size, which is flushed whenever no more records are waiting.
//
// In a consumer group, the client calls consumer.resume for each new assignment. A record is
// committed only after the reader of stdout has read it, or it is durable in the output file;
// commitTracker explains how. initialCounts explains where added partitions start.
//
// In a share group, a worker takes the place of the consumer. It gets its records from a
// shareSource, and heldRecords accepts them under the same conditions.
//
// With --exec, an executor passes each record to a program instead, in a group of either kind. The
// record is committed or accepted once that program has processed it.
package consume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient/offsetspec"
	"github.com/oncemq/oncemq/internal/broker/config"
	"github.com/oncemq/oncemq/internal/cli/clientconfig"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/cli/recordfmt"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
)

const consumeHelp = `Print the records of one or more topics, and follow them for new records until Ctrl-C. Records are
in offset order within a partition; there is no order across partitions. -p selects partitions of
each topic. --json and %t in a format name each record's topic. Without -p and -e, the command
notices added partitions within seconds, and reads them from their beginning.

Start position (-o)
  beginning   The oldest record. This is the default, as in kcat; Kafka's console consumer starts
              at the end.
  end         New records only.
  N           Offset N, which need not exist yet.
  -N          The last N records of each partition. Above 10,000, the last N offsets.
  s@TIME      The first record at or after TIME.

End position (whichever comes first)
  -c N        After N records.
  -e          At the offsets where the partitions ended when the command started.
  -o e@TIME   Before the first record at or after TIME.

TIME is Unix milliseconds, a local date such as 2026-01-31 or 2026-01-31T15:04, a date with a zone
such as 2026-01-31T15:04:00Z, or a time ago such as -15m, -12h or -1d.

Filters (all must match)
  --key KEY              The whole key. '' is the empty key; a null key never matches.
  --header NAME[=VALUE]  A header with this name, and with this value if one is given. The header
                         of the idempotency key is found in any case if its topic accepts that.
  --text TEXT            A part of the key, the value or a header's value. It is also found where
                         JSON has escaped it.
  --field PATH=VALUE     A field of a JSON value. customer.id=7 matches 7, 7.0 and "7", in any
                         element of an array on the way. Values that are not JSON do not match. Names
                         are those that are printed, and strings, also times, compare as text.
  --field 'PATH>=VALUE'  Also <, <= and >. VALUE is a number, which is compared exactly, a time such
                         as 2026-01-31T15:04:00Z, or a date, which stands for its whole day. Without
                         a zone, both are in UTC. A record whose field is of another kind is skipped
                         and reported.
  --ignore-case          Applies to all names and values of the filters.

  The command reads every record in the range and filters it locally. -c counts the matches, but
  -o -N counts all records. With a filter and without --group, s@TIME and e@TIME apply to the
  timestamp of each record. Timestamps can be in any order, so e@TIME then reads to the end.

Schemas
  With --schema-registry, keys and values in Confluent's wire format (Avro, Protobuf or JSON Schema)
  are filtered and printed as JSON, also by %k and %s; %K, %S and %R are the lengths of that JSON.
  --json leaves key and payload as they are stored, and adds decoded_key and decoded_value, which
  "oncemq produce --json" ignores. ` + config.ConsumeSchemaRegistryEnv + ` sets a default URL, which
  --schema-registry '' turns off. The broker's variable has no effect on this command.
  The schema ID may also be in the header __key_schema_id or __value_schema_id. Apicurio's headers
  and 8-byte IDs cannot be resolved. Binary keys can resemble the wire format, as a long does from
  2^24 on. If the keys have no schema, pass --raw-keys to filter and print them as they are stored.

  --value-schema-file and --key-schema-file decode with a local .avsc or .proto file instead. Imports
  are found beside the file, or where its package's directories begin. Data may have the wire-format
  prefix or not; if it fits both ways, it is reported until --value-prefix or --key-prefix decides.
  Protobuf without a prefix needs --value-message or --key-message if the file has several messages.

  A record that cannot be decoded is printed as it is stored, or skipped if a filter cannot tell
  whether it matches. The command reports it on stderr, continues, and ends with a total and exit
  code 1. If the registry stays unavailable for 15 s, the command stops before that record, also
  with exit code 1.

Transactions
  As in kcat, only committed records are printed. A partition therefore ends at its last stable offset,
  where its oldest open transaction begins: -e stops there with a warning, and -o end starts there.
  --isolation-level read_uncommitted also prints the records of open and aborted transactions.
  In a corrupt partition with one replica, a transaction may have no known outcome. With -e and no
  --group, the command leaves its records out, names their offsets on stderr, and exits with 1.

Output
  By default each value is printed unchanged, followed by a newline or the -D delimiter. -K prints
  the key and a separator first. A format (-f) adds no newline of its own and can contain:
    %t topic   %p partition   %o offset   %T timestamp in Unix milliseconds
    %k key     %s value       %h headers as NAME=VALUE,...
    %K and %S  key and value length in bytes; -1 for null, which prints as nothing
    %R         value length as a 32-bit big-endian integer
    %D         delivery count, with --share-group
    %%         a percent sign, and the escapes \n \r \t \\ \xHH

  --json prints one object per line, with the field names of kcat -J: topic, partition, offset,
  tstype, ts, headers (name, value, name, value, ...), key, payload. Text is a string, null is
  null, and invalid UTF-8 is {"base64": "..."}, so "oncemq produce --json" recreates the records.

Consumer groups
  Without --group no offsets are committed. Consumers with the same --group share the partitions
  and resume at the group's committed offsets. -o applies only to partitions without one, and that
  starting offset is committed at once. A partition that was added since the group's first commit
  starts at its beginning, whatever -o says. So does any partition without a commit, if only other
  clients have committed in its topic. If records were deleted or the log was truncated, the group
  resumes at the first record that it has not read, with a warning. "oncemq group" shows and changes
  the offsets.

  Printed records are committed within a second and at exit, so a killed command skips nothing, but
  may print its last records again. Records that a filter rejects or skips are committed too, so the
  group does not see them again with another filter. An output file is fsynced before each commit.

Properties
  -F (or --consumer.config) reads a Kafka or kcat properties file. The command honors
  bootstrap.servers, client.id, isolation.level, auto.offset.reset and, without -p, group.id. Flags
  take precedence. TLS and SASL properties apply too, and tuning properties are ignored.
  enable.auto.commit=false with a group is an error.

Consumer groups with a pipe or a socket on stdout
  - A record is committed once the reader has read it, and the command waits for that before it
    exits. The reader may not have processed it yet; see --exec. A reader that exits early causes exit
    code 1.
  - The first 100 records are written one at a time (for up to 3 s), so "| head" takes only what it
    prints. After that, records that the reader has buffered count as read. Use -c to take an exact
    number.
  - A signal or a rebalance waits 2 s for the reader. Records still in the pipe are then printed
    again, with a warning, unless this command keeps their partition.
  - A program that reads only after the command has exited must redirect the output to a file. If
    nothing is read for 30 s, the exit code is 1.
  - Over TCP, the command can see only a reader on the same Linux machine. Otherwise it warns, and
    commits a record once the other end has received it. A terminal counts as the reader of what it
    has accepted.

`

const consumeExamples = `  # all existing records
  oncemq consume payments -e
  # new records, until Ctrl-C
  oncemq consume payments -o end
  # one record: payments/0 @ 0
  oncemq consume payments -p 0 -o 0 -c 1
  # the last hour
  oncemq consume payments -o s@-1h -e
  oncemq consume payments -o -10 -e -f '%p/%o %k: %s\n'
  oncemq consume payments -e --json | jq -r .payload
  # the payments of customer 7 in the last 12 hours
  oncemq consume payments -o s@-12h -e --field customer.id=7
  # large payments
  oncemq consume payments -e --field 'amount>=400'
  # the first record with this header and this text
  oncemq consume payments -e -c 1 --header source=web --text declined
  # Avro, Protobuf or JSON Schema records, as JSON
  oncemq consume payments -e --schema-registry http://localhost:8081 --key pay-17
  # records since the previous run
  oncemq consume payments --group billing -e
  # run a command for the group's next two records, in order, and stop if it fails
  oncemq consume payments --group mailer -c 2 --exec 'echo "receipt for $(cat)"'
  # a worker that runs a command for two records of a queue; without -c, for all until Ctrl-C
  oncemq consume payments --share-group workers -c 2 --exec 'echo "$ONCEMQ_IDEMPOTENCY_KEY: $(cat)"'
  # copy a topic with its settings, partitions and timestamps; if it has dedup.by, the copy drops
  # records that repeat an idempotency key
  oncemq topic create copy --like payments
  oncemq consume payments -e --json | oncemq produce copy --json --keep-partitions`

// options is the command line of `consume`.
type options struct {
	clientconfig.Consumer
	selection
	brokers cmdutil.Brokers
	topics  []string // distinct
	count   int64    // stop after printing this many records; 0: no limit
	toEnd   bool     // stop at the end offsets seen at startup; implied by Range.Until
	format  *recordfmt.Format

	shareGroup string // the share group to join; empty: none
	exec       string // the shell command that processes each record; empty: records are printed
	// secondSignal ends at the second signal. It is set in a group of either kind.
	secondSignal context.Context
}

// interrupted returns the result of a run that a signal stopped: an error only if it had an end.
func (o options) interrupted(printed int64) error {
	if !o.toEnd && o.count == 0 {
		return nil
	}
	return fmt.Errorf("%w after %s", cmdutil.ErrInterrupted, cmdutil.FormatRecords(printed))
}

// handled says what the command does with a record, for messages.
func (o options) handled() string {
	if o.exec != "" {
		return "processed"
	}
	return "printed"
}

func (o options) committedOnly() bool { return o.Isolation != clientconfig.ReadUncommitted }

// checksTimes reports whether the range applies to the timestamp of each record, as in a search over
// HTTP. A group would commit the records after the range, and so never see them.
func (o options) checksTimes() bool { return o.filter != nil && o.Group == "" }

// excludes reports whether checksTimes leaves a record out. Records without a timestamp are in no
// range of times.
func (o options) excludes(r *kgo.Record) bool {
	from, until, at := o.Range.From, o.Range.Until, r.Timestamp.UnixMilli()
	return o.checksTimes() && (!from.IsZero() && at < max(from.UnixMilli(), 0) || !until.IsZero() && (at < 0 || at >= until.UnixMilli()))
}

func (o options) isolationLevel() kgo.IsolationLevel {
	if o.committedOnly() {
		return kgo.ReadCommitted()
	}
	return kgo.ReadUncommitted()
}

// Command returns `oncemq consume`.
func Command() *cobra.Command {
	var o options
	var format, separator, delimiter string
	var asJSON bool
	cmd := &cobra.Command{
		Use:               "consume TOPIC...",
		Short:             "Print the records of topics",
		Long:              consumeHelp + shareHelp + execHelp + cmdutil.ClientHelp,
		Example:           consumeExamples,
		Args:              cobra.ArbitraryArgs,
		ValidArgsFunction: cmdutil.CompleteTopics,
	}
	flags := cmd.Flags()
	client := cmdutil.ClientFlags(cmd)
	topicsOf := cmdutil.TopicsFlag(cmd, "`TOPIC[,...]` to read, in addition to the arguments; may be repeated")
	flags.Int32SliceVarP(&o.Partitions, "partition", "p", nil, "read partition `N[,...]` (default: all)")
	cmd.Flag("partition").DefValue = "" // pflag would print it as []
	checkGroup, checkShareGroup := groupFlag(cmd, &o.Group), shareGroupFlag(cmd, &o)
	checkExec := execFlag(cmd, &o)
	readRange, readIsolation := rangeFlags(cmd, &o), isolationFlag(cmd, &o.Isolation)
	readSelection := selectionFlags(cmd, &o.selection)
	flags.StringVarP(&format, "format", "f", "", "output `FORMAT` of each record")
	flags.StringVarP(&separator, "key-separator", "K", "", "print the key and `SEPARATOR` before each value; accepts escapes such as \\t")
	cmdutil.DelimiterFlag(cmd, &delimiter, "print `DELIMITER` after each value")
	cmdutil.JSONFlag(cmd, &asJSON, cmdutil.JSONUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		o.topics = topicsOf(args)
		if len(o.topics) == 0 || slices.Contains(o.topics, "") {
			return fmt.Errorf("expected one or more topics: %s (see --help)", cmd.UseLine())
		}
		o.topics = slices.Compact(slices.Sorted(slices.Values(o.topics)))
		if o.brokers, err = client.Load(); err != nil {
			return err
		}
		if err := errors.Join(checkGroup(), checkShareGroup(), readIsolation(), readSelection()); err != nil {
			return err
		}
		startGiven, err := readRange()
		if err != nil {
			return err
		}
		run := consume
		if o.shareGroup != "" {
			run = consumeShared
			cmdutil.PrintWarnings(cmd, client.Config.ConfigureShareConsumer(&o.Consumer))
		} else if err := client.Config.ConfigureConsumer(&o.Consumer, startGiven); err != nil {
			return err
		}
		if err := checkExec(); err != nil {
			return err
		}
		if o.exec != "" && !flags.Changed("delimiter") {
			delimiter = ""
		}
		if o.format, err = consumeFormat(cmd, format, separator, delimiter, asJSON); err != nil {
			return err
		}
		if o.format.HasDeliveryCount() && o.shareGroup == "" {
			return errors.New("--format: %D is the delivery count, which needs --share-group")
		}
		if o.Group != "" || o.shareGroup != "" {
			// Survive a second signal while leaving the group, because timeout(1) sends two at
			// once. A third signal kills the process.
			var release func()
			o.secondSignal, release = cmdutil.SecondSignal(cmd.Context())
			defer release()
			// When the reader exits, the command still has to commit and leave the group. The program of
			// --exec would inherit an ignored signal.
			if o.exec == "" {
				signal.Ignore(syscall.SIGPIPE)
			}
		}
		return cmdutil.Failed(run(cmd.Context(), cmdutil.EnvOf(cmd), o))
	}
	return cmd
}

// rangeFlags adds the flags that choose where to start and stop. The returned function validates
// them and sets them in o after the flags are parsed, and reports whether one chose the start.
func rangeFlags(cmd *cobra.Command, o *options) (read func() (startGiven bool, err error)) {
	flags := cmd.Flags()
	offsets := flags.StringArrayP("offset", "o", nil, "start `OFFSET`: beginning, end, N, -N or s@TIME; or e@TIME to stop at (default: beginning)")
	fromBeginning := flags.Bool("from-beginning", false, "same as -o beginning")
	flags.Int64VarP(&o.count, "count", "c", 0, "exit after `N` records; also --max-messages")
	cmdutil.AliasFlag(cmd, "count", "max-messages")
	flags.BoolVarP(&o.toEnd, "exit", "e", false, "exit at the offsets where the topics ended when the command started")
	return func() (startGiven bool, err error) {
		if o.Range, err = offsetspec.ParseRange(*offsets, cmdutil.EnvOf(cmd).Now()); err != nil {
			return false, fmt.Errorf("--offset: %w", err)
		}
		startGiven = slices.ContainsFunc(*offsets, func(text string) bool { return !strings.HasPrefix(text, "e@") })
		switch {
		case startGiven && *fromBeginning:
			return false, errors.New("--from-beginning and a start in --offset are mutually exclusive")
		case flags.Changed("count") && o.count < 1:
			return false, fmt.Errorf("--count: invalid value %d: must be at least 1", o.count)
		}
		if r := o.Range; !r.Until.IsZero() && r.From.After(r.Until) {
			cmdutil.EnvOf(cmd).Reporter().Printf("warning: the start time (s@) is after the end time (e@), so the range is empty")
		}
		return startGiven || *fromBeginning, nil
	}
}

// isolationFlag adds --isolation-level. The returned function sets to after the flags are parsed.
func isolationFlag(cmd *cobra.Command, to *clientconfig.Isolation) (read func() error) {
	level := cmd.Flags().String("isolation-level", "", "isolation `LEVEL`: read_committed or read_uncommitted (default: read_committed)")
	cmdutil.CompleteWord(cmd, "isolation-level", string(clientconfig.ReadCommitted), string(clientconfig.ReadUncommitted))
	return func() (err error) {
		if cmd.Flags().Changed("isolation-level") {
			*to, err = cmdutil.ParseFlag("--isolation-level", *level, clientconfig.ParseIsolation)
		}
		return err
	}
}

// groupFlag adds --group. The returned function validates it after the flags are parsed.
func groupFlag(cmd *cobra.Command, to *string) (check func() error) {
	cmd.Flags().StringVarP(to, "group", "G", "", "join consumer `GROUP` and resume at its committed offsets")
	_ = cmd.RegisterFlagCompletionFunc("group", func(cmd *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
		return cmdutil.CompleteGroups(cmd, nil, typed)
	})
	return func() error {
		if cmd.Flags().Changed("group") && *to == "" {
			return errors.New("--group: a group name is required")
		}
		return cmdutil.ExclusiveFlags(cmd, "group", "partition")
	}
}

// consumeFormat returns the output format that the flags select.
func consumeFormat(cmd *cobra.Command, format, separator, delimiter string, asJSON bool) (*recordfmt.Format, error) {
	if err := errors.Join(cmdutil.ExclusiveFlags(cmd, "json", "format", "key-separator", "delimiter"), cmdutil.ExclusiveFlags(cmd, "format", "key-separator", "delimiter")); err != nil {
		return nil, err
	}
	switch {
	case asJSON:
		return recordfmt.JSON(), nil
	case cmd.Flags().Changed("format"):
		return cmdutil.ParseFlag("--format", format, recordfmt.ParseFormat)
	}
	terminator, err := cmdutil.ParseFlag("--delimiter", delimiter, recordfmt.Unescape)
	if err != nil || !cmd.Flags().Changed("key-separator") {
		return recordfmt.Values(nil, terminator), err
	}
	between, err := cmdutil.ParseFlag("--key-separator", separator, recordfmt.ParseSeparator)
	return recordfmt.Values(between, terminator), err
}

// consume prints records to env.Out, in offset order within each partition, until the requested end
// or until stop ends. The latter returns ErrInterrupted if an end was requested, and nil otherwise.
func consume(stop context.Context, env cmdutil.Env, o options) error {
	o.toEnd = o.toEnd || !o.Range.Until.IsZero()
	defer o.decoder.Close()
	n := env.Reporter()
	run := newConsumer(env, o, n)
	c, err := cmdutil.ConnectToNodes(stop, o.brokers, n, append(run.groupOptions(),
		kgo.ClientID(cmp.Or(o.ClientID, "oncemq")),
		kgo.FetchIsolationLevel(o.isolationLevel()),
		kgo.MetadataMinAge(cmdutil.MetadataMinAge),
		kgo.RetryBackoffFn(producerconfig.Backoff(100*time.Millisecond, time.Second, env.Random)),
		// an out-of-range offset is an error, never a silent jump
		kgo.ConsumeResetOffset(kgo.NoResetOffset()),
		// a control record may hold the last offset before the end
		kgo.KeepControlRecords(),
	)...)
	if err != nil {
		return err
	}
	defer c.Close()
	l, err := topicLeaders(stop, c, env, o.topics)
	if err != nil {
		return err
	}
	partitions, err := chosenPartitions(l.Topics, o.Partitions)
	if err != nil {
		return err
	}
	if err := run.selector.readKeySources(stop, c.Kafka, o.topics); err != nil {
		return err
	}
	if run.executor, err = newExecutor(stop, env, o, run.selector, c.Kafka); err != nil {
		return err
	}
	run.cluster, run.client = c, c.Kafka
	defer func() {
		if run.prober != nil {
			run.prober.Close()
		}
	}()
	defer n.ClearStatus()
	if o.Group != "" {
		for _, topic := range l.Topics {
			run.initial.lower(topic.Topic, int32(len(topic.Partitions)))
		}
		err = run.runInGroup(stop, env)
		return errors.Join(err, run.selector.incomplete())
	}
	starts, err := run.startOffsets(stop, l, partitions, nil)
	if err != nil {
		return err
	}
	maps.DeleteFunc(starts, func(partition topicPartition, _ kgo.Offset) bool { return run.reading[partition] == nil })
	if len(starts) > 0 {
		c.Kafka.AddConsumePartitions(nestByTopic(starts))
	}
	run.positioned = true
	if !o.toEnd && len(o.Partitions) == 0 {
		defer run.followAdded(stop)()
	}
	err = run.run(stop)
	return errors.Join(err, run.selector.incomplete(), run.undecidedError())
}
