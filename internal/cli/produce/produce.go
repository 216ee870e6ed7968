// Package produce implements `oncemq produce`, which sends lines of input as records.
//
// produceRun.scan splits the input into lines, and produceRun.parse turns each into a record.
// produceRun.send passes the record to package producer, which copies it and blocks while its
// buffer is full. produceRun.done counts the result. If that leaves open whether a dropped line is a
// conflict, rechecker first sends the line once more.
//
// Each run has a new producer ID, so without idempotency keys a second run stores the same lines
// again. A failed run must therefore say exactly what is stored. If lines 1 to 40 were acknowledged
// and all later ones were rejected, it advises --from-line 41. If another partition has stored line
// 42, or line 41 timed out and may be stored, no such line exists, and the run lists the lines to
// check.
//
// Invariants:
//
//  1. A regular file is checked to its end before anything is sent. A stream can only be checked
//     line by line.
//  2. Every line that is sent ends up acknowledged, failed or unacknowledged, at the latest after
//     delivery.timeout.ms, and the counts are reported at the end.
//  3. Memory is limited even for endless input: two input buffers, one line up to the maximum
//     record size, the producer's buffer, the rechecker's copies, and the results that wait to be
//     printed. Only {"records": [...]} is held as a whole.
//  4. Keys and values pass through unchanged, apart from the decoding of text input and an
//     encoding that was asked for; see options.text and package recordfmt.
package produce

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/cli/clientconfig"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/cli/recordfmt"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
	"github.com/oncemq/oncemq/producer"
)

