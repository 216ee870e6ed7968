package cli

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// TrimEnd is the DeleteRecords offset that stands for the end of a partition, deleting all records.
const TrimEnd = -1

// TrimTopicOptions configures TrimTopic.
type TrimTopicOptions struct {
	Brokers   []string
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
	c, err := connect(ctx, o.Brokers, env.reporter(), kgo.ClientID("oncemq"))
	if err != nil {
		return err
	}
	defer c.close()
	detail, err := c.lookupTopic(ctx, o.Topic)
	if err != nil {
		return err
	}
	chosen, err := selectPartitions(detail, o.Partition)
	if err != nil {
		return err
	}
	var offsets kadm.Offsets
	for _, partition := range chosen {
		offsets.Add(kadm.Offset{Topic: o.Topic, Partition: partition, At: o.Before})
	}
	if !o.Yes {
		if err := env.confirm(ctx, o.question()); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, 3*requestTimeout)
	defer cancel()
	responses, err := c.admin.DeleteRecords(ctx, offsets)
	if errors.Is(err, context.Canceled) {
		return ErrInterrupted
	}
	if err != nil {
		return fmt.Errorf("delete records of topic %s: %w", o.Topic, err)
	}
	list := make([]trimmedPartition, 0, len(chosen))
	var failures []error
	for _, partition := range chosen {
		p := trimmedPartition{Topic: o.Topic, Partition: partition}
		switch response, ok := responses.Lookup(o.Topic, partition); {
		case !ok:
			p.Error = errMissingResult.Error()
		case errors.Is(response.Err, kerr.OffsetOutOfRange):
			p.Error = fmt.Sprintf("offset %d is past the log end", o.Before)
		case response.Err != nil:
			p.Error = response.Err.Error()
		default:
			p.Begin = &response.LowWatermark
		}
		if p.Error != "" {
			failures = append(failures, fmt.Errorf("%s/%d was not trimmed: %s", o.Topic, partition, p.Error))
		}
		list = append(list, p)
	}
	return errors.Join(printTrimmed(env, list, o.JSON), errors.Join(failures...))
}

func (o *TrimTopicOptions) question() string {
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
		if _, err := fmt.Fprintf(env.Out, "%s/%d begins at offset %d\n", p.Topic, p.Partition, *p.Begin); err != nil {
			return err
		}
	}
	return nil
}
