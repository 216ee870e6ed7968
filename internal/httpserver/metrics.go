package httpserver

import (
	"net/http"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/transaction/txncalls"
	"github.com/oncemq/oncemq/internal/transaction/txncoord"
)

const (
	// scrapesMax limits concurrent scrapes, each of which needs memory for every partition.
	scrapesMax = 2
	// listedMax limits the locally led partitions that get their own series, in topic name order.
	listedMax = 5000
)

// Metrics is the registry that GET /metrics serves.
type Metrics struct {
	registry *prometheus.Registry
	syncs    prometheus.Histogram
	guard    *panics.Guard // see AddGuard
}

// NewMetrics returns a registry with the process metrics. version and revision label
// oncemq_build_info.
func NewMetrics(version, revision string) *Metrics {
	m := &Metrics{
		registry: prometheus.NewRegistry(),
		syncs: prometheus.NewHistogram(prometheus.HistogramOpts{Name: "oncemq_fsync_duration_seconds",
			Help:    "Duration of fsync calls in the data directory. Every acknowledgment waits for one.",
			Buckets: []float64{.0001, .00025, .0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 10}}),
	}
	build := prometheus.NewGauge(prometheus.GaugeOpts{Name: "oncemq_build_info", Help: "Always 1. The labels identify the build.",
		ConstLabels: prometheus.Labels{"version": version, "revision": revision, "goversion": runtime.Version()}})
	build.Set(1)
	m.Add(build, m.syncs, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return m
}

// ObserveFsync records the duration of one fsync.
func (m *Metrics) ObserveFsync(took time.Duration) { m.syncs.Observe(took.Seconds()) }

// Add registers collectors. It panics if a metric is already registered.
func (m *Metrics) Add(all ...prometheus.Collector) {
	for _, c := range all {
		m.registry.MustRegister(guardedCollector{c, m.guard})
	}
}

// handler serves all metrics in a Prometheus exposition format.
func (m *Metrics) handler() http.Handler {
	return promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{MaxRequestsInFlight: scrapesMax})
}

// metric describes a gauge or counter that is read at scrape time.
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

