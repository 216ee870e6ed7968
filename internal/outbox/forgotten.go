package outbox

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/recordclient"
)

// sampleRecordsMax limits the records of each partition whose keys are looked up. A partition forgets
// the keys of a range of offsets, most often of all or of the oldest.
const sampleRecordsMax = 16

// ForgottenKey implements Cluster.
func (b Brokers) ForgottenKey(ctx context.Context, topic Topic, since time.Time) (string, error) {
	queries, err := b.sampleKeys(ctx, topic, since)
	if err != nil {
		return "", fmt.Errorf("read some records of the topic: %w", adminclient.Simplify(err))
	}

	// A large topic has more queries than fit into one timeout.
	for page := range slices.Chunk(queries, sampleRowsMax) {
		offsets, err := b.FindKeys(ctx, topic.Name, page)
		if err != nil {
			return "", err
		}
		if i := slices.Index(offsets, -1); i >= 0 {
			return page[i].Key, nil
		}
	}
	return "", nil
}

// sampleKeys returns the idempotency keys of records that are spread evenly over each partition, from
// the first one since a time to the last.
func (b Brokers) sampleKeys(ctx context.Context, topic Topic, since time.Time) (queries []adminclient.KeyQuery, _ error) {
	found, err := recordclient.LookUp(ctx, b.Admin.Kafka, topic.Name, true)
	if err != nil {
		return nil, err
	}
	log := &recordclient.Log{Topic: found, Client: b.Admin, Now: b.Now}
	leaders := b.Admin.Leaders(b.Now, found.Detail())

	for number, partition := range topic.Partitions {
		at := adminclient.TopicPartition{Topic: topic.Name, Partition: int32(number)}
		first := leaders.Offsets(ctx, []adminclient.TopicPartition{at}, max(since.UnixMilli(), 0))[at]
		if first.Err != nil {
			return nil, first.Err
		}

		count := min(partition.End-first.Value, sampleRecordsMax)
		for i := int64(0); first.Value >= 0 && i < count; i++ {
			span := recordclient.Span{Partition: at.Partition, Until: partition.End}
			span.Next = first.Value + i*(partition.End-1-first.Value)/max(count-1, 1)

			err := log.Read(ctx, &span, func(r *record.Record) bool {
				if key := keyOf(r, topic.Header); key != "" {
					queries = append(queries, adminclient.KeyQuery{Key: key, Partition: at.Partition})
				}
				return false
			})
			if err != nil && span.Unreadable == nil {
				return nil, err
			}
		}
	}
	return queries, nil
}

// keyOf returns the idempotency key of a record that a relay may have stored, or else nothing. A relay
// adds that header last.
func keyOf(r *record.Record, header string) (key string) {
	for name, value := range r.Headers() {
		key = ""
		if string(name) == header && len(value) <= wire.TopicKeyBytesMax && strings.TrimSpace(string(value)) != "" {
			key = string(value)
		}
	}
	return key
}
