package mirrorcmd

import (
	"fmt"

	"github.com/prometheus/client_golang/prometheus"
)

// topicSeriesMax limits the topics that get their own series, in name order.
const topicSeriesMax = 1000

// totals are the metrics without labels. There is no oncemq_build_info, by which the alerts and the
// dashboard recognize a broker.
var totals = []struct {
	name  string
	kind  prometheus.ValueType
	help  string
	value func(summary) float64
}{
	{"oncemq_mirror_checkpoint_timestamp_seconds", prometheus.GaugeValue,
		"Time of this copier's last complete checkpoint, or 0 before its first. The mirrors have every record that the source had acknowledged by then.",
		func(s summary) float64 {
			if s.Checkpoint == nil {
				return 0
			}
			return float64(s.Checkpoint.UnixMilli()) / 1000
		}},
	{"oncemq_mirror_fault", prometheus.GaugeValue,
		"1 while a fault holds back the checkpoint, else 0. The copier's log names it.",
		func(s summary) float64 {
			if s.Fault == "" {
				return 0
			}
			return 1
		}},
	{"oncemq_mirror_lag_offsets", prometheus.GaugeValue,
		"Offsets by which all mirrors are behind the source's high watermarks. It does not grow while the source is unreachable.",
		func(s summary) float64 { return float64(s.Lag) }},
	{"oncemq_mirror_partitions", prometheus.GaugeValue,
		"Partitions of the copier's mirrors.",
		func(s summary) float64 { return float64(s.Partitions) }},
	{"oncemq_mirror_stopped_partitions", prometheus.GaugeValue,
		"Partitions that need an operator, for example because the source has diverged or has a corrupt batch.",
		func(s summary) float64 { return float64(s.Stopped) }},
	{"oncemq_mirror_acl_differences", prometheus.GaugeValue,
		"With --acls, the ACLs and quotas that only the destination has or that are not copied. The copier's log names them.",
		func(s summary) float64 { return float64(s.ACLDifferences) }},
	{"oncemq_mirror_differences", prometheus.GaugeValue,
		"Keys, offsets, settings, rights or topics that an application would miss on the mirrors. `oncemq mirror status` names them.",
		func(s summary) float64 { return float64(len(s.Differences)) }},
	{"oncemq_mirror_copied_records_total", prometheus.CounterValue,
		"Records that this copier has stored.",
		func(s summary) float64 { return float64(s.Records) }},
	{"oncemq_mirror_copied_bytes_total", prometheus.CounterValue,
		"Bytes of the batches that this copier has stored.",
		func(s summary) float64 { return float64(s.Bytes) }},
}

var topicLagMetric = prometheus.NewDesc("oncemq_mirror_topic_lag_offsets",
	fmt.Sprintf("The part of oncemq_mirror_lag_offsets in one topic, for the first %d topics by name.", topicSeriesMax), []string{"topic"}, nil)

// collector reads a copier's state at scrape time.
func collector(summarize func() summary) prometheus.CollectorFunc {
	return func(to chan<- prometheus.Metric) {
		s := summarize()
		for _, m := range totals {
			to <- prometheus.MustNewConstMetric(prometheus.NewDesc(m.name, m.help, nil, nil), m.kind, m.value(s))
		}
		for _, t := range s.topicLags[:min(len(s.topicLags), topicSeriesMax)] {
			// A name that is not UTF-8 can come only from a broken source, and has no mirror.
			if metric, err := prometheus.NewConstMetric(topicLagMetric, prometheus.GaugeValue, float64(t.lag), t.topic); err == nil {
				to <- metric
			}
		}
	}
}