// Node metrics. The kafka_ names are those of kafka_exporter, so that its dashboards can be reused.
var (
	producers        = gauge("oncemq_producers", "Producer states held by the partitions on this node.")
	producersMax     = gauge("oncemq_producers_max", "Limit of oncemq_producers (producer.id.max.per.node).")
	producersRemoved = counter("oncemq_producers_forgotten_total", "Producer states removed by partitions that this node leads, after being idle (expired) or at a producer limit (evicted).", "cause")
	epochResends     = counter("oncemq_new_epoch_resends_total", "Times that a producer began a new epoch with a record that it had just stored, as clients do after a delivery timeout. Its records in flight are then stored twice.")
	leaderships      = counter("oncemq_leaderships_total", "Times that a replica on this node became its partition's leader.")
	diskFree         = gauge("oncemq_disk_free_bytes", "Free space on the data directory's disk.")
	diskSize         = gauge("oncemq_disk_size_bytes", "Size of the data directory's disk.")
	diskFull         = gauge("oncemq_disk_full", "1 while new batches are rejected because the disk is out of space, else 0.")
	diskWaiting      = gauge("oncemq_disk_waiting_partitions", "Partitions with accepted batches that are waiting for disk space.")
	sleepingReplicas = gauge("oncemq_replicas_sleeping", "Local replicas of idle partitions, which exchange no heartbeats. 0 on a single node.")
	awakeReplicas    = gauge("oncemq_replicas_awake", "Local replicas of partitions that exchange heartbeats. 0 on a single node.")
	diskReopened     = counter("oncemq_disk_full_reopens_total", "Replicas that were reopened to give up unacknowledged batches that did not fit on the disk.")
	diskFreeing      = gauge("oncemq_disk_freeing_bytes", "Size of the deleted files whose space the node is still freeing in steps.")
	backgroundRest   = counter("oncemq_background_rest_seconds_total", "Time that background work has rested because the fsyncs of small writes were slower than usual, summed over all tasks.")

	walBytes       = gauge("oncemq_wal_bytes", "Size of the write-ahead log's files, which grow on demand up to wal.bytes.")
	walBypasses    = counter("oncemq_wal_bypasses_total", "Small flushes that synced their own segment because the write-ahead log had no space.")
	walCheckpoints = counter("oncemq_wal_checkpoints_total", "Times that the start of the write-ahead log advanced after segments were synced.")
	walFlushes     = counter("oncemq_wal_flushes_total", "Flushes of partitions that the write-ahead log made durable.")
	walFrames      = counter("oncemq_wal_frames_total", "Writes to the write-ahead log, each with one fsync.")
	walOverlapped  = counter("oncemq_wal_overlapped_frames_total", "Writes to the write-ahead log that began while an earlier one was in flight.")

	cleanerDirty    = gauge("oncemq_cleaner_dirty_bytes", "Bytes of the local replicas of compacted topics that are not compacted yet, including their active segments.")
	cleanerBacklog  = gauge("oncemq_cleaner_backlog_offsets", "Offsets that are due for compaction on this node.")
	cleanerRunning  = gauge("oncemq_cleaner_passes_running", "Compaction passes in progress.")
	cleanerPasses   = counter("oncemq_cleaner_passes_total", "Completed compaction passes.")
	cleanerFailures = counter("oncemq_cleaner_failed_passes_total", "Compaction passes that failed, for example on a full disk. They are retried.")
	cleanerRead     = counter("oncemq_cleaner_read_bytes_total", "Bytes that compaction passes have read.")
	cleanerWritten  = counter("oncemq_cleaner_written_bytes_total", "Bytes that compaction passes have written.")

	resignations       = counter("oncemq_leader_resignations_total", "Times that a leader on this node gave up leadership because it made no progress while the other replicas could.", "cause")
	flushDelay         = gauge("oncemq_disk_flush_delay_seconds", "How long the disk takes for one flush, without queueing, in steps of 0.1 s. It keeps rising while the disk hangs. 0 on a single node.")
	stalledConnections = counter("oncemq_peer_connections_stalled_total", "Data connections to other nodes that were replaced because none of their bytes arrived for 5 s.")

	catchUpReplicas = gauge("oncemq_catchup_replicas", "Lagging followers that this node is reading for (active) or that wait for their turn (waiting).", "state")
	catchUpRead     = counter("oncemq_catchup_read_bytes_total", "Bytes of entries and snapshots that this node read for lagging followers.")
	catchUpStalls   = counter("oncemq_catchup_stalls_total", "Catch-up rounds that were lost or made no progress for 2 s.")
	catchUpCutoffs  = counter("oncemq_catchup_cutoffs_total", "Times that retention deleted segments which a lagging follower still needed. The follower then gets a snapshot.")

	readsHung       = gauge("oncemq_disk_reads_hung", "1 if a disk read has taken more than 3 s within the last minute, else 0. The node avoids leadership meanwhile.")
	metadataCurrent = gauge("oncemq_metadata_current", "1 while this node knows that its metadata is up to date, else 0. At 0 it rejects writes.")
	clockSkew       = gauge("oncemq_node_clock_skew_seconds", "How far each node's wall clock is ahead of this node's.", "node")
	settingsDiffer  = gauge("oncemq_node_settings_differing", "Static retention and expiration settings of each node that differ from this node's.", "node")

	replicas         = gauge("oncemq_replicas", "Partition replicas on this node.")
	replicasOffline  = gauge("oncemq_replicas_offline", "Replicas on this node that are offline because of corruption or a lack of space.")
	replicasCorrupt  = gauge("oncemq_replicas_corrupt", "Replicas on this node with corrupt or unreadable data, whether they are offline or still follow. The metadata group counts too.")
	replicasDiverged = gauge("oncemq_replicas_diverged", "Replicas on this node whose producer state differs from the leader's.")
	leading          = gauge("oncemq_partitions_led", "Partitions that this node leads.")
	underReplicated  = gauge("oncemq_partitions_under_replicated", "Partitions that this node leads and that lack a replica or have one outside the ISR.")
	leaderless       = gauge("oncemq_partitions_without_leader", "Partitions in the cluster with no leader known to this node. They cannot be written or read.")
	unlisted         = gauge("oncemq_partitions_unlisted", "Partitions that this node leads but that have no series of their own because of the series limit.")

	reassigning      = gauge("oncemq_partitions_reassigning", "Partitions that this node leads and whose replicas are being moved or rebuilt.")
	reassigningBytes = gauge("oncemq_reassignment_remaining_bytes", "Bytes that the new replicas of the partitions that this node leads have yet to copy.")
	replicasAdding   = gauge("oncemq_replicas_adding", "Replicas that are being moved to this node or rebuilt on it, and do not vote yet.")
	replicasRetired  = counter("oncemq_replicas_retired_total", "Replicas on this node that were deleted after leaving their partition (removed) or replaced by a new copy (rebuilt).", "cause")

	brokers                  = gauge("kafka_brokers", "Nodes in the cluster.")
	partitions               = gauge("kafka_topic_partitions", "Partition count of a topic. Reported by the leader of partition 0.", "topic")
	currentOffset            = gauge("kafka_topic_partition_current_offset", "High watermark of a partition. Reported by the leader.", "topic", "partition")
	oldestOffset             = gauge("kafka_topic_partition_oldest_offset", "Log start offset of a partition. Reported by the leader.", "topic", "partition")
	recordsEnd               = gauge("oncemq_partition_records_end_offset", "Offset after the last record of a partition that has had transaction markers or dropped duplicates. Reported by the leader.", "topic", "partition")
	deletedEnd               = gauge("oncemq_partition_deleted_end_offset", "Offset after the last deleted record of such a partition. Reported by the leader.", "topic", "partition")
	inSync                   = gauge("kafka_topic_partition_in_sync_replica", "Size of a partition's ISR. Reported by the leader.", "topic", "partition")
	partitionUnderReplicated = gauge("kafka_topic_partition_under_replicated_partition", "1 if a partition lacks a replica or has one outside the ISR, else 0. Reported by the leader.", "topic", "partition")
)

