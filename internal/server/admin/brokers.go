package admin

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/request"
)

// absentAfter is how long a broker is away before clients are no longer told of it: Kafka's broker.session.timeout.ms. While nodes
// start or elect, a client may know a newer leader than this node does, and sarama gives records up when that one is not listed.
const unlistAfter = 9 * time.Second

// countAbsences is called once a tick.
func (h *Handler) CountDownBrokers() {
	before, now := *h.downTicks.Load(), make(map[int32]int64)
	for _, b := range h.Node.Brokers() {
		if !h.Node.Up(b.ID) {
			now[b.ID] = before[b.ID] + 1
		}
	}
	h.downTicks.Store(&now)
}

// listed are the brokers that a client is told of. As in Kafka those are left out that stay away: tools ask each one, for its groups
// or its disk, and would wait for it. But not one that the answer names as a leader; and none when this node misses the majority,
// for it may be the one that is cut off, and its clients must not forget the others.
func (h *Handler) listedBrokers(brokers []metadata.Broker, topics []kmsg.MetadataResponseTopic) []metadata.Broker {
	leads := func(node int32) bool {
		return slices.ContainsFunc(topics, func(t kmsg.MetadataResponseTopic) bool {
			return slices.ContainsFunc(t.Partitions, func(p kmsg.MetadataResponseTopicPartition) bool { return p.Leader == node })
		})
	}
	away := func(b metadata.Broker) bool { return !h.Node.Up(b.ID) }
	if up := slices.DeleteFunc(slices.Clone(brokers), away); len(up) <= len(brokers)/2 {
		return brokers
	}
	absences := *h.downTicks.Load()
	return slices.DeleteFunc(slices.Clone(brokers), func(b metadata.Broker) bool {
		return away(b) && absences[b.ID] >= request.Ticks(unlistAfter) && !leads(b.ID)
	})
}
