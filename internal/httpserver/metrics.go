package httpserver

import (
	"net/http"
	"runtime"
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
)

const (
	// scrapesMax bounds the answers to /metrics that are made at the same time: each takes memory for every partition.
	scrapesMax = 2
	// listedMax is how many partitions led here have figures of their own, the topics in the order of their names.
	listedMax = 5000
)

// Metrics are what GET /metrics answers with.
type Metrics struct {
	registry *prometheus.Registry
	syncs    prometheus.Histogram
}

// NewMetrics makes those of the process. version and revision are what it was built from.
func NewMetrics(version, revision string) *Metrics {
	m := &Metrics{
		registry: prometheus.NewRegistry(),
		syncs: prometheus.NewHistogram(prometheus.HistogramOpts{Name: "oncemq_fsync_duration_seconds",
			Help:    "Time that a sync of a file of the data directory took. No batch is acknowledged before one.",
			Buckets: []float64{.0001, .00025, .0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 10}}),
	}
	build := prometheus.NewGauge(prometheus.GaugeOpts{Name: "oncemq_build_info", Help: "1, with what this binary is.",
		ConstLabels: prometheus.Labels{"version": version, "revision": revision, "goversion": runtime.Version()}})
	build.Set(1)
	m.Add(build, m.syncs, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return m
}

// Synced takes note of how long a sync took.
func (m *Metrics) ObserveFsync(took time.Duration) { m.syncs.Observe(took.Seconds()) }

// Add adds figures.
func (m *Metrics) Add(c ...prometheus.Collector) { m.registry.MustRegister(c...) }

// handler answers with all figures in one of Prometheus' formats.
func (m *Metrics) handler() http.Handler {
	return promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{MaxRequestsInFlight: scrapesMax})
}

// figure is a gauge or a counter that is read when it is asked for.
type metric struct {
	desc *prometheus.Desc
	kind prometheus.ValueType
}

func gauge(name, help string, labels ...string) metric {
	return metric{prometheus.NewDesc(name, help, labels, nil), prometheus.GaugeValue}
}

func counter(name, help string, labels ...string) metric {
	return metric{prometheus.NewDesc(name, help, labels, nil), prometheus.CounterValue}
}

// What is told of a node. The names that begin with kafka_ are those of kafka_exporter, whose dashboards many have.
var (
	producers        = gauge("oncemq_producers", "Producers that the partitions on this node remember.")
	producersMax     = gauge("oncemq_producers_max", "What oncemq_producers may be at most (producer.id.max.per.node).")
	producersRemoved = counter("oncemq_producers_forgotten_total", "Producers forgotten by partitions led here, as they were silent for long (expired) or for want of room (evicted).", "cause")
	leaderships      = counter("oncemq_leaderships_total", "How often a replica on this node has become its partition's leader.")
	diskFree         = gauge("oncemq_disk_free_bytes", "Free space on the disk of the data directory.")
	diskSize         = gauge("oncemq_disk_size_bytes", "Size of the disk of the data directory.")
	diskFull         = gauge("oncemq_disk_full", "1 while new batches are refused for want of room on the disk, else 0.")
	diskWaiting      = gauge("oncemq_disk_waiting_partitions", "Partitions that wait for room on the disk with batches that were accepted.")

	metadataCurrent = gauge("oncemq_metadata_current", "1 while this node holds a metadata lease and accepts writes, else 0.")
	clockSkew       = gauge("oncemq_node_clock_skew_seconds", "How far each node's wall clock is ahead of this node's.", "node")
	settingsDiffer  = gauge("oncemq_node_settings_differing", "Retention and expiration settings that each node was started with and that differ from this node's.", "node")

	replicas         = gauge("oncemq_replicas", "Replicas of partitions on this node.")
	replicasOffline  = gauge("oncemq_replicas_offline", "Replicas on this node that are out of use, because they are damaged or find no room.")
	replicasDiverged = gauge("oncemq_replicas_diverged", "Replicas on this node that remember their producers otherwise than their leader.")
	leading          = gauge("oncemq_partitions_led", "Partitions that this node leads.")
	underReplicated  = gauge("oncemq_partitions_under_replicated", "Partitions led here of which a replica is not in sync.")
	leaderless       = gauge("oncemq_partitions_without_leader", "Partitions of the whole cluster of which this node knows no leader: nobody can write or read them.")
	unlisted         = gauge("oncemq_partitions_unlisted", "Partitions led here that are too many to have figures of their own.")

	brokers                  = gauge("kafka_brokers", "Nodes of the cluster.")
	partitions               = gauge("kafka_topic_partitions", "Partitions of a topic; told by the node that leads the first of them.", "topic")
	currentOffset            = gauge("kafka_topic_partition_current_offset", "Offset after the last record that consumers can read; told by the leader.", "topic", "partition")
	oldestOffset             = gauge("kafka_topic_partition_oldest_offset", "Offset of the first record; told by the leader.", "topic", "partition")
	inSync                   = gauge("kafka_topic_partition_in_sync_replica", "Replicas in sync; told by the leader.", "topic", "partition")
	partitionUnderReplicated = gauge("kafka_topic_partition_under_replicated_partition", "1 when a replica is not in sync, else 0; told by the leader.", "topic", "partition")
)

