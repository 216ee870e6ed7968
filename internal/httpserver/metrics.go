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
	"github.com/oncemq/oncemq/internal/base/scrape"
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

// Add registers collectors.
func (m *Metrics) Add(all ...prometheus.Collector) {
	for _, c := range all {
		m.registry.MustRegister(guardedCollector{c, m.guard})
	}
}

// handler serves all metrics in a Prometheus exposition format.
func (m *Metrics) handler() http.Handler {
	return promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{MaxRequestsInFlight: scrapesMax})
}

// Node metrics with labels. Names that begin with kafka_ are those of kafka_exporter, so that its
// dashboards can be reused.
var (
	producersRemoved         = scrape.Counters("oncemq_producers_forgotten_total", "Producer states removed by partitions that this node leads, after being idle (expired) or at a producer limit (evicted).", "cause")
	resignations             = scrape.Counters("oncemq_leader_resignations_total", "Times that a leader on this node gave up leadership because it made no progress while the other replicas could.", "cause")
	catchUpReplicas          = scrape.Gauges("oncemq_catchup_replicas", "Lagging followers that this node is reading for (active) or that wait for their turn (waiting).", "state")
	clockSkew                = scrape.Gauges("oncemq_node_clock_skew_seconds", "How far each node's wall clock is ahead of this node's.", "node")
	settingsDiffer           = scrape.Gauges("oncemq_node_settings_differing", "Static retention and expiration settings of each node that differ from this node's.", "node")
	replicasRetired          = scrape.Counters("oncemq_replicas_retired_total", "Replicas on this node that were deleted after leaving their partition (removed) or replaced by a new copy (rebuilt).", "cause")
	partitions               = scrape.Gauges("kafka_topic_partitions", "Partition count of a topic. Reported by the leader of partition 0.", "topic")
	currentOffset            = scrape.Gauges("kafka_topic_partition_current_offset", "High watermark of a partition. Reported by the leader.", "topic", "partition")
	oldestOffset             = scrape.Gauges("kafka_topic_partition_oldest_offset", "Log start offset of a partition. Reported by the leader.", "topic", "partition")
	recordsEnd               = scrape.Gauges("oncemq_partition_records_end_offset", "Offset after the last record of a partition that has had transaction markers or dropped duplicates. Reported by the leader.", "topic", "partition")
	deletedEnd               = scrape.Gauges("oncemq_partition_deleted_end_offset", "Offset after the last deleted record of such a partition. Reported by the leader.", "topic", "partition")
	inSync                   = scrape.Gauges("kafka_topic_partition_in_sync_replica", "Size of a partition's ISR. Reported by the leader.", "topic", "partition")
	partitionUnderReplicated = scrape.Gauges("kafka_topic_partition_under_replicated_partition", "1 if a partition lacks a replica or has one outside the ISR, else 0. Reported by the leader.", "topic", "partition")
)

// AddNode registers the metrics of an open node.
func (m *Metrics) AddNode(n *node.Node) { m.Add(scrape.Func(func(s scrape.Sink) { putNode(s, n) })) }

