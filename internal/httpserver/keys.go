package httpserver

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// Metrics of idempotency keys.
var (
	keyDuplicates    = counter("oncemq_dedup_duplicates_total", "Records that were acknowledged and not stored, because their idempotency key was known.")
	keyConflicts     = counter("oncemq_dedup_conflicts_total", "Records with a known idempotency key and another payload, whether dropped or rejected.")
	keysMissing      = counter("oncemq_dedup_missing_keys_total", "Records without an idempotency key for a topic with dedup.by, whether stored or rejected.")
	keysEvicted      = counter("oncemq_dedup_early_evictions_total", "Idempotency keys that dedup.keys.max evicted before the end of their window.")
	keysUnrouted     = counter("oncemq_dedup_keys_without_record_key_total", "Records with an idempotency key and no record key. A producer may send their copies to other partitions.")
	keyMemory        = gauge("oncemq_dedup_memory_bytes", "Memory of the idempotency keys on this node, which dedup.memory.bytes limits.")
	keyDisk          = gauge("oncemq_dedup_disk_bytes", "Size of the files with idempotency keys on this node.")
	newKeys          = counter("oncemq_dedup_new_keys_total", "Idempotency keys that were looked up and found in no file.")
	newKeyDiskReads  = counter("oncemq_dedup_new_key_disk_reads_total", "Those of oncemq_dedup_new_keys_total whose lookup read the disk. If they exceed 1%, raise dedup.memory.bytes.")
	keysHeld         = gauge("oncemq_dedup_keys", "Idempotency keys that the partitions of a topic hold. Each node reports those that it leads.", "topic")
	keyWindowSeconds = gauge("oncemq_dedup_effective_window_seconds", "Shortest time for which a partition of a topic holds its keys: dedup.window.ms, or less after early evictions. Each node reports those that it leads.", "topic")
)

var keyMetrics = []metric{
	keyDuplicates, keyConflicts, keysMissing, keysEvicted, keysUnrouted, keyMemory, keyDisk, newKeys, newKeyDiskReads, keysHeld, keyWindowSeconds,
}

func (s sink) putKeys(v node.KeyStats) {
	s.put(keyDuplicates, v.Counts.Duplicates)
	s.put(keyConflicts, v.Counts.Conflicts)
	s.put(keysMissing, v.Counts.Missing)
	s.put(keysEvicted, v.Counts.EvictedEarly)
	s.put(keysUnrouted, v.Counts.WithoutRecordKey)
	s.put(keyMemory, v.Index.Bytes)
	s.put(keyDisk, v.DiskBytes)
	s.put(newKeys, v.Index.NewKeys)
	s.put(newKeyDiskReads, v.Index.NewKeysRead)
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
