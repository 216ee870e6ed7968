package request

import (
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
)

// Counters returns the server's share of a node's counters: all but the times and the repairs.
func (m *Metrics) Counters() adminapi.Counters {
	c := adminapi.Counters{
		StoredRecords: valueOf(m.storedRecords), StoredBytes: valueOf(m.storedBytes),
		FetchedRecords: valueOf(m.fetchedRecords), FetchedBytes: valueOf(m.fetchedBytes),
	}
	add := func(l batchLabels, records int64) {
		batches := valueOf(m.batches.WithLabelValues(l.verdict, l.cause))
		c.Duplicates = append(c.Duplicates, adminapi.Duplicates{Cause: l.cause, Batches: batches, Records: records})
	}
	for _, reason := range []dedupe.Reason{dedupe.InWindow, dedupe.BeforeLeaderChange} {
		add(reasonLabels[reason], m.retriedRecords[reason].Load())
	}
	add(knownKeys, m.knownKeyRecords.Load())

	latency := read(m.durations.WithLabelValues(wire.KeyProduce.String()).(prometheus.Metric)).GetHistogram()
	c.ProduceLatency.Count = int64(latency.GetSampleCount())
	for _, b := range latency.GetBucket() {
		c.ProduceLatency.Buckets = append(c.ProduceLatency.Buckets, adminapi.Bucket{Millis: b.GetUpperBound() * 1000, Count: int64(b.GetCumulativeCount())})
	}
	return c
}

func valueOf(c prometheus.Counter) int64 { return int64(read(c).GetCounter().GetValue()) }

func read(m prometheus.Metric) *dto.Metric {
	var value dto.Metric
	_ = m.Write(&value) // counters and histograms never fail
	return &value
}
