package topic

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// trimEnd is the DeleteRecords offset that stands for the end of a partition, deleting all records.
const trimEnd = -1

var trimPages = adminclient.Paging{Items: 1000, Bytes: adminclient.LongPageBytes, Timeout: changeTimeout}

// trimOptions is the command line of `topic trim`.
type trimOptions struct {
	topic     string
	partition int32 // or AnyPartition for all
	before    int64 // first offset to keep, or trimEnd
	yes       bool  // skip the confirmation prompt
	json      bool
}

func trimCommand() *cobra.Command {
	var o trimOptions
	var before string
	cmd := &cobra.Command{
		Use:   "trim NAME --before OFFSET",
		Short: "Delete the oldest records of a topic",
		Long: `Delete the records before an offset, in all partitions of a topic or in one. This cannot be undone:
if stdin is a terminal, the command asks for confirmation unless --yes is given.

The record at OFFSET is the first one kept; "end" deletes all records. Offsets and producer state do
not change, so a retry of a deleted batch is still deduplicated. Whole segments are freed first, and
the other deleted batches normally leave the disk within an hour.

The command does not check whether groups have finished the records; see "oncemq group describe".

` + cmdutil.ClientHelp,
		Example: `  # move the log start offset of payments/0 to 1
  oncemq topic trim payments --partition 0 --before 1
  # delete all records
  oncemq topic trim payments --before end`,
		Args:              cmdutil.ExactlyOne("topic"),
		ValidArgsFunction: cmdutil.FirstArgOnly(cmdutil.CompleteTopics),
	}
	flags := cmd.Flags()
	client := cmdutil.ClientFlags(cmd)
	partition := cmd.Flags().Int32P("partition", "p", 0, "trim partition `N` (default: all)")
	cmdutil.YesFlag(cmd, &o.yes)
	flags.StringVar(&before, "before", "", "first `OFFSET` to keep: N or end")
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		o.topic = args[0]
		if o.partition, err = cmdutil.OptionalInt(cmd, "partition", *partition, 0, cmdutil.AnyPartition); err != nil {
			return err
		}
		if _, err := client.Load(); err != nil {
			return err
		}
		if !cmd.Flags().Changed("before") {
			return errors.New("--before is required: the first offset to keep")
		}
		if o.before, err = cmdutil.ParseFlag("--before", before, parseTrimOffset); err != nil {
			return err
		}
		return client.Run(o.run)
	}
	return cmd
}

// parseTrimOffset parses an offset or "end". Its errors are usage errors.
func parseTrimOffset(text string) (int64, error) {
	if strings.EqualFold(text, "end") {
		return trimEnd, nil
	}
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil || n < 0 {
		return 0, fmt.Errorf("invalid offset %q: must be the first offset to keep, or end", text)
	}
	return n, nil
}

// trimmedPartition is the output for one partition.
type trimmedPartition struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Begin     *int64 `json:"begin_offset"`    // the new log start offset, or null after an error
	Error     string `json:"error,omitempty"` // why the partition was not trimmed
}

// run deletes the records before an offset and prints each partition's log start offset. A
// partition that already starts later is unchanged. A failure does not stop the other partitions
// and is returned at the end.
func (o trimOptions) run(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	detail, err := c.LookupTopic(ctx, o.topic)
	if err != nil {
		return err
	}
	chosen, err := cmdutil.SelectPartitions(detail, o.partition)
	if err != nil {
		return err
	}
	if !o.yes {
		if err := env.Confirm(ctx, o.question()); err != nil {
			return err
		}
	}
	partitions := adminclient.PartitionsOf(o.topic, chosen)
	begins := adminclient.AskLeaders(ctx, c.Leaders(env.Now, detail), trimPages, partitions, o.deleteRecords)
	begins = adminclient.NameDenials(begins, kmsg.ACLOperationDelete)
	list := make([]trimmedPartition, len(partitions))
	forbidden := sync.OnceValue(func() error { return o.explainPolicy(ctx, c) })
	var failed adminclient.Failures
	for i, p := range partitions {
		list[i] = trimmedPartition{Topic: o.topic, Partition: p.Partition, Begin: begins.Known(p)}
		err := adminclient.Simplify(begins[p].Err)
		if errors.Is(err, kerr.OffsetOutOfRange) {
			err = fmt.Errorf("offset %d is past the log end", o.before)
		}
		if errors.Is(err, kerr.PolicyViolation) {
			err = forbidden()
		}
		if err != nil {
			list[i].Error = err.Error()
			failed.AddChange(err, p, "trimmed")
		}
	}
	return errors.Join(printTrimmed(env, list, o.json), failed.Err())
}

// explainPolicy returns the reason for POLICY_VIOLATION, which the response does not have.
func (o trimOptions) explainPolicy(ctx context.Context, c *cmdutil.Connection) error {
	handovers, handoversErr := c.KnownHandovers(ctx, o.topic)
	switch mirrors, err := c.MirrorStatuses(ctx, o.topic); {
	case err != nil || handoversErr != nil:
		return errors.New("the topic is only compacted, or is a mirror or handed over")
	case handovers[o.topic] != nil:
		return fmt.Errorf("the topic is read-only, because it was handed over to cluster %s", handovers[o.topic].ClusterID)
	case mirrors[o.topic] != nil:
		return errors.New("the topic is a mirror: trim its source")
	}
	return errors.New("the topic is only compacted: send tombstones, or add delete to its cleanup.policy")
}

// deleteRecords is the LeaderRequest that trims partitions and returns their log start offsets.
func (o trimOptions) deleteRecords(ctx context.Context, leader *kgo.Broker, page []adminclient.TopicPartition) (adminclient.Results[adminclient.TopicPartition, int64], error) {
	topic := kmsg.DeleteRecordsRequestTopic{Topic: o.topic}
	for _, p := range page {
		topic.Partitions = append(topic.Partitions, kmsg.DeleteRecordsRequestTopicPartition{Partition: p.Partition, Offset: o.before})
	}
	req := kmsg.NewPtrDeleteRecordsRequest()
	req.Topics = append(req.Topics, topic)
	resp, err := req.RequestWith(ctx, leader)
	if err != nil {
		return nil, err
	}
	got := make(adminclient.Results[adminclient.TopicPartition, int64], len(page))
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			got[adminclient.TopicPartition{Topic: t.Topic, Partition: p.Partition}] = adminclient.Result[int64]{Value: p.LowWatermark, Err: kerr.ErrorForCode(p.ErrorCode)}
		}
	}
	return got, nil
}

func (o trimOptions) question() string {
	what, where := "all records", o.topic
	if o.before != trimEnd {
		what = fmt.Sprintf("the records before offset %d", o.before)
	}
	if o.partition != cmdutil.AnyPartition {
		where = fmt.Sprintf("%s/%d", o.topic, o.partition)
	}
	return fmt.Sprintf("Permanently delete %s of %s?", what, where)
}

func printTrimmed(env cmdutil.Env, list []trimmedPartition, asJSON bool) error {
	if asJSON {
		return cmdutil.PrintJSON(env.Out, list...)
	}
	for _, p := range list {
		if p.Begin == nil {
			continue
		}
		if err := escape.Linef(env.Out, "%s/%d begins at offset %d", p.Topic, p.Partition, *p.Begin); err != nil {
			return err
		}
	}
	return nil
}
