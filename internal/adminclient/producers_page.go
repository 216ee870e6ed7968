package adminclient

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// ProducerPage returns at most limit of the producers that Producers yields, from the one at offset,
// and the number of all. Only those producers are transferred, unless a leader is too old for
// ranges. A partition that fails is left out and added to missing, but a denial is an error.
func (l *Leaders) ProducerPage(ctx context.Context, partitions []TopicPartition, offset, limit int, missing *Failures) (page []Producer, total int, err error) {
	counts := l.producerRanges(ctx, partitions, &wire.ProducerRange{})
	var onPage []TopicPartition
	skip := 0
	for _, p := range partitions {
		count := counts[p]
		if errors.Is(count.Err, kerr.TopicAuthorizationFailed) {
			return nil, 0, count.Err
		}
		missing.Add(count.Err, "describe producers of %v", p)
		if n := count.Value.count; n > 0 && total+n > offset && total-offset < limit {
			onPage, skip = append(onPage, p), max(skip, offset-total)
		}
		total += count.Value.count
	}
	// A request has one range, and only the page's first partition does not start at 0.
	first := min(len(onPage), 1)
	page = []Producer{}
	for _, part := range [][]TopicPartition{onPage[:first], onPage[first:]} {
		ranges := l.producerRanges(ctx, part, &wire.ProducerRange{Skip: uint32(skip), Limit: uint32(limit)})
		for _, p := range part {
			missing.Add(ranges[p].Err, "describe producers of %v", p)
			page = append(page, ranges[p].Value.list...)
		}
		skip = 0
	}
	return page[:min(limit, len(page))], total, nil
}

// producerRanges returns the same range of each partition's producers.
func (l *Leaders) producerRanges(ctx context.Context, partitions []TopicPartition, r *wire.ProducerRange) Results[TopicPartition, producerList] {
	pages := l.c.partitionPages()
	pages.Bytes = ShortPageBytes
	got := AskLeaders(ctx, l, pages, partitions, describeProducers(l.now, r))
	for _, p := range partitions {
		got[p] = l.retryAlone(ctx, p, got[p], r)
	}
	return got
}
