package adminclient

import (
	"context"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// KeyCoverage says which records of each partition have their idempotency keys, and counts the keys
// from the partition's offset in from on. With learn, which only a mirror's copier may set, the
// partitions also start to learn those keys. The leaders must be OnceMQ.
func (l *Leaders) KeyCoverage(ctx context.Context, from map[TopicPartition]batch.Offset, learn bool) Results[TopicPartition, *wire.KeyCoverage] {
	type results = Results[TopicPartition, *wire.KeyCoverage]

	pages := l.c.partitionPages()
	pages.Bytes = ShortPageBytes
	return AskLeaders(ctx, l, pages, slices.Collect(maps.Keys(from)), func(ctx context.Context, leader *kgo.Broker, page []TopicPartition) (results, error) {
		req := kmsg.NewPtrDescribeProducersRequest()
		wire.RequestProducerRange(req, wire.ProducerRange{}) // no producers
		for _, t := range ByTopic(page) {
			keys := wire.KeyCoverageRequest{Learn: learn}
			for _, index := range t.Partitions {
				keys.From = append(keys.From, from[TopicPartition{t.Topic, index}])
			}

			topic := kmsg.DescribeProducersRequestTopic{Topic: t.Topic, Partitions: t.Partitions}
			wire.RequestKeyCoverage(&topic, keys)
			req.Topics = append(req.Topics, topic)
		}

		resp, err := req.RequestWith(ctx, leader)
		if err != nil {
			return nil, err
		}
		got := make(results, len(page))
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				r := Result[*wire.KeyCoverage]{wire.KeyCoverageOf(&p), kerr.ErrorForCode(p.ErrorCode)}
				if r.Err == nil && r.Value == nil {
					r.Err = ErrOldRelease
				}
				got[TopicPartition{t.Topic, p.Partition}] = r
			}
		}
		return got, nil
	})
}

// KeysAtEnd is a partition's high watermark, and its idempotency keys at about that time.
type KeysAtEnd struct {
	End batch.Offset
	// Keys is nil if the topic has none, or the leader is Kafka.
	Keys *wire.KeyStats
}

// KeysAtEnds returns the KeysAtEnd of each partition. Kafka knows this request too.
func (l *Leaders) KeysAtEnds(ctx context.Context, partitions []TopicPartition) Results[TopicPartition, KeysAtEnd] {
	return listOffsets(ctx, l, partitions, LogEnd, wire.RequestKeyStats, func(p *kmsg.ListOffsetsResponseTopicPartition) KeysAtEnd {
		return KeysAtEnd{End: batch.Offset(p.Offset), Keys: wire.KeyStatsOf(p)}
	})
}