var nodeMetrics = []metric{
	producers, producersMax, producersRemoved, leaderships, diskFree, diskSize, diskFull, diskWaiting,
	metadataCurrent, clockSkew, settingsDiffer,
	replicas, replicasOffline, replicasDiverged, leading, underReplicated, leaderless, unlisted,
	brokers, partitions, currentOffset, oldestOffset, inSync, partitionUnderReplicated,
}

// AddNode adds the figures of a node that is open.
func (m *Metrics) AddNode(n *node.Node) { m.Add(nodeCollector{n}) }

type nodeCollector struct{ node *node.Node }

// Describe implements prometheus.Collector.
func (c nodeCollector) Describe(to chan<- *prometheus.Desc) {
	for _, f := range nodeMetrics {
		to <- f.desc
	}
}

// sink takes the values.
type sink chan<- prometheus.Metric

func (s sink) put(f metric, value int64, labels ...string) {
	s <- prometheus.MustNewConstMetric(f.desc, f.kind, float64(value), labels...)
}

func boolToInt(is bool) int64 {
	if is {
		return 1
	}
	return 0
}

// Collect implements prometheus.Collector.
func (c nodeCollector) Collect(to chan<- prometheus.Metric) {
	s, v := sink(to), c.node.Stats()
	s.put(producers, v.Producers)
	s.put(producersMax, v.ProducersMax)
	s.put(producersRemoved, v.Expired, "expired")
	s.put(producersRemoved, v.Evicted, "evicted")
	s.put(leaderships, v.ElectionsWon)
	s.put(diskFree, v.DiskFree)
	s.put(diskSize, v.DiskSize)
	s.put(diskFull, boolToInt(v.DiskFull))
	s.put(diskWaiting, int64(v.Parked))
	s.put(metadataCurrent, boolToInt(v.MetadataCurrent))
	for _, p := range v.Drift {
		id := strconv.Itoa(int(p.Node))
		to <- prometheus.MustNewConstMetric(clockSkew.desc, clockSkew.kind, p.ClockSkew.Seconds(), id)
		s.put(settingsDiffer, int64(len(p.DifferingSettings)), id)
	}
	s.put(brokers, int64(len(c.node.Brokers())))
	var t totals
	for _, topic := range c.node.Topics().All() {
		t.addTopic(c.node, topic, s)
	}
	s.put(replicas, t.replicas)
	s.put(replicasOffline, t.offline)
	s.put(replicasDiverged, t.diverged)
	s.put(leading, t.led)
	s.put(underReplicated, t.underReplicated)
	s.put(leaderless, t.leaderless)
	s.put(unlisted, max(t.led-listedMax, 0))
}

// totals are over all partitions.
type totals struct{ replicas, offline, diverged, led, underReplicated, leaderless int64 }

// topic counts the partitions of a topic in, and tells what is told of those that are led here.
func (t *totals) addTopic(n *node.Node, topic *metadata.Topic, s sink) {
	for i := range topic.Partitions {
		known := n.Leadership(topic, int32(i))
		t.leaderless += boolToInt(!known.Ready)
		p, here := n.Partition(topic.ID, int32(i))
		if !here {
			continue
		}
		status := p.Status()
		t.replicas++
		t.offline += boolToInt(status.Offline != nil)
		t.diverged += boolToInt(status.Diverged)
		if !known.Ready || known.Leader != n.NodeID() {
			continue
		}
		t.led++
		outOfSync := slices.ContainsFunc(topic.Partitions[i].Replicas, func(r int32) bool { return !slices.Contains(known.InSync, r) })
		t.underReplicated += boolToInt(outOfSync)
		if i == 0 {
			s.put(partitions, int64(len(topic.Partitions)), topic.Name)
		}
		if t.led > listedMax {
			continue
		}
		number := strconv.Itoa(i)
		s.put(currentOffset, int64(status.HighWatermark), topic.Name, number)
		s.put(oldestOffset, int64(status.LogStart), topic.Name, number)
		s.put(inSync, int64(len(known.InSync)), topic.Name, number)
		s.put(partitionUnderReplicated, boolToInt(outOfSync), topic.Name, number)
	}
}