func putNode(s scrape.Sink, n *node.Node) {
	v := n.Stats()
	putRepair(s, n.RepairStats())
	putReplicas(s, n, &v)
	putKeys(s, v.Keys)
	putDiskUsage(s, n.DiskUsage())

	s.Gauge("oncemq_producers", float64(v.Producers), "Producer states held by the partitions on this node.")
	s.Gauge("oncemq_producers_max", float64(v.ProducersMax), "Limit of oncemq_producers (producer.id.max.per.node).")
	s.Put(producersRemoved, float64(v.Expired), "expired")
	s.Put(producersRemoved, float64(v.Evicted), "evicted")
	s.Counter("oncemq_new_epoch_resends_total", float64(v.Resends), "Times that a producer began a new epoch with a record that it had just stored, as clients do after a delivery timeout. Its records in flight are then stored twice.")

	s.Counter("oncemq_leaderships_total", float64(v.ElectionsWon), "Times that a replica on this node became its partition's leader.")
	s.Put(resignations, float64(v.DiskResignations), "disk")
	s.Put(resignations, float64(v.LinkResignations), "link")
	s.Counter("oncemq_peer_connections_stalled_total", float64(v.StalledConnections), "Data connections to other nodes that were replaced because none of their bytes arrived for 5 s.")

	s.Gauge("oncemq_disk_flush_delay_seconds", v.FlushDelay.Seconds(), "How long the disk takes for one flush, without queueing, in steps of 0.1 s. It keeps rising while the disk hangs. 0 on a single node.")
	s.Counter("oncemq_background_rest_seconds_total", v.BackgroundRest.Seconds(), "Time that background work has rested because the fsyncs of small writes were slower than usual, summed over all tasks.")
	s.Gauge("oncemq_disk_free_bytes", float64(v.DiskFree), "Free space on the data directory's disk.")
	s.Gauge("oncemq_disk_size_bytes", float64(v.DiskSize), "Size of the data directory's disk.")
	s.Gauge("oncemq_disk_full", scrape.OneIf(v.DiskFull), "1 while new batches are rejected because the disk is out of space, else 0.")
	s.Gauge("oncemq_disk_waiting_partitions", float64(v.Parked), "Partitions with accepted batches that are waiting for disk space.")
	s.Counter("oncemq_disk_full_reopens_total", float64(v.Reopened), "Replicas that were reopened to give up unacknowledged batches that did not fit on the disk.")
	s.Gauge("oncemq_disk_freeing_bytes", float64(v.DiskFreeing), "Size of the deleted files whose space the node is still freeing in steps.")
	s.Counter("oncemq_disk_direct_written_bytes_total", float64(v.DirectBytes), "Bytes of large appends that followers wrote past the page cache.")

	s.Gauge("oncemq_wal_bytes", float64(v.WAL.Bytes), "Size of the write-ahead log's files, which grow on demand up to wal.bytes.")
	s.Counter("oncemq_wal_bypasses_total", float64(v.WAL.Bypassed), "Small flushes that synced their own segment because the write-ahead log had no space.")
	s.Counter("oncemq_wal_checkpoints_total", float64(v.WAL.Checkpoints), "Times that the start of the write-ahead log advanced after segments were synced.")
	s.Counter("oncemq_wal_flushes_total", float64(v.WAL.Records), "Flushes of partitions that the write-ahead log made durable.")
	s.Counter("oncemq_wal_frames_total", float64(v.WAL.Frames), "Writes to the write-ahead log, each with one fsync.")
	s.Counter("oncemq_wal_overlapped_frames_total", float64(v.WAL.Overlapped), "Writes to the write-ahead log that began while an earlier one was in flight.")

	s.Gauge("oncemq_cleaner_dirty_bytes", float64(v.Cleaner.DirtyBytes), "Bytes of the local replicas of compacted topics that are not compacted yet, including their active segments.")
	s.Gauge("oncemq_cleaner_backlog_offsets", float64(v.Cleaner.Backlog), "Offsets that are due for compaction on this node.")
	s.Gauge("oncemq_cleaner_passes_running", float64(v.Cleaner.Running), "Compaction passes in progress.")
	s.Counter("oncemq_cleaner_passes_total", float64(v.Cleaner.Passes), "Completed compaction passes.")
	s.Counter("oncemq_cleaner_failed_passes_total", float64(v.Cleaner.Failures), "Compaction passes that failed, for example on a full disk. They are retried.")
	s.Counter("oncemq_cleaner_read_bytes_total", float64(v.Cleaner.ReadBytes), "Bytes that compaction passes have read.")
	s.Counter("oncemq_cleaner_written_bytes_total", float64(v.Cleaner.WrittenBytes), "Bytes that compaction passes have written.")

	s.Gauge("oncemq_replicas_sleeping", float64(v.SleepingReplicas), "Local replicas of idle partitions, which exchange no heartbeats. 0 on a single node.")
	s.Gauge("oncemq_replicas_awake", float64(v.AwakeReplicas), "Local replicas of partitions that exchange heartbeats. 0 on a single node.")
	s.Gauge("oncemq_disk_reads_hung", scrape.OneIf(v.ReadsHung), "1 if a disk read has taken more than 3 s within the last minute, else 0. The node avoids leadership meanwhile.")
	s.Put(catchUpReplicas, float64(v.CatchUp.Active), "active")
	s.Put(catchUpReplicas, float64(v.CatchUp.Waiting), "waiting")
	s.Counter("oncemq_catchup_read_bytes_total", float64(v.CatchUp.ReadBytes), "Bytes of entries and snapshots that this node read for lagging followers.")
	s.Counter("oncemq_catchup_stalls_total", float64(v.CatchUp.Stalls), "Catch-up rounds that were lost or made no progress for 2 s.")
	s.Counter("oncemq_catchup_cutoffs_total", float64(v.CatchUp.Cutoffs), "Times that retention deleted segments which a lagging follower still needed. The follower then gets a snapshot.")

	s.Gauge("oncemq_metadata_current", scrape.OneIf(v.MetadataCurrent), "1 while this node knows that its metadata is up to date, else 0. At 0 it rejects writes.")
	for _, p := range v.Drift {
		id := strconv.Itoa(int(p.Node))
		s.Put(clockSkew, p.ClockSkew.Seconds(), id)
		s.Put(settingsDiffer, float64(len(p.DifferingSettings)), id)
	}
	s.Gauge("kafka_brokers", float64(len(n.Brokers())), "Nodes in the cluster.")
}

