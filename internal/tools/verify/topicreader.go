package verify

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// TopicReader reads a topic with the records of CopyRecord, once nobody writes to it. It needs only
// the right to read the topic.
type TopicReader struct {
	cluster
	topic string
}

// NewTopicReader returns a reader that retries each request for up to timeout. The client needs
// adminclient.Options, and the caller closes it.
func NewTopicReader(client *kgo.Client, topic string, timeout time.Duration) *TopicReader {
	return &TopicReader{cluster{client, timeout}, topic}
}

// Content returns the topic's records and conflicts. A leader's high watermark can be stale, so
// it reads at least up to the acknowledged offsets.
func (t *TopicReader) Content(ctx context.Context, acknowledged []history.Copy) (content history.TopicContent, err error) {
	var ends []batch.Offset
	err = retry(ctx, t.timeout, func(ctx context.Context) error {
		resp, err := t.metadata(ctx, t.topic)
		if err != nil {
			return err
		}
		ends = make([]batch.Offset, len(resp.Topics[0].Partitions))
		for _, a := range acknowledged {
			if int(a.Partition) >= len(ends) {
				return fmt.Errorf("the metadata lacks partition %d", a.Partition)
			}
			ends[a.Partition] = max(ends[a.Partition], a.Offset+1)
		}
		return nil
	})
	if err != nil {
		return content, fmt.Errorf("read topic %s: %w", t.topic, err)
	}
	limit := readFactor*len(acknowledged) + readSlack
	for partition, end := range ends {
		target := Target{Topic: t.topic, Partition: int32(partition)}
		log, err := t.log(ctx, target, end, limit)
		if err != nil {
			return content, fmt.Errorf("read %v: %w", target, err)
		}
		content.Logs = append(content.Logs, log)
	}
	if content.Conflicts, err = t.conflicts(ctx, limit); err != nil {
		return content, fmt.Errorf("read the conflicts of topic %s: %w", t.topic, err)
	}
	return content, nil
}

// log reads a partition up to end or its high watermark, whichever is higher.
func (t *TopicReader) log(ctx context.Context, target Target, end batch.Offset, recordsMax int) (history.Read, error) {
	l := logReader{sparse: true}
	err := retry(ctx, t.timeout, func(ctx context.Context) error {
		switch err := t.fetch(ctx, target, &l); {
		case err != nil:
			return err
		case len(l.skipped) > 0:
			return finalError{fmt.Errorf("offset %d is unreadable", l.skipped[0].start)}
		case len(l.records) > recordsMax:
			return finalError{errTooManyRecords}
		case l.next < max(end, l.highWatermark):
			return fmt.Errorf("offset %d: %w", l.next, errNothingNew)
		}
		return nil
	})
	return history.Read{End: l.next, Records: l.records}, err
}

// conflicts returns the topic's conflicts, and gives up after about conflictsMax.
func (t *TopicReader) conflicts(ctx context.Context, conflictsMax int) (conflicts []history.Value, err error) {
	admin := adminclient.New(t.client, adminclient.Timeouts{})
	a := adminapi.ConflictsArguments{Topic: t.topic, Limit: adminapi.ConflictsMax, MaxBytes: adminapi.ConflictPageBytesMax}
	for len(conflicts) <= conflictsMax {
		page, err := admin.Conflicts(ctx, a)
		if err != nil {
			return nil, err
		}
		for _, c := range page.Conflicts {
			if v, err := history.ParsePayload(c.Value); err == nil { // a corrupt one counts as missing
				conflicts = append(conflicts, v)
			}
		}
		a.From = page.Next
		if !page.More {
			return conflicts, nil
		}
	}
	return nil, errTooManyRecords
}

// Totals returns the replicated counters of a partition.
func (t *TopicReader) Totals(ctx context.Context, partition int32) (totals wire.KeyTotals, err error) {
	target := Target{Topic: t.topic, Partition: partition}
	err = retry(ctx, t.timeout, func(ctx context.Context) error {
		_, node, err := t.leader(ctx, target)
		if err != nil {
			return err
		}
		req := rawclient.ListOffsetsRequest(0, rawclient.Topic{Name: t.topic}, partition, adminclient.LogEnd)
		wire.RequestKeyStats(req)
		resp, err := req.RequestWith(ctx, t.client.Broker(int(node)))
		switch {
		case err != nil:
			return err
		case len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1:
			return errNoResult
		}
		p := &resp.Topics[0].Partitions[0]
		if stats := wire.KeyStatsOf(p); stats != nil && stats.Totals != nil {
			totals = *stats.Totals
			return nil
		}
		return cmp.Or(codeError(p.ErrorCode, nil), errNoResult) // a read-only replica has no counters
	})
	if err != nil {
		return totals, fmt.Errorf("get the counters of %v: %w", target, err)
	}
	return totals, nil
}
