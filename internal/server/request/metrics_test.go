package request

import (
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// Error codes are found at every nesting level of a response.
func TestCodeFieldsFindNestedErrors(t *testing.T) {
	response := &kmsg.MetadataResponse{Topics: []kmsg.MetadataResponseTopic{
		{ErrorCode: 3}, {Partitions: []kmsg.MetadataResponseTopicPartition{{}, {ErrorCode: 5}, {ErrorCode: 9}}},
	}}
	var found []int16
	codeFieldsOf(reflect.TypeFor[kmsg.MetadataResponse]()).each(reflect.ValueOf(response).Elem(), func(code int16) { found = append(found, code) })
	if !slices.Equal(found, []int16{3, 5, 9}) {
		t.Errorf("codes = %v, want [3 5 9]", found)
	}
}

// Every dedupe reason has its own label values.
func TestEveryReasonHasDistinctLabels(t *testing.T) {
	seen := map[batchLabels]bool{}
	for reason, j := range reasonLabels {
		if j == (batchLabels{}) || seen[j] {
			t.Errorf("%v has empty or duplicate labels %v", dedupe.Reason(reason), j)
		}
		seen[j] = true
	}
}

// BenchmarkMetrics measures the metrics overhead of a single-batch produce request.
func BenchmarkMetrics(b *testing.B) {
	m := NewMetrics([]wire.Key{wire.KeyProduce})
	h, ack := batch.Header{Count: 100, Size: 64 << 10}, partition.Ack{Decision: dedupe.Decision{Outcome: dedupe.Append, Reason: dedupe.NextInSequence}}
	began := time.Now()
	b.ReportAllocs()
	for b.Loop() {
		m.CountBatch(&h, &ack)
		m.CountError(wire.KeyProduce, 0)
		m.ObserveRequest(wire.KeyProduce, time.Since(began))
	}
}