// putReplicas emits the series of the partitions that n leads, and the counts over all its replicas.
func putReplicas(s scrape.Sink, n *node.Node, v *node.Stats) {
	var t totals
	for _, topic := range n.Topics().All() {
		t.addTopic(n, topic, s)
	}

	s.Gauge("oncemq_replicas", t.replicas, "Partition replicas on this node.")
	s.Gauge("oncemq_replicas_offline", t.offline, "Replicas on this node that are offline because of corruption or a lack of space.")
	s.Gauge("oncemq_replicas_corrupt", float64(v.CorruptReplicas), "Replicas on this node with corrupt or unreadable data, whether they are offline or still follow. The metadata group counts too.")
	s.Gauge("oncemq_replicas_diverged", t.diverged, "Replicas on this node whose producer state differs from the leader's.")
	s.Gauge("oncemq_partitions_reassigning", float64(v.Reassigning), "Partitions that this node leads and whose replicas are being moved or rebuilt.")
	s.Gauge("oncemq_reassignment_remaining_bytes", float64(v.ReassigningBytes), "Bytes that the new replicas of the partitions that this node leads have yet to copy.")
	s.Gauge("oncemq_replicas_adding", float64(v.ReplicasAdding), "Replicas that are being moved to this node or rebuilt on it, and do not vote yet.")
	s.Put(replicasRetired, float64(v.ReplicasRemoved), "removed")
	s.Put(replicasRetired, float64(v.ReplicasRebuilt), "rebuilt")
	s.Gauge("oncemq_partitions_led", t.led, "Partitions that this node leads.")
	s.Gauge("oncemq_partitions_under_replicated", t.underReplicated, "Partitions that this node leads and that lack a replica or have one outside the ISR.")
	s.Gauge("oncemq_partitions_without_leader", t.leaderless, "Partitions in the cluster with no leader known to this node. They cannot be written or read.")
	s.Gauge("oncemq_partitions_unlisted", max(t.led-listedMax, 0), "Partitions that this node leads but that have no series of their own because of the series limit.")
}

// totals holds counts over all partitions.
type totals struct{ replicas, offline, diverged, led, underReplicated, leaderless, keyedTopics, keyedPartitions float64 }

