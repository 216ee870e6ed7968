package mirrorcmd

import (
	"fmt"
	"unicode/utf8"

	"github.com/oncemq/oncemq/internal/base/scrape"
)

// topicSeriesMax limits the topics that get their own series, in name order.
const topicSeriesMax = 1000

var topicLagMetric = scrape.Gauges("oncemq_mirror_topic_lag_offsets",
	fmt.Sprintf("The part of oncemq_mirror_lag_offsets in one topic, for the first %d topics by name.", topicSeriesMax), "topic")

// collector reads a copier's state at scrape time. There is no oncemq_build_info, by which the alerts
// and the dashboard recognize a broker.
func collector(summarize func() summary) scrape.Func {
	return func(to scrape.Sink) {
		s := summarize()
		var checkpoint float64
		if s.Checkpoint != nil {
			checkpoint = float64(s.Checkpoint.UnixMilli()) / 1000
		}

		to.Gauge("oncemq_mirror_checkpoint_timestamp_seconds", checkpoint,
			"Time of this copier's last complete checkpoint, or 0 before its first. The mirrors have every record that the source had acknowledged by then.")
		to.Gauge("oncemq_mirror_fault", scrape.OneIf(s.Fault != ""),
			"1 while a fault holds back the checkpoint, else 0. The copier's log names it.")
		to.Gauge("oncemq_mirror_lag_offsets", float64(s.Lag),
			"Offsets by which all mirrors are behind the source's high watermarks. It does not grow while the source is unreachable.")
		to.Gauge("oncemq_mirror_partitions", float64(s.Partitions),
			"Partitions of the copier's mirrors.")
		to.Gauge("oncemq_mirror_stopped_partitions", float64(s.Stopped),
			"Partitions that need an operator, for example because the source has diverged or has a corrupt batch.")
		to.Gauge("oncemq_mirror_acl_differences", float64(s.ACLDifferences),
			"With --acls, the ACLs and quotas that only the destination has or that are not copied. The copier's log names them.")
		to.Gauge("oncemq_mirror_differences", float64(len(s.Differences)),
			"Keys, offsets, settings, rights or topics that an application would miss on the mirrors. `oncemq mirror status` names them.")
		to.Counter("oncemq_mirror_copied_records_total", float64(s.Records),
			"Records that this copier has stored.")
		to.Counter("oncemq_mirror_copied_bytes_total", float64(s.Bytes),
			"Bytes of the batches that this copier has stored.")

		for _, t := range s.topicLags[:min(len(s.topicLags), topicSeriesMax)] {
			// A name that is not UTF-8 can come only from a broken source, and has no mirror.
			if utf8.ValidString(t.topic) {
				to.Put(topicLagMetric, float64(t.lag), t.topic)
			}
		}
	}
}