var nodeMetrics = []metric{
	producers, producersMax, producersRemoved, epochResends, leaderships, diskFree, diskSize, diskFull, diskWaiting, diskReopened,
	diskRemaining, diskTopicBytes, diskTopicGrowth,
	walBytes, walBypasses, walCheckpoints, walFlushes, walFrames, walOverlapped,
	cleanerDirty, cleanerBacklog, cleanerRunning, cleanerPasses, cleanerFailures, cleanerRead, cleanerWritten,
	sleepingReplicas, awakeReplicas,
	resignations, flushDelay, stalledConnections,
	readsHung, metadataCurrent, clockSkew, settingsDiffer,
	catchUpReplicas, catchUpRead, catchUpStalls, catchUpCutoffs,
	replicas, replicasOffline, replicasCorrupt, replicasDiverged, leading, underReplicated, leaderless, unlisted,
	reassigning, reassigningBytes, replicasAdding, replicasRetired,
	patched, patchedEntries, scrubbedBytes, scrubFindings, scrubCompleted, writesHung,
	brokers, partitions, currentOffset, oldestOffset, recordsEnd, deletedEnd, inSync, partitionUnderReplicated,
}

// AddNode registers the metrics of an open node.
func (m *Metrics) AddNode(n *node.Node) { m.Add(nodeCollector{n}) }

type nodeCollector struct{ node *node.Node }

// Describe implements prometheus.Collector.
func (c nodeCollector) Describe(to chan<- *prometheus.Desc) {
	for _, f := range slices.Concat(nodeMetrics, keyMetrics) {
		to <- f.desc
	}
}

