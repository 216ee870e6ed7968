package collect

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/checklist"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/recordclient"
)

// This file finds producers without idempotence. Brokers count their batches only per node and since
// the start, which names no topic and never falls. But each stored batch has its producer's ID, so the
// newest ones tell who writes to a topic now.

const (
	// sampledPartitions is the number of a topic's partitions whose newest batch is read.
	sampledPartitions = 4
	// These limit a fetch, except for its first batch.
	fetchPartitions, partitionBytes = 64, 64 << 10
)

// headers has the header of a batch of each partition, or nil if the partition has none.
type headers = adminclient.Results[adminclient.TopicPartition, *batch.Header]

// readBatches reads the newest batches of the topics that need idempotent producers.
func (c *collector) readBatches(ctx context.Context, leaders *adminclient.Leaders, ends logEnds) {
	// The batches that a copier has written have no producer ID, whoever sent them to the source.
	promotions, err := c.client.KnownPromotions(ctx)
	err = cmp.Or(c.MirrorsErr, err)

	topics := make(map[string]*checklist.Topic)
	var sample []adminclient.TopicPartition
	for i := range c.Topics {
		switch t := &c.Topics[i]; {
		case !t.NeedsIdempotence():
		case err != nil:
			t.BatchesErr = err
		default:
			topics[t.Name] = t
			sample = append(sample, choosePartitions(t, ends)...)
		}
	}

	pages := adminclient.Paging{Items: fetchPartitions, Bytes: adminclient.LongPageBytes, Timeout: c.client.Timeouts.Request}
	newest := adminclient.AskLeaders(ctx, leaders, pages, sample, func(ctx context.Context, leader *kgo.Broker, page []adminclient.TopicPartition) (headers, error) {
		return fetchNewest(ctx, leader, leaders.Topics, page, ends)
	})

	now := c.now()
	for _, p := range sample {
		t := topics[p.Topic]
		t.BatchesErr = cmp.Or(t.BatchesErr, explain(newest[p].Err, "READ on the topic"))
		h := newest[p].Value
		if h == nil {
			continue
		}

		written := time.UnixMilli(h.MaxTimestamp)
		if promotion := promotions[p.Topic]; promotion == nil || written.After(promotion.Time) {
			t.Batches = append(t.Batches, checklist.Batch{
				Partition:  p.Partition,
				Offset:     int64(h.BaseOffset),
				Age:        now.Sub(written),
				Idempotent: h.ProducerID >= 0,
			})
		}
	}
}

// choosePartitions returns the partitions of a topic that have had the most records. It sets
// BatchesErr if the end of one is unknown.
func choosePartitions(t *checklist.Topic, ends logEnds) (written []adminclient.TopicPartition) {
	for _, p := range adminclient.AllPartitions(t.Name, t.Partitions) {
		if end := ends[p]; end.Err != nil {
			t.BatchesErr = explain(end.Err, "DESCRIBE on the topic")
		} else if end.Value.End > 0 {
			written = append(written, p)
		}
	}

	slices.SortStableFunc(written, func(a, b adminclient.TopicPartition) int { return cmp.Compare(ends[b].Value.End, ends[a].Value.End) })
	return written[:min(len(written), sampledPartitions)]
}

// fetchNewest returns the batch before the end of each partition. A response leaves out the batches
// that do not fit, but never its first one, so each fetch settles at least one partition.
func fetchNewest(ctx context.Context, leader *kgo.Broker, topics kadm.TopicDetails, pending []adminclient.TopicPartition, ends logEnds) (headers, error) {
	got := make(headers, len(pending))
	for len(pending) > 0 {
		fetch := recordclient.Fetch{BytesMax: recordclient.FetchBytes}
		for _, at := range pending {
			last := ends[at].Value.End - 1
			fetch.Reads = append(fetch.Reads, recordclient.Read{At: at, TopicID: topics[at.Topic].ID, Offset: last, BytesMax: partitionBytes})
		}
		if err := fetch.Send(ctx, leader); err != nil {
			return got, err
		}

		pending = nil
		for _, r := range fetch.Reads {
			if errors.Is(r.Err, kerr.OffsetOutOfRange) {
				got[r.At] = adminclient.Result[*batch.Header]{} // all records are deleted
			} else if r.Err != nil {
				got[r.At] = adminclient.Result[*batch.Header]{Err: r.Err}
			} else if h, ok := batch.ParseHeader(r.Response.RecordBatches); ok {
				got[r.At] = adminclient.Result[*batch.Header]{Value: &h}
			} else {
				pending = append(pending, r.At)
			}
		}
		if len(pending) == len(fetch.Reads) {
			// A new leader's high watermark can be behind for a moment.
			return got, kerr.OffsetNotAvailable
		}
	}
	return got, nil
}