const produceHelp = `Send each line of stdin, or of a file, as a record to an existing topic.

Exit code 0 means that every record is acknowledged. Except with acks=0, the record is then
stored and fsynced, unless the topic has dedup.by and already knows the record's idempotency key.
Such a record is acknowledged and dropped. If its record key or value differs, that is a conflict,
which the topic rejects by default. Only that line fails: the command names it, sends the other lines
in their order, and exits with code 1. It does the same for a dropped line that may be a conflict. If
it cannot tell whether a line was dropped at all, which happens after a retry, it only warns.

Ctrl-C stops the reading, waits for the records in flight and reports any that were not delivered.
A second Ctrl-C aborts the wait.

Input
  A line ends at LF or CRLF, and with --json also at CR if the input has no LF. A leading byte order
  mark is dropped, and UTF-16 with one is converted to UTF-8. With -K and --json, blank lines and the
  byte order marks of joined files are skipped; otherwise an empty line is an empty value. Without
  --json, a line that is not UTF-8 text is sent as it is, with a warning.

  With -D a line ends at that delimiter and every other byte is kept, so use -D '\n' for binary lines.
  With -D '' the whole input is one record. A --from-line beyond the end of the input is an error.

  A file is checked first, and nothing is sent if a line is invalid, is too large or lacks a
  required idempotency key. From a pipe, the lines before such a line are delivered. After any
  failure the error says which lines are stored, and --from-line continues after them.

Idempotence
  This command is an idempotent producer by default. If a response is lost, because a connection
  breaks or the broker is killed and restarted, the client resends the records with the same
  sequence numbers, and the broker stores them once and in order.

  That covers one run only, because each run has a new producer ID. After a failed run without
  idempotency keys, send only the lines that were not stored.

Idempotency keys
  On a topic with dedup.by=header, either flag makes it safe to run the command again within the
  topic's dedup.window.ms. On any other topic it is an error.

  --idempotency-field NAME  The key is that field of the value, which must be a JSON object. The
                            field is a string or an integer, and 42 is the same key as "42". Write
                            a.b for a nested field. Lines may be added, removed and moved between
                            runs. Blank lines are skipped.
  --idempotency-run NAME    The key is NAME:LINE, so identical lines are all stored. Use a new name
                            for each input, and only append lines between runs, because a changed
                            line is a conflict. Do not load a file that is still being written: a
                            line that is cut short uses up its key.

  With dedup.scope=topic, which is the default, an idempotency key holds in all of the topic's
  partitions. Otherwise a line that goes to another partition is stored again, so keep the record
  keys, -p and the topic's partition count the same. With these flags, a record without a record key
  or partition goes to the partition of its idempotency key, so add -k or -p to keep the lines in
  order. A key that is given with -H does not select the partition.

Duplicates and conflicts
  -v prints a line for each acknowledged record and each conflict, in the order of the input. On a
  topic with dedup.by, marks follow the offset:

  (none)              The record is stored.
  duplicate           The record is dropped, because its idempotency key is known. The offset is the
                      original's, or "?". "oncemq key get" finds the original, which
                      dedup.scope=topic allows to be in another partition.
  duplicate conflict  The record is not stored, and differs from its original. "oncemq key
                      conflicts" shows it, unless the topic has dedup.conflict=drop.
  duplicate unknown   The record is dropped, and may be a conflict. With --idempotency-field or
                      --idempotency-run, the command first sends such a line once more to the same
                      partition, which normally settles that.
  unknown             The record may be stored, a duplicate or a conflict. It is not sent again.

  An outcome is unknown if the batch was a retry. A user without READ on the topic gets "duplicate
  unknown" after 10 conflicts, and regains one a minute. Also without -v, stderr counts the stored and
  dropped records, and names the lines of the last three kinds. "duplicate conflict" and "duplicate
  unknown" cause exit code 1, and "unknown" a warning.

Keys and partitions
  -K   Split each line into key and value at the first separator. A line without one is an error.
  -k   Use the same key for all records.
  -p   Send all records to one partition.
  -Z   Send an empty key or value as null. A key with a null value is a tombstone, which marks the
       key as deleted.

  Records with the same key go to the same partition, the one that the Java client would choose,
  and stay in order. Records without a key fill batches for one partition at a time.

JSON
  With --json each line is an object with value and optional key, headers, ts and idempotency_key,
  as in the HTTP API and in the output of "oncemq consume --json" and kcat -J. Topic and offset are
  ignored. partition counts with --keep-partitions, or in a line that has idempotency_key and no
  offset. The whole input may also be
  {"records": [...]}, of up to 64 MiB, in which each record counts as one line.

    {"key": "customer-7", "value": "40.00", "headers": {"till": "3"}, "idempotency_key": "invoice-1"}

  A null value is a tombstone, invalid UTF-8 is {"base64": "..."}, and any other object, array or
  number is sent as its JSON text. payload is another name for value, and headers may be an array.
  ts is in Unix milliseconds and defaults to now. -v prints objects too: topic, partition, offset,
  and where they are true, duplicate, conflict and conflict_unknown. The strings of a line from
  kcat -J, which has the field broker, may hold any bytes.

Avro and Protobuf
  With --schema-registry and --value-subject, each value is JSON, and is encoded with the subject's
  latest schema in Confluent's wire format. --key-subject does the same for keys. No schema is
  registered, blank lines are skipped, and a null stays null. Each value needs a line of its own, as
  "jq -c" writes it. A number in an Avro date or time is stored as it is, in the schema's unit.

    oncemq produce payments --schema-registry URL --value-subject payments-value -f payments.jsonl

  OnceMQ applies no rules of a data contract, so it rejects a version whose ruleSet has an enabled
  rule for writing, such as an encryption or a condition.

  --value-schema-file and --key-schema-file encode with a local .avsc or .proto file instead, which
  is read as in "oncemq consume". The data has no prefix, unless --value-schema-id or --key-schema-id
  gives the file's ID in a registry. Neither that ID nor its rules are looked up.

  The JSON is what "oncemq consume" prints: decimals as numbers, times in RFC 3339 and bytes in
  base64. Avro's {"TYPE": value} for unions and Protobuf's JSON names work too, and an Avro string
  needs no quotes. If several types of a union fit a value, name one in that way. A missing field
  gets its default. Another version of the schema gives other bytes, which are a conflict for a known
  idempotency key, so repeat a run with the --value-version that it has reported.

  An unknown field is an error, and so is a number that would change. A float takes 0.1, but not
  1234567.89, which a reader would get as 1234567.9. Write Avro's decimals without quotes. A string
  is an error if Avro's own JSON gives it another value: at scale 2, "2" is 0.50 there.

Properties
  --property NAME=VALUE takes Kafka's producer properties, also under kcat's names, with Kafka's
  rules: acks=1, acks=0 or retries=0 turn idempotence off with a warning, and are errors with
  enable.idempotence=true. An unknown or unsupported property is an error.

  -F (or --producer.config) reads a properties file, which may also hold bootstrap.servers and the
  properties of other clients. Those that only tune another client are ignored. Those that cannot be
  honored, such as transactions or another partitioner, are errors.

  The defaults are Kafka's, except for client.id, max.request.size and batch.size, which is the
  topic's max.message.bytes:

`

// options is the command line of `produce`.
type options struct {
	brokers   cmdutil.Brokers
	topic     string
	partition int32 // or AnyPartition
	input     recordfmt.Input
	delimiter []byte // separates records in the input
	// text reads the input as a text file: it is decoded by package textfile, CRLF ends a line, and
	// blank lines are skipped where Input says so. Otherwise every byte is kept.
	text      bool
	skipLines int64              // lines at the start of the input that are not sent
	headers   []kgo.RecordHeader // appended to every record's own headers
	// keyRun, if not empty, gives each line the idempotency key keyRun:LINE. It excludes
	// Input.KeyField.
	keyRun     string
	encoding   encoding
	properties *producerconfig.Config
	verbose    bool // print each record's partition and offset, as JSON if the input is JSON
}

