package request

import (
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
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

// The alert OnceMQBatchesPostponed depends on the verdict.
func TestErrorsOfTopicScopeHaveLabels(t *testing.T) {
	for err, want := range map[error]batchLabels{
		keydedup.ErrKeysUnchecked:       {"postponed", "keys_unavailable"},
		keydedup.ErrConflictsUnwritten:  {"postponed", "dead_letters"},
		partition.ErrOriginalUnreadable: {"uncertain", "original_unreadable"},
		keydedup.ErrProbeLimit:          {"postponed", "probe_limit"},
		keyrules.ErrKeyTooLong:          {"refused", "invalid_record"},
	} {
		m := NewMetrics(nil)
		m.CountBatch(&batch.Header{}, &partition.Ack{Err: fmt.Errorf("%w: details", err)})
		if got := valueOf(m.batches.WithLabelValues(want.verdict, want.cause)); got != 1 {
			t.Errorf("%v: %d batches have the labels %v, want 1", err, got, want)
		}
	}
}

func TestReusedSequencesAreCountedByOutcome(t *testing.T) {
	m := NewMetrics(nil)
	retry := dedupe.Decision{Outcome: dedupe.Duplicate, Reason: dedupe.InWindow}
	for ack, batches := range map[*partition.Ack]int{
		{Decision: retry, Reuse: partition.ReuseAcknowledged}:         1,
		{Err: fmt.Errorf("%w: details", partition.ErrSequenceReused)}: 2,
		{Reuse: partition.ReuseDecidedByKeys, Duplicates: 1}:          3,
		{Decision: retry, Reuse: partition.ReuseUnknown}:              4,
		{Decision: retry, Reuse: partition.RetryChanged}:              7,
		{Decision: retry}:            5,
		{Err: partition.ErrDiskFull}: 6,
	} {
		for range batches {
			m.CountBatch(&batch.Header{Count: 2}, ack)
		}
	}

	count := func(outcome string) int64 { return valueOf(m.reused.WithLabelValues(outcome)) }
	got := fmt.Sprint(count("acknowledged"), count("rejected"), count("keys"), valueOf(m.unverified), valueOf(m.changed))
	if want := "1 2 3 4 7"; got != want {
		t.Errorf("acknowledged, rejected, keys, unverified and changed = %s, want %s", got, want)
	}
}

func TestCountersHaveDuplicatesByCauseAndLatency(t *testing.T) {
	m := NewMetrics([]wire.Key{wire.KeyProduce})
	stored := dedupe.Decision{Outcome: dedupe.Append, Reason: dedupe.NextInSequence}
	for _, ack := range []partition.Ack{
		{Decision: stored}, {Decision: stored, Duplicates: 3}, {Decision: stored, Duplicates: 10},
		{Decision: dedupe.Decision{Outcome: dedupe.Duplicate, Reason: dedupe.InWindow}},
		{Decision: dedupe.Decision{Outcome: dedupe.Duplicate, Reason: dedupe.InWindow}},
		{Decision: dedupe.Decision{Outcome: dedupe.Duplicate, Reason: dedupe.BeforeLeaderChange}},
	} {
		m.CountBatch(&batch.Header{Count: 10, Size: 100}, &ack)
	}
	m.ObserveRequest(wire.KeyProduce, 200*time.Microsecond)
	m.ObserveRequest(wire.KeyProduce, time.Minute)
	c := m.Counters()
	got := fmt.Sprint(c.StoredRecords, c.StoredBytes, c.Duplicates, c.ProduceLatency.Count, c.ProduceLatency.Buckets[:3])
	if want := "17 170 [{in_window 2 20} {before_leader_change 1 10} {known_keys 1 13}] 2 [{0.1 0} {0.25 1} {0.5 1}]"; got != want {
		t.Errorf("counters = %s, want %s", got, want)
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
