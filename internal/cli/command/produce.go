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

const produceHelp = `Send lines as records to a topic: each line of stdin, or of a file, is the value of a record.
A line ends at a line feed, or at what -D says; all other bytes are sent as they are, and an
empty line is a record with an empty value. With -D '' all of the input is one record. The topic
must exist.

The command ends with 0 when every record is acknowledged: stored, and flushed to disk. A
line that cannot be sent ends the reading; what came before it is still delivered. Ctrl-C
ends the reading as well, waits for the answers that are out, and says what was not
delivered; a second Ctrl-C does not wait.

What idempotence gives here, and what not
  This command is an idempotent producer unless it is told otherwise. When an answer is lost,
  because a connection breaks or the broker is killed and started again, the client sends the
  records again under the same sequence numbers, and the broker stores them once and in
  order. That covers whatever happens while the command runs.
  It does not cover two runs of the command. Each run is another producer with another id,
  and the broker does not compare contents. When a run ended with an error, look with
  "oncemq consume" at what is stored before you send the same lines again.

Keys and partitions
  With -K each line is KEY SEPARATOR VALUE, divided at the first separator; a line without
  one is an error. Records with the same key go to the same partition, the one where
  Kafka's own client puts them, and stay in order. Records without a key go to one partition
  after the other, many at a time. -p sends everything to one partition. -k gives all records
  the same key. With -Z an empty key or value is null: a key without a value is a tombstone,
  which says that the key is gone.

JSON
  With --json each line is an object: payload, and if wanted key, headers and ts, as
  "oncemq consume --json" and kcat -J print them. Key, payload, headers and time of the records
  become those of the originals; topic and offset are ignored, and so is partition unless
  --keep-partitions is given.
    {"key": "invoice-1", "payload": "40.00", "headers": ["source", "till 3"], "ts": 1769817600000}
  A payload of null is a tombstone, bytes that are not UTF-8 are {"base64": "..."}, and without
  ts the time is now. -v then prints objects too: topic, partition, offset.
  Retention counts from ts: the command warns about records that are already older than the
  topic's retention.ms. batch.size defaults to the topic's max.message.bytes here.

Properties
  --property NAME=VALUE takes the producer properties of Kafka, with Kafka's rules: acks=1,
  acks=0 or retries=0 turn idempotence off, with a warning; with enable.idempotence=true they
  are errors. A property that is not known, or that this client cannot honour, is an error.
  The defaults, which are Kafka's except for client.id and two of the sizes:

`

func produceCommand() *cobra.Command {
	var o cli.ProduceOptions
	var file, separator, delimiter, key, codec string
	var headers, properties []string
	cmd := &cobra.Command{
		Use:   "produce TOPIC",
		Short: "Send lines as records to a topic",
		Long:  produceHelp + cli.ProducerPropertiesHelp() + "\n" + clientHelp,
		Example: `  # lines of a key and a value; -v prints where each record went
  printf 'invoice-1:40.00\ninvoice-2:12.50\n' | oncemq produce payments -K : -v
  # a tombstone
  echo 'invoice-1:' | oncemq produce payments -K : -Z
  seq 100000 | oncemq produce payments -z zstd -X linger.ms=50`,
		Args:              exactlyOne("topic"),
		ValidArgsFunction: completeTopic,
	}
	flags := cmd.Flags()
	topicOf := topicFlags(cmd, "send everything to partition `N`")
	flags.StringVarP(&file, "file", "f", "-", "read lines from `FILE` (-: stdin)")
	flags.StringVarP(&separator, "key-separator", "K", "", "a line is key, `SEPARATOR`, value; \\t and the like are understood")
	flags.StringVarP(&key, "key", "k", "", "the `KEY` of all records")
	delimiterFlag(cmd, &delimiter, "`DELIMITER` between two records")
	flags.BoolVarP(&o.Input.EmptyIsNull, "null", "Z", false, "send an empty key or value as null")
	flags.StringArrayVarP(&headers, "header", "H", nil, "a header for all records, `NAME=VALUE`; may be repeated")
	flags.StringVarP(&codec, "compression", "z", "", "compress with `CODEC`: gzip, snappy, lz4 or zstd; as -X compression.type=CODEC")
	flags.StringArrayVarP(&properties, "property", "X", nil, "a producer property of Kafka, `NAME=VALUE`; may be repeated")
	flags.BoolVarP(&o.Verbose, "verbose", "v", false, "print where each record went, when it is acknowledged: TOPIC/PARTITION @ OFFSET")
	jsonFlag(cmd, &o.Input.JSON, "read objects as consume --json prints them")
	flags.BoolVar(&o.Input.KeepPartition, "keep-partitions", false, "with --json: send each record to the partition that its object names")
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
	// When nobody reads what -v prints any more, the records that are on their way must still be delivered: the write
	// then fails, instead of the signal ending the process.
	signal.Ignore(syscall.SIGPIPE)
	abort, cancel := secondSignal(cmd.Context())
	defer cancel()
	return cli.Produce(cmd.Context(), abort, env, o)
}
