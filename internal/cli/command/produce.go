package command

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/cli"
	"github.com/oncemq/oncemq/internal/cli/recordfmt"
)

const produceHelp = `Send each line of stdin, or of a file, as a record to an existing topic. A line ends at a newline
or at the -D delimiter. All other bytes are sent unchanged, and an empty line is an empty value.
With -D '' the whole input is one record.

The exit code is 0 once every record is acknowledged, which means stored and fsynced. An invalid
line stops the reading; earlier lines are still delivered. Ctrl-C also stops the reading, waits for
the records in flight and reports any that were not delivered. A second Ctrl-C aborts the wait.

Idempotence
  This command is an idempotent producer by default. If a response is lost, because a connection
  breaks or the broker is killed and restarted, the client resends the records with the same
  sequence numbers, and the broker stores them once and in order.

  That covers one run only. Each run has a new producer ID, and the broker does not compare
  contents. After a failed run, check with "oncemq consume" what was stored before you resend.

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

  A null payload is a tombstone, invalid UTF-8 is {"base64": "..."}, and ts defaults to now. -v
  prints objects too: topic, partition, offset. Retention counts from ts, so the command warns
  about records that are already older than the topic's retention.ms. batch.size defaults to the
  topic's max.message.bytes.

Properties
  --property NAME=VALUE takes Kafka's producer properties, with Kafka's rules: acks=1, acks=0 or
  retries=0 turn idempotence off with a warning, and are errors with enable.idempotence=true. An
  unknown or unsupported property is an error. The defaults are Kafka's, except for client.id,
  batch.size and max.request.size:

`

func produceCommand() *cobra.Command {
	var o cli.ProduceOptions
	var file, separator, delimiter, key, codec string
	var headers, properties []string
	cmd := &cobra.Command{
		Use:   "produce TOPIC",
		Short: "Send lines as records to a topic",
		Long:  produceHelp + cli.ProducerPropertiesHelp() + "\n" + clientHelp,
		Example: `  # keys and values; -v prints each record's partition and offset
  printf 'invoice-1:40.00\ninvoice-2:12.50\n' | oncemq produce payments -K : -v
  # a tombstone
  echo 'invoice-1:' | oncemq produce payments -K : -Z
  seq 100000 | oncemq produce payments -z zstd -X linger.ms=50`,
		Args:              exactlyOne("topic"),
		ValidArgsFunction: completeTopic,
	}
	flags := cmd.Flags()
	topicOf := topicFlags(cmd, "send all records to partition `N`")
	flags.StringVarP(&file, "file", "f", "-", "read lines from `FILE` (-: stdin)")
	flags.StringVarP(&separator, "key-separator", "K", "", "split each line into key and value at `SEPARATOR`; accepts escapes such as \\t")
	flags.StringVarP(&key, "key", "k", "", "`KEY` for all records")
	delimiterFlag(cmd, &delimiter, "`DELIMITER` between records")
	flags.BoolVarP(&o.Input.EmptyIsNull, "null", "Z", false, "send an empty key or value as null")
	flags.StringArrayVarP(&headers, "header", "H", nil, "header for all records, `NAME=VALUE`; may be repeated")
	flags.StringVarP(&codec, "compression", "z", "", "compress with `CODEC`: gzip, snappy, lz4 or zstd; same as -X compression.type=CODEC")
	flags.StringArrayVarP(&properties, "property", "X", nil, "Kafka producer property, `NAME=VALUE`; may be repeated")
	flags.BoolVarP(&o.Verbose, "verbose", "v", false, "print TOPIC/PARTITION @ OFFSET for each acknowledged record")
	jsonFlag(cmd, &o.Input.JSON, "read JSON objects in the format of consume --json")
	flags.BoolVar(&o.Input.KeepPartition, "keep-partitions", false, "with --json: send each record to the partition in its object")
	_ = cmd.RegisterFlagCompletionFunc("property", completeProperty)
	completeWord(cmd, "compression", "none", "gzip", "snappy", "lz4", "zstd")
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if err := checkInputFlags(cmd, o.Input); err != nil {
			return err
		}
		if o.Brokers, o.Topic, o.Partition, err = topicOf(args); err != nil {
			return err
		}
		if cmd.Flags().Changed("key-separator") {
			if o.Input.Separator, err = parseFlag("--key-separator", separator, recordfmt.ParseSeparator); err != nil {
				return err
			}
		}
		if cmd.Flags().Changed("key") {
			o.Input.Key = []byte(key)
		}
		if o.Delimiter, err = parseFlag("--delimiter", delimiter, recordfmt.Unescape); err != nil {
			return err
		}
		for _, text := range headers {
			h, err := parseFlag("--header", text, recordfmt.ParseHeader)
			if err != nil {
				return err
			}
			o.Headers = append(o.Headers, h)
		}
		if codec != "" {
			properties = append(properties, "compression.type="+codec)
		}
		if o.Properties, err = cli.ParseProducerProperties(properties); err != nil {
			return fmt.Errorf("--property: %w", err)
		}
		return failed(produce(cmd, file, o))
	}
	return cmd
}

// checkInputFlags rejects flags that describe the input in conflicting ways.
func checkInputFlags(cmd *cobra.Command, input recordfmt.Input) error {
	if input.KeepPartition && !input.JSON {
		return errors.New("--keep-partitions requires --json")
	}
	return cmp.Or(exclusiveFlags(cmd, "json", "key-separator", "key", "null", "delimiter"),
		exclusiveFlags(cmd, "key", "key-separator"), exclusiveFlags(cmd, "keep-partitions", "partition"))
}

func produce(cmd *cobra.Command, file string, o cli.ProduceOptions) error {
	env := environment()
	if file != "-" {
		f, err := os.Open(file)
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
