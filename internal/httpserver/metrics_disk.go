package httpserver

import (
	"math"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// The forecast for the node's disk.
var (
	diskRemaining   = gauge("oncemq_disk_full_in_seconds", "Time until new batches are rejected for lack of space, at the growth of the last day. +Inf in the node's first minute, and while the disk is not filling.")
	diskTopicBytes  = gauge("oncemq_disk_topic_bytes", "Size of a topic's replicas on this node, for the five largest and the five fastest growing topics.", "topic")
	diskTopicGrowth = gauge("oncemq_disk_topic_daily_growth_bytes", "Growth of such a topic's replicas on this node per day, at the rate of the last day.", "topic")
)

func (s sink) putDiskUsage(usage adminapi.DiskUsage) {
	remaining := math.Inf(1)
	if usage.FullInMillis != nil {
		remaining = float64(*usage.FullInMillis / 1000)
	}
	s <- prometheus.MustNewConstMetric(diskRemaining.desc, diskRemaining.kind, remaining)

	for _, t := range usage.Topics {
		s.put(diskTopicBytes, t.Bytes, t.Topic)
		s.put(diskTopicGrowth, t.BytesPerDay, t.Topic)
	}
}
