package cli

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/escape"
)

// TrimEnd is the DeleteRecords offset that stands for the end of a partition, deleting all records.
const TrimEnd = -1

// TrimTopicOptions configures TrimTopic.
type TrimTopicOptions struct {
	Brokers   Brokers
	Topic     string
	Partition int32 // or AnyPartition for all
	Before    int64 // first offset to keep, or TrimEnd
	Yes       bool  // skip the confirmation prompt
	JSON      bool
}

// ParseTrimOffset parses an offset or "end". Its errors are usage errors.
func ParseTrimOffset(text string) (int64, error) {
	if text == "end" {
		return TrimEnd, nil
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
	Begin     *int64 `json:"begin_offset"` // null if Error is set
	Error     string `json:"error,omitempty"`
}

// TrimTopic deletes the records before an offset and prints each partition's log start offset. A
// partition that already starts later is unchanged. A failure does not stop the other partitions
// and is returned at the end.
func TrimTopic(ctx context.Context, env Env, o TrimTopicOptions) error {
	return administer(ctx, env, o.Brokers, o.run)
}

func (o TrimTopicOptions) run(ctx context.Context, env Env, c *connection) error {
	detail, err := c.lookupTopic(ctx, o.Topic)
	if err != nil {
		return err
	}
	chosen, err := selectPartitions(detail, o.Partition)
	if err != nil {
		return err
	}
	if !o.Yes {
		if err := env.confirm(ctx, o.question()); err != nil {
			return err
		}
	}
	partitions := adminclient.PartitionsOf(o.Topic, chosen)
	begins := adminclient.AskLeaders(ctx, c.Leaders(env.Now, detail), trimPages, partitions, o.deleteRecords)
	list := make([]trimmedPartition, len(partitions))
	var failed adminclient.Failures
	for i, p := range partitions {
		list[i] = trimmedPartition{Topic: o.Topic, Partition: p.Partition, Begin: begins.Known(p)}
		err := adminclient.Simplify(begins[p].Err)
		if errors.Is(err, kerr.OffsetOutOfRange) {
			err = fmt.Errorf("offset %d is past the log end", o.Before)
		}
		if errors.Is(err, kerr.PolicyViolation) {
			err = errors.New("the topic is only compacted: send tombstones, or add delete to its cleanup.policy")
		}
		if err != nil {
			list[i].Error = err.Error()
			failed.AddChange(err, p, "trimmed")
		}
	}
	return errors.Join(printTrimmed(env, list, o.JSON), failed.Err())
}

// deleteRecords is the LeaderRequest that trims partitions and returns their log start offsets.
func (o TrimTopicOptions) deleteRecords(ctx context.Context, leader *kgo.Broker, page []topicPartition) (adminclient.Results[topicPartition, int64], error) {
	topic := kmsg.DeleteRecordsRequestTopic{Topic: o.Topic}
	for _, p := range page {
		topic.Partitions = append(topic.Partitions, kmsg.DeleteRecordsRequestTopicPartition{Partition: p.Partition, Offset: o.Before})
	}
	req := kmsg.NewPtrDeleteRecordsRequest()
	req.Topics = append(req.Topics, topic)
	resp, err := req.RequestWith(ctx, leader)
	if err != nil {
		return nil, err
	}
	got := make(adminclient.Results[topicPartition, int64], len(page))
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			got[topicPartition{Topic: t.Topic, Partition: p.Partition}] = adminclient.Result[int64]{Value: p.LowWatermark, Err: kerr.ErrorForCode(p.ErrorCode)}
		}
	}
	return got, nil
}

func (o TrimTopicOptions) question() string {
	what, where := "all records", o.Topic
	if o.Before != TrimEnd {
		what = fmt.Sprintf("the records before offset %d", o.Before)
	}
	if o.Partition != AnyPartition {
		where = fmt.Sprintf("%s/%d", o.Topic, o.Partition)
	}
	return fmt.Sprintf("Permanently delete %s of %s?", what, where)
}

func printTrimmed(env Env, list []trimmedPartition, asJSON bool) error {
	if asJSON {
		return PrintJSON(env.Out, list...)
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