// sink receives the samples of one scrape.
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
	s.putRepair(c.node.RepairStats())
	s.putKeys(v.Keys)
	s.putDiskUsage(c.node.DiskUsage())
	s.put(producers, v.Producers)
	s.put(producersMax, v.ProducersMax)
	s.put(producersRemoved, v.Expired, "expired")
	s.put(producersRemoved, v.Evicted, "evicted")
	s.put(epochResends, v.Resends)
	s.put(leaderships, v.ElectionsWon)
	s.put(resignations, v.DiskResignations, "disk")
	s.put(resignations, v.LinkResignations, "link")
	s.put(stalledConnections, v.StalledConnections)
	to <- prometheus.MustNewConstMetric(flushDelay.desc, flushDelay.kind, v.FlushDelay.Seconds())
	to <- prometheus.MustNewConstMetric(backgroundRest.desc, backgroundRest.kind, v.BackgroundRest.Seconds())
	s.put(diskFree, v.DiskFree)
	s.put(diskSize, v.DiskSize)
	s.put(diskFull, boolToInt(v.DiskFull))
	s.put(diskWaiting, int64(v.Parked))
	s.put(diskReopened, v.Reopened)
	s.put(diskFreeing, v.DiskFreeing)
	s.put(walBytes, v.WAL.Bytes)
	s.put(walBypasses, v.WAL.Bypassed)
	s.put(walCheckpoints, v.WAL.Checkpoints)
	s.put(walFlushes, v.WAL.Records)
	s.put(walFrames, v.WAL.Frames)
	s.put(walOverlapped, v.WAL.Overlapped)
	s.put(cleanerDirty, v.Cleaner.DirtyBytes)
	s.put(cleanerBacklog, v.Cleaner.Backlog)
	s.put(cleanerRunning, v.Cleaner.Running)
	s.put(cleanerPasses, v.Cleaner.Passes)
	s.put(cleanerFailures, v.Cleaner.Failures)
	s.put(cleanerRead, v.Cleaner.ReadBytes)
	s.put(cleanerWritten, v.Cleaner.WrittenBytes)
	s.put(sleepingReplicas, int64(v.SleepingReplicas))
	s.put(awakeReplicas, int64(v.AwakeReplicas))
	s.put(readsHung, boolToInt(v.ReadsHung))
	s.put(catchUpReplicas, int64(v.CatchUp.Active), "active")
	s.put(catchUpReplicas, int64(v.CatchUp.Waiting), "waiting")
	s.put(catchUpRead, v.CatchUp.ReadBytes)
	s.put(catchUpStalls, v.CatchUp.Stalls)
	s.put(catchUpCutoffs, v.CatchUp.Cutoffs)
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
	s.put(replicasCorrupt, int64(v.CorruptReplicas))
	s.put(replicasDiverged, t.diverged)
	s.put(reassigning, int64(v.Reassigning))
	s.put(reassigningBytes, v.ReassigningBytes)
	s.put(replicasAdding, int64(v.ReplicasAdding))
	s.put(replicasRetired, v.ReplicasRemoved, "removed")
	s.put(replicasRetired, v.ReplicasRebuilt, "rebuilt")
	s.put(leading, t.led)
	s.put(underReplicated, t.underReplicated)
	s.put(leaderless, t.leaderless)
	s.put(unlisted, max(t.led-listedMax, 0))
}

// totals holds counts over all partitions.
type totals struct{ replicas, offline, diverged, led, underReplicated, leaderless, keyedTopics, keyedPartitions int64 }

// addTopic adds a topic's partitions to the totals and emits the series of those that n leads.
func (t *totals) addTopic(n *node.Node, topic *metadata.Topic, s sink) {
	var keys topicKeys
	hasTotals := n.Topics().Version() >= metadata.Version3 && hasKeyTotals(topic)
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
		keys.add(&status)
		if hasTotals && status.Ready && !status.ReadOnly && t.keyedPartitions < listedMax {
			t.keyedPartitions++
			s.putKeyTotals(topic, i, status.KeyTotals)
		}
		outOfSync := len(known.InSync) < topic.Partitions[i].FullISR()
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
		if len(status.Gaps) > 0 {
			s.put(recordsEnd, int64(status.Gaps.RecordsEnd(status.HighWatermark)), topic.Name, number)
			s.put(deletedEnd, int64(status.Gaps.RecordsEnd(status.LogStart)), topic.Name, number)
		}
		s.put(inSync, int64(len(known.InSync)), topic.Name, number)
		s.put(partitionUnderReplicated, boolToInt(outOfSync), topic.Name, number)
	}
	if keys.partitions > 0 && t.keyedTopics < listedMax {
		t.keyedTopics++
		s.putTopicKeys(topic.Name, keys)
	}
}