// Command returns `oncemq produce`.
func Command() *cobra.Command {
	var o options
	var file, codec string
	var properties []string
	cmd := &cobra.Command{
		Use:   "produce TOPIC",
		Short: "Send lines as records to a topic",
		Long:  produceHelp + clientconfig.ProducerPropertiesHelp() + "\n" + cmdutil.ClientHelp,
		Example: `  # keys and values; -v prints each record's partition and offset
  printf 'invoice-1:40.00\ninvoice-2:12.50\n' | oncemq produce payments -K : -v
  # a tombstone
  echo 'invoice-1:' | oncemq produce payments -K : -Z
  seq 100000 | oncemq produce payments -z zstd -X linger.ms=50
  # safe to run again: each id is stored once
  oncemq topic create refunds --idempotency-keys
  echo '{"id":"refund-1","amount":5}' | oncemq produce refunds --idempotency-field id
  # copy a topic's settings and records; the offsets of the copy start at 0, and with dedup.by it
  # drops records that repeat an idempotency key
  oncemq topic create refunds-copy --like refunds
  oncemq consume refunds -e --json | oncemq produce refunds-copy --json --keep-partitions`,
		ValidArgsFunction: cmdutil.FirstArgOnly(cmdutil.CompleteTopics),
	}
	flags := cmd.Flags()
	client := cmdutil.ClientFlags(cmd)
	topicsOf := cmdutil.TopicsFlag(cmd, "`TOPIC` to send to, instead of the argument")
	cmd.Args = func(cmd *cobra.Command, args []string) error { return cmdutil.ExactlyOne("topic")(cmd, topicsOf(args)) }
	partition := flags.Int32P("partition", "p", 0, "send all records to partition `N`")
	flags.StringVarP(&file, "file", "f", "-", "read lines from `FILE` (-: stdin)")
	readInputFlags, readEncodingFlags := inputFlags(cmd, &o), o.encoding.addFlags(cmd)
	flags.StringVarP(&codec, "compression", "z", "", "compress with `CODEC`: gzip, snappy, lz4 or zstd; same as -X compression.type=CODEC")
	flags.StringArrayVarP(&properties, "property", "X", nil, "Kafka producer property, `NAME=VALUE`; may be repeated")
	flags.BoolVarP(&o.verbose, "verbose", "v", false, "print TOPIC/PARTITION @ OFFSET and the outcome of each acknowledged record")
	cmdutil.AliasFlag(cmd, "property", "command-property", "producer-property")
	_ = cmd.RegisterFlagCompletionFunc("property", completeProperty)
	cmdutil.CompleteWord(cmd, "compression", "none", "gzip", "snappy", "lz4", "zstd")
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		o.topic = topicsOf(args)[0]
		if err := readInputFlags(); err != nil {
			return err
		}
		if err := readEncodingFlags(); err != nil {
			return err
		}
		o.input.JSONValues = o.encoding.value.isEncoded()
		if o.partition, err = cmdutil.OptionalInt(cmd, "partition", *partition, 0, cmdutil.AnyPartition); err != nil {
			return err
		}
		if o.brokers, err = client.Load(); err != nil {
			return err
		}
		if codec != "" {
			properties = append(properties, "compression.type="+codec)
		}
		if o.properties, err = clientconfig.ParseProducerProperties(client.Config, properties); err != nil {
			return err
		}
		return cmdutil.Failed(produceFile(cmd, file, o))
	}
	return cmd
}

