package verify

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
)

// TopicReader reads a topic with the records of CopyRecord, once nobody writes to it. It needs only
// the right to read the topic.
type TopicReader struct {
	client *workload.Client
	topic  rawclient.Topic // its ID is set by Content
}

// NewTopicReader returns a reader that retries each request for up to timeout. The client needs
// adminclient.Options, and the caller closes it.
func NewTopicReader(client *kgo.Client, topic string, timeout time.Duration) *TopicReader {
	return &TopicReader{&workload.Client{Conns: client, Timeout: timeout}, rawclient.Topic{Name: topic}}
}

// Content returns the topic's records and conflicts. A leader's high watermark can be stale, so
// it reads at least up to the acknowledged offsets.
func (t *TopicReader) Content(ctx context.Context, acknowledged []history.Copy) (content history.TopicContent, err error) {
	var ends []batch.Offset
	err = workload.Retry(ctx, t.client.Timeout, func(ctx context.Context) error {
		topic, _, err := t.client.Leaders(ctx, t.topic.Name)
		if err != nil {
			return err
		}
		t.topic.ID = topic.TopicID
		ends = make([]batch.Offset, len(topic.Partitions))
		for _, a := range acknowledged {
			if int(a.Partition) >= len(ends) {
				return fmt.Errorf("the metadata lacks partition %d", a.Partition)
			}
			ends[a.Partition] = max(ends[a.Partition], a.Offset+1)
		}
		return nil
	})
	if err != nil {
		return content, fmt.Errorf("read topic %s: %w", t.topic.Name, err)
	}
	limit := int(workload.ReadLimit(int64(len(acknowledged))))
	for partition, end := range ends {
		log, err := t.log(ctx, int32(partition), end, limit)
		if err != nil {
			return content, fmt.Errorf("read %s/%d: %w", t.topic.Name, partition, err)
		}
		content.Logs = append(content.Logs, log)
	}
	if content.Conflicts, err = t.conflicts(ctx, limit); err != nil {
		return content, fmt.Errorf("read the conflicts of topic %s: %w", t.topic.Name, err)
	}
	return content, nil
}

// log reads a partition up to end or its high watermark, whichever is higher.
func (t *TopicReader) log(ctx context.Context, partition int32, end batch.Offset, recordsMax int) (history.Read, error) {
	l := logReader{sparse: true}
	err := workload.Retry(ctx, t.client.Timeout, func(ctx context.Context) error {
		switch err := l.fetch(ctx, t.client, t.topic, partition); {
		case err != nil:
			return err
		case len(l.skipped) > 0:
			return workload.Fatal(fmt.Errorf("offset %d is unreadable", l.skipped[0].start))
		case len(l.records) > recordsMax:
			return workload.Fatal(workload.ErrTooManyRecords)
		case l.next < max(end, l.highWatermark):
			return fmt.Errorf("offset %d: %w", l.next, errNothingNew)
		}
		return nil
	})
	return history.Read{End: l.next, Records: l.records}, err
}

// conflicts returns the topic's conflicts, and gives up after about conflictsMax.
func (t *TopicReader) conflicts(ctx context.Context, conflictsMax int) (conflicts []history.Value, err error) {
	admin := adminclient.New(t.client.Conns, adminclient.Timeouts{})
	a := adminapi.ConflictsArguments{Topic: t.topic.Name, Limit: adminapi.ConflictsMax, MaxBytes: adminapi.ConflictPageBytesMax}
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
	return nil, workload.ErrTooManyRecords
}

// Totals returns the replicated counters of a partition.
func (t *TopicReader) Totals(ctx context.Context, partition int32) (totals wire.KeyTotals, err error) {
	leader := workload.Leader(t.topic.Name, partition)
	req := rawclient.ListOffsetsRequest(0, t.topic, partition, adminclient.LogEnd)
	wire.RequestKeyStats(req)
	err = workload.Retry(ctx, t.client.Timeout, func(ctx context.Context) error {
		resp, err := workload.Send[*kmsg.ListOffsetsResponse](ctx, t.client, leader, req)
		if err != nil {
			return err
		}

		stats := wire.KeyStatsOf(&resp.Topics[0].Partitions[0])
		if stats == nil || stats.Totals == nil { // a read-only replica has no counters
			t.client.Forget(leader)
			return workload.ErrNoResult
		}
		totals = *stats.Totals
		return nil
	})
	if err != nil {
		return totals, fmt.Errorf("get the counters of %s/%d: %w", t.topic.Name, partition, err)
	}
	return totals, nil
}