var (
	patched        = counter("oncemq_patched_total", "Corrupt ranges of segments (range) and snapshots (snapshot) that were repaired in place.", "kind")
	patchedEntries = counter("oncemq_patched_entries_total", "Log entries that were rewritten from other replicas.")
	scrubbedBytes  = counter("oncemq_scrub_bytes_total", "Bytes that the scrubber has read.")
	scrubFindings  = counter("oncemq_scrub_corrupt_files_total", "Corrupt segments and snapshots that the scrubber has found.")
	scrubCompleted = gauge("oncemq_scrub_completed_timestamp_seconds", "Unix time at which the scrubber last finished a pass, or 0.")
	writesHung     = gauge("oncemq_disk_writes_hung", "1 while the node's test write to its disk has not succeeded for 5 s, else 0. The node avoids leadership meanwhile.")
)

func (s sink) putRepair(v node.RepairStats) {
	s.put(patched, v.PatchedRanges, "range")
	s.put(patched, v.PatchedSnapshots, "snapshot")
	s.put(patchedEntries, v.PatchedEntries)
	s.put(scrubbedBytes, v.ScrubbedBytes)
	s.put(scrubFindings, v.ScrubFindings)
	s.put(scrubCompleted, v.ScrubCompleted/1000)
	s.put(writesHung, boolToInt(v.WritesHung))
}

// Metrics of idempotency keys.
var (
	keyDuplicates    = counter("oncemq_dedup_duplicates_total", "Records that were acknowledged and not stored, because their idempotency key was known.")
	keyConflicts     = counter("oncemq_dedup_conflicts_total", "Records with a known idempotency key and another payload, whether dropped or rejected. Leaves out the topics of oncemq verify, whose names start with oncemq-verify-.")
	keysMissing      = counter("oncemq_dedup_missing_keys_total", "Records without an idempotency key for a topic with dedup.by, whether stored or rejected.")
	keysOtherCase    = counter("oncemq_dedup_header_case_mismatches_total", "Records without an idempotency key that have a header whose name differs from dedup.header only in case. Set dedup.header.match=ignore-case.")
	keysEvicted      = counter("oncemq_dedup_early_evictions_total", "Idempotency keys that dedup.keys.max evicted before the end of their window.")
	keysUnrouted     = counter("oncemq_dedup_keys_without_record_key_total", "Records with an idempotency key and no record key, under dedup.scope=partition. A producer may send their copies to other partitions, which dedup.scope=topic makes safe.")
	keyMemory        = gauge("oncemq_dedup_memory_bytes", "Memory of the idempotency keys on this node, which dedup.memory.bytes limits.")
	keyDisk          = gauge("oncemq_dedup_disk_bytes", "Size of the files with idempotency keys on this node.")
	newKeys          = counter("oncemq_dedup_new_keys_total", "Idempotency keys that were looked up and found in no file.")
	newKeyDiskReads  = counter("oncemq_dedup_new_key_disk_reads_total", "Lookups of new idempotency keys that read the disk. Above 1% of oncemq_dedup_new_keys_total, raise dedup.memory.bytes.")
	keysHeld         = gauge("oncemq_dedup_keys", "Idempotency keys that the partitions of a topic hold. Each node reports those that it leads.", "topic")
	keyTotals        = counter("oncemq_dedup_records_total", "Acknowledged records of a partition with dedup.by: with a new key (stored), a known key (duplicate), a known key and another payload (conflicting), or no key (unchecked). Reported by the leader from cluster version 3 on, except for __dedup_conflicts and the topics of oncemq verify. Each node reports at most 5,000 partitions, in topic name order. A new leader continues the count, so do not add up the increases of several nodes.", "topic", "topic_id", "partition", "outcome")
	keyWindowSeconds = gauge("oncemq_dedup_effective_window_seconds", "Shortest time for which a partition of a topic holds its keys: dedup.window.ms, or less after early evictions or a change of the settings. Each node reports those that it leads.", "topic")
)

var keyMetrics = []metric{
	keyDuplicates, keyConflicts, keysMissing, keysOtherCase, keysEvicted, keysUnrouted, keyMemory, keyDisk, newKeys, newKeyDiskReads, keysHeld, keyTotals, keyWindowSeconds,
}