// inputFlags adds the flags that describe how lines become records. The returned function validates
// them and sets them in o after the flags are parsed.
func inputFlags(cmd *cobra.Command, o *options) (read func() error) {
	var delimiter string
	flags := cmd.Flags()
	separator := flags.StringP("key-separator", "K", "", "split each line into key and value at `SEPARATOR`; accepts escapes such as \\t")
	key := flags.StringP("key", "k", "", "`KEY` for all records")
	cmdutil.DelimiterFlag(cmd, &delimiter, "`DELIMITER` between records; all other bytes are kept")
	flags.BoolVarP(&o.input.EmptyIsNull, "null", "Z", false, "send an empty key or value as null")
	headers := flags.StringArrayP("header", "H", nil, "header for all records, `NAME=VALUE`; may be repeated")
	cmdutil.JSONFlag(cmd, &o.input.JSON, "read JSON objects in the format of consume --json")
	flags.BoolVar(&o.input.KeepPartition, "keep-partitions", false, "with --json: send each record to the partition in its object")
	fromLine := flags.Int64("from-line", 1, "start at line `N`, to continue a failed run or to skip a header")
	flags.StringVar(&o.input.KeyField, "idempotency-field", "", "take each idempotency key from the JSON field `NAME` of the value")
	flags.StringVar(&o.keyRun, "idempotency-run", "", "make each idempotency key from `NAME` and the line number")
	return func() (err error) {
		if err := checkInputFlags(cmd, o.input); err != nil {
			return err
		}
		if *fromLine < 1 {
			return fmt.Errorf("--from-line: invalid value %d: must be at least 1", *fromLine)
		}
		o.skipLines, o.text = *fromLine-1, !flags.Changed("delimiter")
		if flags.Changed("key-separator") {
			if o.input.Separator, err = cmdutil.ParseFlag("--key-separator", *separator, recordfmt.ParseSeparator); err != nil {
				return err
			}
		}
		if flags.Changed("key") {
			o.input.Key = []byte(*key)
		}
		for _, text := range *headers {
			h, err := cmdutil.ParseFlag("--header", text, recordfmt.ParseHeader)
			if err != nil {
				return err
			}
			o.headers = append(o.headers, h)
		}
		o.delimiter, err = cmdutil.ParseFlag("--delimiter", delimiter, recordfmt.Unescape)
		return err
	}
}

// checkInputFlags rejects flags that describe the input in conflicting ways.
func checkInputFlags(cmd *cobra.Command, input recordfmt.Input) error {
	if input.KeepPartition && !input.JSON {
		return errors.New("--keep-partitions requires --json")
	}
	for _, name := range []string{"idempotency-field", "idempotency-run"} {
		// An unset shell variable must not turn the keys off.
		if f := cmd.Flag(name); f.Changed && f.Value.String() == "" {
			return fmt.Errorf("--%s: the name is empty", name)
		}
	}
	return cmp.Or(cmdutil.ExclusiveFlags(cmd, "idempotency-field", "idempotency-run"), cmdutil.ExclusiveFlags(cmd, "json", "key-separator", "key", "null", "delimiter"),
		cmdutil.ExclusiveFlags(cmd, "key", "key-separator"), cmdutil.ExclusiveFlags(cmd, "keep-partitions", "partition"))
}

func produceFile(cmd *cobra.Command, file string, o options) error {
	env := cmdutil.EnvOf(cmd)
	if file != "-" {
		f, err := cmdutil.OpenPath(file)
		if err != nil {
			return err
		}
		defer f.Close()
		env.SetInput(f)
	}
	// If the reader of -v's output exits, the records in flight must still be delivered. Let the
	// write fail instead of dying of SIGPIPE.
	signal.Ignore(syscall.SIGPIPE)
	abort, cancel := cmdutil.SecondSignal(cmd.Context())
	defer cancel()

	return produce(cmd.Context(), abort, env, o)
}

// completeProperty completes the name of a producer property.
func completeProperty(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	return clientconfig.ProducerPropertyNames("="), cobra.ShellCompDirectiveNoFileComp | cobra.ShellCompDirectiveNoSpace
}

// produce sends each delimited line of env.In as a record. If env.In is a regular file with an
// invalid line, it sends nothing. When stop ends, it stops reading and waits for the records in
// flight; when abort ends, it stops waiting. The error says which lines are stored. It wraps
// ErrInterrupted if stop ended the run and all records read were delivered.
func produce(stop, abort context.Context, env cmdutil.Env, o options) error {
	n := env.Reporter()
	for _, warning := range o.properties.Warnings {
		n.Printf("%s", warning.Text)
	}
	if err := o.encoding.fetch(stop, n); err != nil {
		return err
	}

	p := &produceRun{o: o, abort: abort, reporter: n, now: env.Now, inBytes: env.InBytes}
	p.rejections = &rejectionReporter{reporter: n, retries: o.properties.Retries > 0}
	option, err := p.prepare(stop, env.Random)
	if err != nil {
		return err
	}
	p.stop, p.cancel = context.WithCancel(stop)
	defer p.cancel()
	if err := p.checkFile(env.In); err != nil {
		return err
	}
	if env.InTerminal {
		n.Printf("type one record per line; press Ctrl-D to finish")
	}
	if p.producer, err = producer.New(nil, option); err != nil {
		return err
	}
	p.started = env.Now()
	defer context.AfterFunc(stop, p.reportWaiting)()
	if o.verbose {
		p.out = newOffsetPrinter(env.Out, o.input.JSON)
	}
	return p.run(env.In, !env.InTerminal && !(o.verbose && env.OutTerminal))
}
