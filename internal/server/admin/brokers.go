package admin

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/request"
)

// unlistAfter is how long a broker must be down before Metadata omits it, like Kafka's
// broker.session.timeout.ms. The delay matters during startup and elections: a client may know a
// newer leader than this node does, and sarama fails records if that leader is not listed.
const unlistAfter = 9 * time.Second

// CountDownBrokers updates how long each unavailable broker has been down. It must be called once
// per request.Tick.
func (h *Handler) CountDownBrokers() {
	before, now := *h.downTicks.Load(), make(map[int32]int64)
	for _, b := range h.Node.Brokers() {
		if !h.Node.Up(b.ID) {
			now[b.ID] = before[b.ID] + 1
		}
	}
	h.downTicks.Store(&now)
}

// listedBrokers returns the brokers to include in a Metadata response. As in Kafka, brokers that
// stay down are omitted, because tools query every listed broker and would wait for them. A broker
// that the response names as a leader is kept. If this node cannot see a majority, all are kept: it
// may be the partitioned one, and its clients must not forget the others.
func (h *Handler) listedBrokers(brokers []metadata.Broker, topics []kmsg.MetadataResponseTopic) []metadata.Broker {
	leads := func(node int32) bool {
		return slices.ContainsFunc(topics, func(t kmsg.MetadataResponseTopic) bool {
			return slices.ContainsFunc(t.Partitions, func(p kmsg.MetadataResponseTopicPartition) bool { return p.Leader == node })
		})
	}
	down := func(b metadata.Broker) bool { return !h.Node.Up(b.ID) }
	if up := slices.DeleteFunc(slices.Clone(brokers), down); len(up) <= len(brokers)/2 {
		return brokers
	}
	downTicks := *h.downTicks.Load()
	return slices.DeleteFunc(slices.Clone(brokers), func(b metadata.Broker) bool {
		return down(b) && downTicks[b.ID] >= request.Ticks(unlistAfter) && !leads(b.ID)
	})
}
