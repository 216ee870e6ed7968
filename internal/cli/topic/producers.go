package topic

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// producersOptions is the command line of `producers`.
type producersOptions struct {
	topic     string
	partition int32 // or AnyPartition for all
	json      bool
}

// ProducersCommand returns `oncemq producers`.
func ProducersCommand() *cobra.Command {
	var o producersOptions
	cmd := &cobra.Command{
		Use:   "producers TOPIC",
		Short: "Show the idempotent producer state of a topic",
		Long: `Show the idempotent producer state of each partition of a topic.

  PRODUCER ID, EPOCH  Producer identity. Each client instance has its own ID.
  NEXT                Next expected sequence number. A sequence gap is rejected with
                      OUT_OF_ORDER_SEQUENCE_NUMBER (45).
  IDLE                Time since the last batch. The state expires after
                      producer.id.expiration.ms.
  BATCHES             Sequences and offsets of the last five batches, used to
                      deduplicate retries. "duplicates" is a batch without offsets,
                      whose idempotency keys were all known. OnceMQ brokers only.

A second table has the open transactions. In each partition, read_committed consumers wait at the
lowest FIRST OFFSET. TRANSACTIONAL ID is the argument for "oncemq transaction describe" and "abort".
It is "?" if you may not describe the ID, or if its coordinator no longer has that producer ID.

` + cmdutil.ClientHelp,
		Example: `  oncemq producers payments
  oncemq producers payments -p 0 --json | jq 'select(.idle_ms > 3600000) | .producer_id'`,
		Args:              cmdutil.ExactlyOne("topic"),
		ValidArgsFunction: cmdutil.FirstArgOnly(cmdutil.CompleteTopics),
	}
	client := cmdutil.ClientFlags(cmd)
	partition := cmd.Flags().Int32P("partition", "p", 0, "show only partition `N` (default: all)")
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		o.topic = args[0]
		if o.partition, err = cmdutil.OptionalInt(cmd, "partition", *partition, 0, cmdutil.AnyPartition); err != nil {
			return err
		}
		return client.Run(o.run)
	}
	return withTopicFlag(cmd)
}

// run prints the producer state that each partition's leader holds. A failure does not stop the
// other partitions and is returned at the end.
func (o producersOptions) run(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	detail, err := c.LookupTopic(ctx, o.topic)
	if err != nil {
		return err
	}
	chosen, err := cmdutil.SelectPartitions(detail, o.partition)
	if err != nil {
		return err
	}
	out := bufio.NewWriter(env.Out)
	if !o.json {
		_ = escape.Linef(out, producerRow, "PARTITION", "PRODUCER ID", "EPOCH", "NEXT", "IDLE", "BATCHES (SEQUENCES @ OFFSET)")
	}
	var missing adminclient.Failures
	var open []producer
	names := transactionalIDs{c.Leaders(env.Now), make(map[int64]string)}
	for p, r := range c.Leaders(env.Now, detail).Producers(ctx, adminclient.PartitionsOf(o.topic, chosen)) {
		list := names.add(ctx, r.Value, &missing)
		if ctx.Err() != nil {
			return errors.Join(cmdutil.ErrInterrupted, out.Flush())
		}
		missing.Add(r.Err, "describe producers of %v", p)
		if err := printProducers(out, list, o.json); err != nil {
			return err
		}
		open = append(open, slices.DeleteFunc(list, func(p producer) bool { return o.json || p.TransactionStart == nil })...)
	}
	if len(open) > 0 {
		rows := cmdutil.NewTable("PARTITION", "PRODUCER ID", "FIRST OFFSET", "TRANSACTIONAL ID")
		for _, p := range open {
			rows.Add(p.Partition, p.ID, *p.TransactionStart, cmp.Or(p.TransactionalID, "?"))
		}
		_, _ = out.WriteString("\nopen transactions:\n") // out keeps the first error for Flush
		_ = rows.Print(out)
	}
	return errors.Join(out.Flush(), missing.Err())
}

// producer is a row of the output.
type producer struct {
	adminclient.Producer
	// TransactionalID is present if the producer has an open transaction, and its ID is known.
	TransactionalID string `json:"transactional_id,omitempty"`
}

// transactionalIDs finds the transactional IDs of producers, and asks for each only once.
type transactionalIDs struct {
	leaders *adminclient.Leaders
	known   map[int64]string // by producer ID; empty if no coordinator has listed it
}

// add returns list with the transactional IDs of its open transactions.
func (t transactionalIDs) add(ctx context.Context, list []adminclient.Producer, missing *adminclient.Failures) []producer {
	var wanted adminclient.TransactionFilter
	for _, p := range list {
		if _, asked := t.known[p.ID]; !asked && p.TransactionStart != nil {
			wanted.ProducerIDs, t.known[p.ID] = append(wanted.ProducerIDs, p.ID), ""
		}
	}
	if len(wanted.ProducerIDs) > 0 {
		for _, listed := range t.leaders.ListTransactions(ctx, wanted, missing) {
			t.known[listed.ProducerID] = listed.ID
		}
	}
	rows := make([]producer, len(list))
	for i, p := range list {
		rows[i].Producer = p
		if p.TransactionStart != nil {
			rows[i].TransactionalID = t.known[p.ID]
		}
	}
	return rows
}

// producerRow has fixed widths that fit the longest producer ID, so rows can be printed as they
// arrive.
const producerRow = "%-9v  %-19v  %-5v  %-10v  %-9v  %s"

func printProducers(out io.Writer, list []producer, asJSON bool) error {
	if asJSON {
		return cmdutil.PrintJSON(out, list...)
	}
	for _, p := range list {
		var batches []string
		for _, b := range p.Batches {
			if b.Offset < 0 {
				batches = append(batches, fmt.Sprintf("%d-%d duplicates", b.First, b.Last))
			} else {
				batches = append(batches, fmt.Sprintf("%d-%d @ %d", b.First, b.Last, b.Offset))
			}
		}
		idle := (time.Duration(p.Idle) * time.Millisecond).Truncate(time.Second)
		if err := escape.Linef(out, producerRow, p.Partition, p.ID, p.Epoch, p.Next, idle, strings.Join(batches, ", ")); err != nil {
			return err
		}
	}
	return nil
}
