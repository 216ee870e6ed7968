package command

import (
	"cmp"
	"errors"
	"fmt"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/cli"
	"github.com/oncemq/oncemq/internal/cli/recordfmt"
)

const produceHelp = `Send each line of stdin, or of a file, as a record to an existing topic.

The exit code is 0 once every record is acknowledged, which means stored and fsynced. Ctrl-C stops
the reading, waits for the records in flight and reports any that were not delivered. A second
Ctrl-C aborts the wait.

Input
  A line ends at LF or CRLF. A leading byte order mark is dropped, and UTF-16 with one is converted
  to UTF-8. Blank lines are skipped with -K and --json; otherwise an empty line is an empty value.
  With -D a line ends at that delimiter and every other byte is kept, so use -D '\n' for binary
  lines. With -D '' the whole input is one record.

  A file is checked first, and nothing is sent if a line is invalid. From a pipe, the lines before
  an invalid one are delivered. After any failure the error says which lines are stored, and
  --from-line continues after them.

Idempotence
  This command is an idempotent producer by default. If a response is lost, because a connection
  breaks or the broker is killed and restarted, the client resends the records with the same
  sequence numbers, and the broker stores them once and in order.

  That covers one run only, because each run has a new producer ID. After a failed run without
  idempotency keys, send only the lines that were not stored.

Idempotency keys
  On a topic with dedup.by=header, either flag makes it safe to run the command again within the
  topic's dedup.window.ms. On any other topic it is an error.

  --idempotency-field NAME  The key is that field of the value, which must be a JSON object: a
                            string or an integer, with a.b for a nested one. Lines with the same
                            key are stored once. Blank lines are skipped.
  --idempotency-run NAME    The key is NAME:LINE, so identical lines are all stored. Use a new name
                            for each input, and add or remove no lines before a second run.

  A record without a record key or partition goes to the partition of its idempotency key. The
  summary and -v mark the duplicates that the responses reveal, which may not be all.

Keys and partitions
  -K   Split each line into key and value at the first separator. A line without one is an error.
  -k   Use the same key for all records.
  -p   Send all records to one partition.
  -Z   Send an empty key or value as null. A key with a null value is a tombstone, which marks the
       key as deleted.

  Records with the same key go to the same partition, the one that the Java client would choose,
  and stay in order. Records without a key fill batches for one partition at a time.

JSON
  With --json each line is an object with payload and optional key, headers and ts, as printed by
  "oncemq consume --json" and kcat -J. Topic and offset are ignored, and so is partition unless
  --keep-partitions is given.

    {"key": "invoice-1", "payload": "40.00", "headers": ["source", "till 3"], "ts": 1769817600000}

  A null payload is a tombstone, invalid UTF-8 is {"base64": "..."}, and any other object, array or
  number is sent as its JSON text. value is another name for payload, and headers may be an object.
  ts is in Unix milliseconds and defaults to now. Retention counts from ts, so the command warns
  about records that are already older than the topic's retention.ms. -v prints objects too: topic,
  partition, offset.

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

func produceCommand() *cobra.Command {
	var o cli.ProduceOptions
	var file, codec string
	var properties []string
	cmd := &cobra.Command{
		Use:   "produce TOPIC",
		Short: "Send lines as records to a topic",
		Long:  produceHelp + cli.ProducerPropertiesHelp() + "\n" + clientHelp,
		Example: `  # keys and values; -v prints each record's partition and offset
  printf 'invoice-1:40.00\ninvoice-2:12.50\n' | oncemq produce payments -K : -v
  # a tombstone
  echo 'invoice-1:' | oncemq produce payments -K : -Z
  seq 100000 | oncemq produce payments -z zstd -X linger.ms=50
  # safe to run again: each id is stored once
  oncemq topic create refunds --config dedup.by=header
  echo '{"id":"refund-1","amount":5}' | oncemq produce refunds --idempotency-field id`,
		ValidArgsFunction: completeTopic,
	}
	flags := cmd.Flags()
	brokers, config := clientFlags(cmd)
	topicsOf := topicsFlag(cmd, "`TOPIC` to send to, instead of the argument")
	cmd.Args = func(cmd *cobra.Command, args []string) error { return exactlyOne("topic")(cmd, topicsOf(args)) }
	partition := flags.Int32P("partition", "p", 0, "send all records to partition `N`")
	flags.StringVarP(&file, "file", "f", "-", "read lines from `FILE` (-: stdin)")
	readInputFlags := inputFlags(cmd, &o)
	flags.StringVarP(&codec, "compression", "z", "", "compress with `CODEC`: gzip, snappy, lz4 or zstd; same as -X compression.type=CODEC")
	flags.StringArrayVarP(&properties, "property", "X", nil, "Kafka producer property, `NAME=VALUE`; may be repeated")
	flags.BoolVarP(&o.Verbose, "verbose", "v", false, "print TOPIC/PARTITION @ OFFSET for each acknowledged record")
	aliasFlag(cmd, "property", "command-property", "producer-property")
	_ = cmd.RegisterFlagCompletionFunc("property", completeProperty)
	completeWord(cmd, "compression", "none", "gzip", "snappy", "lz4", "zstd")
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		o.Topic = topicsOf(args)[0]
		if err := readInputFlags(); err != nil {
			return err
		}
		if o.Partition, err = partitionFlag(cmd, "partition", *partition, 0, cli.AnyPartition); err != nil {
			return err
		}
		if o.Brokers, err = brokers(); err != nil {
			return err
		}
		if codec != "" {
			properties = append(properties, "compression.type="+codec)
		}
		if o.Properties, err = cli.ParseProducerProperties(*config, properties); err != nil {
			return err
		}
		return failed(produce(cmd, file, o))
	}
	return cmd
}

// inputFlags adds the flags that describe how lines become records. The returned function validates
// them and sets them in o after the flags are parsed.
func inputFlags(cmd *cobra.Command, o *cli.ProduceOptions) (read func() error) {
	var delimiter string
	flags := cmd.Flags()
	separator := flags.StringP("key-separator", "K", "", "split each line into key and value at `SEPARATOR`; accepts escapes such as \\t")
	key := flags.StringP("key", "k", "", "`KEY` for all records")
	delimiterFlag(cmd, &delimiter, "`DELIMITER` between records; all other bytes are kept")
	flags.BoolVarP(&o.Input.EmptyIsNull, "null", "Z", false, "send an empty key or value as null")
	headers := flags.StringArrayP("header", "H", nil, "header for all records, `NAME=VALUE`; may be repeated")
	jsonFlag(cmd, &o.Input.JSON, "read JSON objects in the format of consume --json")
	flags.BoolVar(&o.Input.KeepPartition, "keep-partitions", false, "with --json: send each record to the partition in its object")
	fromLine := flags.Int64("from-line", 1, "start at line `N`, to continue a failed run or to skip a header")
	flags.StringVar(&o.Input.KeyField, "idempotency-field", "", "take each idempotency key from the JSON field `NAME` of the value")
	flags.StringVar(&o.KeyRun, "idempotency-run", "", "make each idempotency key from `NAME` and the line number")
	return func() (err error) {
		if err := checkInputFlags(cmd, o.Input); err != nil {
			return err
		}
		if *fromLine < 1 {
			return fmt.Errorf("--from-line: invalid value %d: must be at least 1", *fromLine)
		}
		o.SkipLines, o.Text = *fromLine-1, !flags.Changed("delimiter")
		if flags.Changed("key-separator") {
			if o.Input.Separator, err = parseFlag("--key-separator", *separator, recordfmt.ParseSeparator); err != nil {
				return err
			}
		}
		if flags.Changed("key") {
			o.Input.Key = []byte(*key)
		}
		for _, text := range *headers {
			h, err := parseFlag("--header", text, recordfmt.ParseHeader)
			if err != nil {
				return err
			}
			o.Headers = append(o.Headers, h)
		}
		o.Delimiter, err = parseFlag("--delimiter", delimiter, recordfmt.Unescape)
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
	return cmp.Or(exclusiveFlags(cmd, "idempotency-field", "idempotency-run"), exclusiveFlags(cmd, "json", "key-separator", "key", "null", "delimiter"),
		exclusiveFlags(cmd, "key", "key-separator"), exclusiveFlags(cmd, "keep-partitions", "partition"))
}

func produce(cmd *cobra.Command, file string, o cli.ProduceOptions) error {
	env := environment()
	if file != "-" {
		f, err := openPath(file)
		if err != nil {
			return err
		}
		defer f.Close()
		env.In, env.InTerminal = f, isTerminal(f)
		env.InBytes, _ = fileSize(f)
	}
	// If the reader of -v's output exits, the records in flight must still be delivered. Let the
	// write fail instead of dying of SIGPIPE.
	signal.Ignore(syscall.SIGPIPE)
	abort, cancel := secondSignal(cmd.Context())
	defer cancel()
	return cli.Produce(cmd.Context(), abort, env, o)
}
