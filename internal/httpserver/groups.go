package httpserver

import (
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
)

// Consumer group metrics, reported by each group's coordinator.
var (
	groups         = gauge("oncemq_groups", "Consumer groups that this node coordinates, by Kafka group state.", "state")
	groupLoads     = counter("oncemq_group_loads_total", "Times that a __consumer_offsets partition was loaded from its log.")
	groupSkipped   = counter("oncemq_group_records_skipped_total", "Records in __consumer_offsets that were skipped as corrupt or of an unknown type.")
	groupsUnlisted = gauge("oncemq_group_offsets_unlisted", "Committed offsets without their own series, because of the series limit or a group name that is not valid text.")
	groupOffset    = gauge("kafka_consumergroup_current_offset", "Committed offset of a consumer group. Reported by the coordinator.", "consumergroup", "topic", "partition")
	groupLag       = gauge("kafka_consumergroup_lag", "Lag of a consumer group in records. Reported by the coordinator if it has an in-sync replica.", "consumergroup", "topic", "partition")
	groupMembers   = gauge("kafka_consumergroup_members", "Members of a consumer group. Reported by the coordinator.", "consumergroup")
)

// groupScanTimeout limits one scan of all consumer groups. Groups not reached by then are omitted.
const groupScanTimeout = time.Second

// AddGroups registers the consumer group metrics.
func (m *Metrics) AddGroups(c *coordinator.Coordinator, n *node.Node) { m.Add(groupCollector{c, n}) }

type groupCollector struct {
	groups *coordinator.Coordinator
	node   *node.Node
}

// Describe implements prometheus.Collector.
func (c groupCollector) Describe(to chan<- *prometheus.Desc) {
	for _, f := range []metric{groups, groupLoads, groupSkipped, groupsUnlisted, groupOffset, groupLag, groupMembers} {
		to <- f.desc
	}
}

// Collect implements prometheus.Collector.
func (c groupCollector) Collect(to chan<- prometheus.Metric) {
	over := make(chan struct{})
	defer time.AfterFunc(groupScanTimeout, func() { close(over) }).Stop()
	s, v := sink(to), c.groups.Stats(coordinator.Caller{Stopping: over}, listedMax)
	for state, n := range v.Groups {
		s.put(groups, n, state)
	}
	s.put(groupLoads, v.Loads)
	s.put(groupSkipped, v.Skipped)
	s.put(groupsUnlisted, v.Unlisted)
	for _, o := range v.Committed {
		s.put(groupOffset, o.Offset, o.Group, o.Topic, strconv.Itoa(int(o.Index)))
		if end, known := c.highWatermark(o.Topic, o.Index); known && o.Offset >= 0 {
			s.put(groupLag, max(end-o.Offset, 0), o.Group, o.Topic, strconv.Itoa(int(o.Index)))
		}
	}
	for _, g := range v.Listed {
		s.put(groupMembers, int64(g.Members), g.Group)
	}
}

// highWatermark returns a partition's high watermark from the local replica. known is false unless
// that replica is in sync, because a lagging replica would understate consumer lag.
func (c groupCollector) highWatermark(name string, index int32) (offset int64, known bool) {
	topic, ok := c.node.Topics().ByName(name)
	if !ok || index < 0 || int(index) >= len(topic.Partitions) {
		return 0, false
	}
	p, here := c.node.Partition(topic.ID, index)
	if led := c.node.Leadership(topic, index); !here || !led.Ready || !slices.Contains(led.InSync, c.node.NodeID()) {
		return 0, false
	}
	status := p.Status()
	return int64(status.HighWatermark), status.Offline == nil
}