// addTopic adds a topic's partitions to the totals and emits the series of those that n leads.
func (t *totals) addTopic(n *node.Node, topic *metadata.Topic, s scrape.Sink) {
	var keys topicKeys
	hasTotals := hasKeyTotals(topic)
	for i := range topic.Partitions {
		known := n.Leadership(topic, int32(i))
		t.leaderless += scrape.OneIf(!known.Ready)
		p, here := n.Partition(topic.ID, int32(i))
		if !here {
			continue
		}
		status := p.Status()
		t.replicas++
		t.offline += scrape.OneIf(status.Offline != nil)
		t.diverged += scrape.OneIf(status.Diverged)
		if !known.Ready || known.Leader != n.NodeID() {
			continue
		}
		t.led++
		keys.add(&status)
		if hasTotals && status.Ready && !status.ReadOnly && t.keyedPartitions < listedMax {
			t.keyedPartitions++
			putKeyTotals(s, topic, i, status.KeyTotals)
		}
		outOfSync := len(known.InSync) < topic.Partitions[i].FullISR()
		t.underReplicated += scrape.OneIf(outOfSync)
		if i == 0 {
			s.Put(partitions, float64(len(topic.Partitions)), topic.Name)
		}
		if t.led > listedMax {
			continue
		}
		number := strconv.Itoa(i)
		s.Put(currentOffset, float64(status.HighWatermark), topic.Name, number)
		s.Put(oldestOffset, float64(status.LogStart), topic.Name, number)
		if len(status.Gaps) > 0 {
			s.Put(recordsEnd, float64(status.Gaps.RecordsEnd(status.HighWatermark)), topic.Name, number)
			s.Put(deletedEnd, float64(status.Gaps.RecordsEnd(status.LogStart)), topic.Name, number)
		}
		s.Put(inSync, float64(len(known.InSync)), topic.Name, number)
		s.Put(partitionUnderReplicated, scrape.OneIf(outOfSync), topic.Name, number)
	}
	if keys.partitions > 0 && t.keyedTopics < listedMax {
		t.keyedTopics++
		putTopicKeys(s, topic.Name, keys)
	}
}

var patched = scrape.Counters("oncemq_patched_total", "Corrupt ranges of segments (range) and snapshots (snapshot) that were repaired in place.", "kind")

func putRepair(s scrape.Sink, v node.RepairStats) {
	s.Put(patched, float64(v.PatchedRanges), "range")
	s.Put(patched, float64(v.PatchedSnapshots), "snapshot")
	s.Counter("oncemq_patched_entries_total", float64(v.PatchedEntries), "Log entries that were rewritten from other replicas.")
	s.Counter("oncemq_scrub_bytes_total", float64(v.ScrubbedBytes), "Bytes that the scrubber has read.")
	s.Counter("oncemq_scrub_corrupt_files_total", float64(v.ScrubFindings), "Corrupt segments and snapshots that the scrubber has found.")
	s.Gauge("oncemq_scrub_completed_timestamp_seconds", float64(v.ScrubCompleted/1000), "Unix time at which the scrubber last finished a pass, or 0.")
	s.Gauge("oncemq_disk_writes_hung", scrape.OneIf(v.WritesHung), "1 while the node's test write to its disk has not succeeded for 5 s, else 0. The node avoids leadership meanwhile.")
}

// Metrics of idempotency keys.
var (
	keysHeld         = scrape.Gauges("oncemq_dedup_keys", "Idempotency keys that the partitions of a topic hold. Each node reports those that it leads.", "topic")
	keyTotals        = scrape.Counters("oncemq_dedup_records_total", "Acknowledged records of a partition with dedup.by: with a new key (stored), a known key (duplicate), a known key and another payload (conflicting), or no key (unchecked). Reported by the leader, except for __dedup_conflicts and the topics of oncemq verify. Each node reports at most 5,000 partitions, in topic name order. A new leader continues the count, so do not add up the increases of several nodes.", "topic", "topic_id", "partition", "outcome")
	keyWindowSeconds = scrape.Gauges("oncemq_dedup_effective_window_seconds", "Shortest time for which a partition of a topic holds its keys: dedup.window.ms, or less after early evictions or a change of the settings. Each node reports those that it leads.", "topic")
)

