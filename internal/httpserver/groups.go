package httpserver

import (
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
)

// What is told of consumer groups, by the node that coordinates them.
var (
	groups         = gauge("oncemq_groups", "Consumer groups that this node coordinates, by Kafka's name of their state.", "state")
	groupLoads     = counter("oncemq_group_loads_total", "How often the groups of a partition of __consumer_offsets were read from the log.")
	groupSkipped   = counter("oncemq_group_records_skipped_total", "Records of __consumer_offsets that were damaged or of an unknown kind, and skipped.")
	groupsUnlisted = gauge("oncemq_group_offsets_unlisted", "Committed offsets that are too many to have figures of their own, or whose group has a name that is no text.")
	groupOffset    = gauge("kafka_consumergroup_current_offset", "Offset that a group has committed; told by its coordinator.", "consumergroup", "topic", "partition")
	groupLag       = gauge("kafka_consumergroup_lag", "Records that a group has before it; told by its coordinator, when that has a replica in sync.", "consumergroup", "topic", "partition")
	groupMembers   = gauge("kafka_consumergroup_members", "Members of a group; told by its coordinator.", "consumergroup")
)

// surveyMax bounds how long one look at all groups takes: one that takes longer leaves some out.
const groupScanTimeout = time.Second

// AddGroups adds the figures of consumer groups.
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

// end is the high watermark of a partition, by the replica here. One that is not in sync would make a lag look small.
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