func (s sink) putKeys(v node.KeyStats) {
	s.put(keyDuplicates, v.Counts.Duplicates)
	s.put(keyConflicts, v.Counts.Conflicts)
	s.put(keysMissing, v.Counts.Missing)
	s.put(keysOtherCase, v.Counts.OtherCase)
	s.put(keysEvicted, v.Counts.EvictedEarly)
	s.put(keysUnrouted, v.Counts.WithoutRecordKey)
	s.put(keyMemory, v.Index.Bytes)
	s.put(keyDisk, v.DiskBytes)
	s.put(newKeys, v.Index.NewKeys)
	s.put(newKeyDiskReads, v.Index.NewKeysRead)
}

// hasKeyTotals reports whether a topic has series of keyTotals. The settings decide rather than the
// log, so that a series starts at 0 before the first batch. Conflicts and the copies that
// `oncemq verify` sends would inflate a sum over all topics.
func hasKeyTotals(topic *metadata.Topic) bool {
	return !topic.Internal() && !strings.HasPrefix(topic.Name, adminapi.VerifyTopicPrefix) &&
		settings.TopicKeys(topic.Settings).By != settings.KeyByNone
}

// putKeyTotals emits a partition's replicated counts. The topic ID keeps them apart from those of a
// deleted topic with the same name.
func (s sink) putKeyTotals(topic *metadata.Topic, index int, c keyrules.Counts) {
	id, number := adminclient.FormatTopicID(topic.ID), strconv.Itoa(index)
	s.put(keyTotals, c.Stored, topic.Name, id, number, "stored")
	s.put(keyTotals, c.Duplicate, topic.Name, id, number, "duplicate")
	s.put(keyTotals, c.Conflicting, topic.Name, id, number, "conflicting")
	s.put(keyTotals, c.Unchecked, topic.Name, id, number, "unchecked")
}

// topicKeys sums the idempotency keys of the partitions of a topic that this node leads.
type topicKeys struct {
	partitions, held int64
	window           time.Duration // the shortest
}

func (k *topicKeys) add(status *partition.Status) {
	if status.KeyScheme == nil {
		return
	}
	if k.partitions == 0 || status.KeyWindow < k.window {
		k.window = status.KeyWindow
	}
	k.partitions++
	k.held += status.KeysHeld
}

func (s sink) putTopicKeys(topic string, k topicKeys) {
	s.put(keysHeld, k.held, topic)
	s <- prometheus.MustNewConstMetric(keyWindowSeconds.desc, keyWindowSeconds.kind, k.window.Seconds(), topic)
}

// Transaction metrics, reported by each transaction's coordinator unless the help says otherwise.
var (
	transactionsEnded  = counter("oncemq_transactions_total", "Transactions that this node has decided: committed, aborted by a producer, or aborted by their timeout.", "outcome")
	transactionsOpen   = gauge("oncemq_transactions_open", "Undecided transactions that this node coordinates.")
	transactionsEnding = gauge("oncemq_transactions_ending", "Decided transactions that this node coordinates and that still lack a marker.")
	transactionOldest  = gauge("oncemq_transaction_oldest_age_seconds", "Age of the oldest undecided transaction that this node coordinates, or 0. It holds back read_committed consumers.")
	transactionOrphans = counter("oncemq_transaction_orphans_aborted_total", "Open transactions that a partition's leader on this node has aborted because no coordinator knew them, as after a restore or data loss.")
	transactionalIDs   = gauge("oncemq_transactional_ids", "Transactional IDs that this node coordinates.")
	transactionSkipped = counter("oncemq_transaction_records_skipped_total", "Records in __transaction_state that were skipped as corrupt or of an unknown type.")

	transactionsStalled   = gauge("oncemq_transactions_stalled", "Decided transactions that this node coordinates and whose markers have failed for 10 seconds or more.")
	transactionBytes      = gauge("oncemq_transaction_state_bytes", "Approximate memory of the transactional IDs that this node coordinates.")
	transactionUsage      = gauge("oncemq_transaction_state_usage_ratio", "How full this node's fullest partition of __transaction_state is. From 1, new transactional IDs evict old ones.")
	transactionEvictions  = counter("oncemq_transactional_ids_evicted_total", "Transactional IDs without an open transaction that this node has evicted to make room.")
	transactionRejections = counter("oncemq_transaction_state_rejections_total", "Requests that this node has rejected because a partition of __transaction_state was full and could evict nothing.")
)