func putKeys(s scrape.Sink, v node.KeyStats) {
	s.Counter("oncemq_dedup_duplicates_total", float64(v.Counts.Duplicates), "Records that were acknowledged and not stored, because their idempotency key was known.")
	s.Counter("oncemq_dedup_conflicts_total", float64(v.Counts.Conflicts), "Records with a known idempotency key and another payload, whether dropped or rejected. Leaves out the topics of oncemq verify, whose names start with oncemq-verify-.")
	s.Counter("oncemq_dedup_missing_keys_total", float64(v.Counts.Missing), "Records without an idempotency key for a topic with dedup.by, whether stored or rejected.")
	s.Counter("oncemq_dedup_header_case_mismatches_total", float64(v.Counts.OtherCase), "Records without an idempotency key that have a header whose name differs from dedup.header only in case. Set dedup.header.match=ignore-case.")
	s.Counter("oncemq_dedup_early_evictions_total", float64(v.Counts.EvictedEarly), "Idempotency keys that dedup.keys.max evicted before the end of their window.")
	s.Counter("oncemq_dedup_keys_without_record_key_total", float64(v.Counts.WithoutRecordKey), "Records with an idempotency key and no record key, under dedup.scope=partition. A producer may send their copies to other partitions, which dedup.scope=topic makes safe.")
	s.Gauge("oncemq_dedup_memory_bytes", float64(v.Index.Bytes), "Memory of the idempotency keys on this node, which dedup.memory.bytes limits.")
	s.Gauge("oncemq_dedup_disk_bytes", float64(v.DiskBytes), "Size of the files with idempotency keys on this node.")
	s.Counter("oncemq_dedup_new_keys_total", float64(v.Index.NewKeys), "Idempotency keys that were looked up and found in no file.")
	s.Counter("oncemq_dedup_new_key_disk_reads_total", float64(v.Index.NewKeysRead), "Lookups of new idempotency keys that read the disk. Above 1% of oncemq_dedup_new_keys_total, raise dedup.memory.bytes.")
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
func putKeyTotals(s scrape.Sink, topic *metadata.Topic, index int, c keyrules.Counts) {
	id, number := adminclient.FormatTopicID(topic.ID), strconv.Itoa(index)
	s.Put(keyTotals, float64(c.Stored), topic.Name, id, number, "stored")
	s.Put(keyTotals, float64(c.Duplicate), topic.Name, id, number, "duplicate")
	s.Put(keyTotals, float64(c.Conflicting), topic.Name, id, number, "conflicting")
	s.Put(keyTotals, float64(c.Unchecked), topic.Name, id, number, "unchecked")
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

func putTopicKeys(s scrape.Sink, topic string, k topicKeys) {
	s.Put(keysHeld, float64(k.held), topic)
	s.Put(keyWindowSeconds, k.window.Seconds(), topic)
}

var (
	transactionsEnded = scrape.Counters("oncemq_transactions_total", "Transactions that this node has decided: committed, aborted by a producer, or aborted by their timeout.", "outcome")
)

// AddTransactions registers the transaction metrics. Each transaction's coordinator reports them,
// unless the help says otherwise.
func (m *Metrics) AddTransactions(c *txncoord.Coordinator, calls *txncalls.Service) {
	m.Add(scrape.Func(func(s scrape.Sink) {
		v := c.Stats()
		s.Put(transactionsEnded, float64(v.Commits), "commit")
		s.Put(transactionsEnded, float64(v.Aborts), "abort")
		s.Put(transactionsEnded, float64(v.Timeouts), "timeout")
		s.Gauge("oncemq_transactions_open", float64(v.Ongoing), "Undecided transactions that this node coordinates.")
		s.Gauge("oncemq_transactions_ending", float64(v.Ending), "Decided transactions that this node coordinates and that still lack a marker.")
		s.Gauge("oncemq_transaction_oldest_age_seconds", v.OldestAge.Seconds(), "Age of the oldest undecided transaction that this node coordinates, or 0. It holds back read_committed consumers.")
		s.Counter("oncemq_transaction_orphans_aborted_total", float64(calls.OrphansAborted()), "Open transactions that a partition's leader on this node has aborted because no coordinator knew them, as after a restore or data loss.")
		s.Gauge("oncemq_transactional_ids", float64(v.IDs), "Transactional IDs that this node coordinates.")
		s.Counter("oncemq_transaction_records_skipped_total", float64(v.SkippedRecords), "Records in __transaction_state that were skipped as corrupt or of an unknown type.")

		s.Gauge("oncemq_transactions_stalled", float64(v.Stalled), "Decided transactions that this node coordinates and whose markers have failed for 10 seconds or more.")
		s.Gauge("oncemq_transaction_state_bytes", float64(v.StateBytes), "Approximate memory of the transactional IDs that this node coordinates.")
		s.Gauge("oncemq_transaction_state_usage_ratio", v.Usage, "How full this node's fullest partition of __transaction_state is. From 1, new transactional IDs evict old ones.")
		s.Counter("oncemq_transactional_ids_evicted_total", float64(v.Evictions), "Transactional IDs without an open transaction that this node has evicted to make room.")
		s.Counter("oncemq_transaction_state_rejections_total", float64(v.Rejections), "Requests that this node has rejected because a partition of __transaction_state was full and could evict nothing.")
	}))
}

// Consumer group metrics, reported by each group's coordinator.
var (
	groups       = scrape.Gauges("oncemq_groups", "Consumer groups that this node coordinates, by Kafka group state.", "state")
	shareGroups  = scrape.Gauges("oncemq_share_groups", "Share groups that this node coordinates, by Kafka group state.", "state")
	groupOffset  = scrape.Gauges("kafka_consumergroup_current_offset", "Committed offset of a consumer group. Reported by the coordinator.", "consumergroup", "topic", "partition")
	groupLag     = scrape.Gauges("kafka_consumergroup_lag", "Lag of a consumer group in records, without those before the log start offset. Reported by the coordinator if it has an in-sync replica.", "consumergroup", "topic", "partition")
	groupMembers = scrape.Gauges("kafka_consumergroup_members", "Members of a consumer group. Reported by the coordinator.", "consumergroup")
)

// groupScanTimeout limits one scan of all consumer groups. Groups not reached by then are omitted.
const groupScanTimeout = time.Second

// AddGroups registers the consumer group metrics.
func (m *Metrics) AddGroups(c *coordinator.Coordinator, n *node.Node) {
	m.Add(scrape.Func(func(s scrape.Sink) { putGroups(s, c, n) }))
}

func putGroups(s scrape.Sink, c *coordinator.Coordinator, n *node.Node) {
	over := make(chan struct{})
	defer time.AfterFunc(groupScanTimeout, func() { close(over) }).Stop()
	v := c.Stats(coordinator.Caller{Stopping: over}, listedMax)
	for state, count := range v.Groups {
		s.Put(groups, float64(count), state)
	}
	for state, count := range v.ShareGroups {
		s.Put(shareGroups, float64(count), state)
	}
	s.Counter("oncemq_group_loads_total", float64(v.Loads), "Times that a __consumer_offsets partition was loaded from its log.")
	s.Counter("oncemq_group_records_skipped_total", float64(v.Skipped), "Records in __consumer_offsets that were skipped as corrupt or of an unknown type.")
	s.Gauge("oncemq_group_offsets_unlisted", float64(v.Unlisted), "Committed offsets without their own series, because of the series limit or a group name that is not valid text. The groups that have been idle longest are left out first.")
	s.Gauge("oncemq_group_state_usage_ratio", v.Usage, "State of the fullest __consumer_offsets partition that this node coordinates, as a fraction of the limit at which new groups are rejected.")
	for _, o := range v.Committed {
		s.Put(groupOffset, float64(o.Offset), o.Group, o.Topic, strconv.Itoa(int(o.Index)))
		if lag, known := lagOf(n, o.Topic, o.Index, o.Offset); known && o.Offset >= 0 {
			s.Put(groupLag, float64(lag), o.Group, o.Topic, strconv.Itoa(int(o.Index)))
		}
	}
	for _, g := range v.Listed {
		s.Put(groupMembers, float64(g.Members), g.Group)
	}
}

// lagOf returns the records that the local replica has after a commit. known is false unless
// that replica is in sync, because a lagging replica would understate consumer lag.
func lagOf(n *node.Node, name string, index int32, committed int64) (records int64, known bool) {
	topic, ok := n.Topics().ByName(name)
	if !ok || index < 0 || int(index) >= len(topic.Partitions) {
		return 0, false
	}
	p, here := n.Partition(topic.ID, index)
	if led := n.Leadership(topic, index); !here || !led.Ready || !slices.Contains(led.InSync, n.NodeID()) {
		return 0, false
	}
	status := p.Status()
	return status.Gaps.Records(max(batch.Offset(committed), status.LogStart), status.HighWatermark), status.Offline == nil
}
