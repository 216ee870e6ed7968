package httpserver

import (
	"math"

	"github.com/oncemq/oncemq/internal/base/scrape"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// The forecast for the node's disk.
var (
	diskTopicBytes  = scrape.Gauges("oncemq_disk_topic_bytes", "Size of a topic's replicas on this node, for the five largest and the five fastest growing topics.", "topic")
	diskTopicGrowth = scrape.Gauges("oncemq_disk_topic_daily_growth_bytes", "Growth of such a topic's replicas on this node per day, at the rate of the last day.", "topic")
)

func putDiskUsage(s scrape.Sink, usage adminapi.DiskUsage) {
	remaining := math.Inf(1)
	if usage.FullInMillis != nil {
		remaining = float64(*usage.FullInMillis / 1000)
	}
	s.Gauge("oncemq_disk_full_in_seconds", remaining, "Time until new batches are rejected for lack of space, at the growth of the last day. +Inf in the node's first minute, and while the disk is not filling.")

	for _, t := range usage.Topics {
		s.Put(diskTopicBytes, float64(t.Bytes), t.Topic)
		s.Put(diskTopicGrowth, float64(t.BytesPerDay), t.Topic)
	}
}