// AddTransactions registers the transaction metrics.
func (m *Metrics) AddTransactions(c *txncoord.Coordinator, calls *txncalls.Service) {
	m.Add(prometheus.CollectorFunc(func(to chan<- prometheus.Metric) {
		s, v := sink(to), c.Stats()
		s.put(transactionsEnded, v.Commits, "commit")
		s.put(transactionsEnded, v.Aborts, "abort")
		s.put(transactionsEnded, v.Timeouts, "timeout")
		s.put(transactionsOpen, int64(v.Ongoing))
		s.put(transactionsEnding, int64(v.Ending))
		s <- prometheus.MustNewConstMetric(transactionOldest.desc, transactionOldest.kind, v.OldestAge.Seconds())
		s.put(transactionOrphans, calls.OrphansAborted())
		s.put(transactionalIDs, int64(v.IDs))
		s.put(transactionSkipped, v.SkippedRecords)

		s.put(transactionsStalled, int64(v.Stalled))
		s.put(transactionBytes, v.StateBytes)
		s <- prometheus.MustNewConstMetric(transactionUsage.desc, transactionUsage.kind, v.Usage)
		s.put(transactionEvictions, v.Evictions)
		s.put(transactionRejections, v.Rejections)
	}))
}

// Consumer group metrics, reported by each group's coordinator.
var (
	groups         = gauge("oncemq_groups", "Consumer groups that this node coordinates, by Kafka group state.", "state")
	shareGroups    = gauge("oncemq_share_groups", "Share groups that this node coordinates, by Kafka group state.", "state")
	groupLoads     = counter("oncemq_group_loads_total", "Times that a __consumer_offsets partition was loaded from its log.")
	groupSkipped   = counter("oncemq_group_records_skipped_total", "Records in __consumer_offsets that were skipped as corrupt or of an unknown type.")
	groupsUnlisted = gauge("oncemq_group_offsets_unlisted", "Committed offsets without their own series, because of the series limit or a group name that is not valid text. The groups that have been idle longest are left out first.")
	groupUsage     = gauge("oncemq_group_state_usage_ratio", "State of the fullest __consumer_offsets partition that this node coordinates, as a fraction of the limit at which new groups are rejected.")
	groupOffset    = gauge("kafka_consumergroup_current_offset", "Committed offset of a consumer group. Reported by the coordinator.", "consumergroup", "topic", "partition")
	groupLag       = gauge("kafka_consumergroup_lag", "Lag of a consumer group in records, without those before the log start offset. Reported by the coordinator if it has an in-sync replica.", "consumergroup", "topic", "partition")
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
	for _, f := range []metric{groups, shareGroups, groupLoads, groupSkipped, groupsUnlisted, groupUsage, groupOffset, groupLag, groupMembers} {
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
	for state, n := range v.ShareGroups {
		s.put(shareGroups, n, state)
	}
	s.put(groupLoads, v.Loads)
	s.put(groupSkipped, v.Skipped)
	s.put(groupsUnlisted, v.Unlisted)
	to <- prometheus.MustNewConstMetric(groupUsage.desc, groupUsage.kind, v.Usage)
	for _, o := range v.Committed {
		s.put(groupOffset, o.Offset, o.Group, o.Topic, strconv.Itoa(int(o.Index)))
		if lag, known := c.lag(o.Topic, o.Index, o.Offset); known && o.Offset >= 0 {
			s.put(groupLag, lag, o.Group, o.Topic, strconv.Itoa(int(o.Index)))
		}
	}
	for _, g := range v.Listed {
		s.put(groupMembers, int64(g.Members), g.Group)
	}
}

// lag returns the records that the local replica has after a commit. known is false unless
// that replica is in sync, because a lagging replica would understate consumer lag.
func (c groupCollector) lag(name string, index int32, committed int64) (records int64, known bool) {
	topic, ok := c.node.Topics().ByName(name)
	if !ok || index < 0 || int(index) >= len(topic.Partitions) {
		return 0, false
	}
	p, here := c.node.Partition(topic.ID, index)
	if led := c.node.Leadership(topic, index); !here || !led.Ready || !slices.Contains(led.InSync, c.node.NodeID()) {
		return 0, false
	}
	status := p.Status()
	return status.Gaps.Records(max(batch.Offset(committed), status.LogStart), status.HighWatermark), status.Offline == nil
}
