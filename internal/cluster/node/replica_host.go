package node

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/eventlog"
	"github.com/oncemq/oncemq/internal/cluster/leaders"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/placer"
	"github.com/oncemq/oncemq/internal/cluster/repair"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// host is the node as one replica sees it.
type host struct {
	node      *Node
	group     seglog.GroupID
	logger    *slog.Logger         // has the topic and partition as attributes
	leaderLog *eventlog.Replica    // nil in an unreplicated group
	replica   *repair.Suspect      // for Node.faults; nil in the metadata group
	slot      placer.Slot          // zero in the metadata group
	id        metadata.PartitionID // zero in the metadata group
	// placement returns the partition's newest placement. It is nil in the metadata group.
	placement func() metadata.Placement
	// partition is set once the replica is open. events is logger behind the summarizer.
	partition atomic.Pointer[partition.Replica]
	events    *slog.Logger

	mu     sync.Mutex
	logged map[string]bool // corruption errors already logged; at most maxCorruptionLogs
}

// maxCorruptionLogs is the number of distinct corruption errors that are logged for one partition.
const maxCorruptionLogs = 100

func (n *Node) newHost(group seglog.GroupID, logger *slog.Logger, leaderLog *eventlog.Replica) *host {
	return &host{node: n, group: group, logger: logger, leaderLog: leaderLog}
}

// DiskFull reports whether new batches must be rejected for lack of disk space.
func (h *host) DiskFull() bool { return h.node.space.Full() }

// DiskLow reports whether the disk is below its low-water mark.
func (h *host) DiskLow() bool { return h.node.space.Full() }

// ClaimSpace admits batches of any size above the low-water mark.
func (h *host) ClaimSpace(int) bool { return !h.node.space.Full() }

// MetadataStale reports whether the replica must reject writes. The lease is read first: a lease
// that was renewed after the topic's deletion implies a View that shows the deletion, while the
// replica may still be open.
func (h *host) MetadataStale() bool {
	n := h.node
	return n.cluster.multiNode() && (!n.client.LeaseValid() || n.Topics().GroupDeleted(uint64(h.group)))
}

// RecoveringReplicas implements partition.Host.
func (h *host) RecoveringReplicas() int {
	return h.node.Topics().MinISRCap(h.id.Topic, h.placement())
}

// ProducerExpirationMin returns the producer expiration that all nodes last agreed on.
func (h *host) ProducerExpirationMin() time.Duration {
	return time.Duration(h.node.producerExpirationMin.Load())
}

// Background runs a job in the node's worker pool.
func (h *host) Background(job func()) { h.node.jobs.Add(job) }

// ReserveProducer counts one more producer, unless the node is at its limit.
func (h *host) ReserveProducer() bool {
	for {
		have := h.node.producers.Load()
		if have >= int64(h.node.cfg.Settings.ProducersPerNode) {
			return false
		}
		if h.node.producers.CompareAndSwap(have, have+1) {
			return true
		}
	}
}

// Conditions implements partition.Host. A leader stays until it has rejected a producer, because
// only leaders evict. A follower declines earlier, since its count lags behind the leader's.
func (h *host) Conditions(leads bool) raftgroup.Conditions {
	return raftgroup.ProducerLimit.If(!leads && h.node.nearProducerLimit())
}

// ClockCorrection implements partition.Host.
func (h *host) ClockCorrection() time.Duration {
	return h.node.ClusterTime().Sub(h.node.env.Clock.Now())
}

// CountProducers adds n to the node's producer count.
func (h *host) CountProducers(n int) { h.node.producers.Add(int64(n)) }

// ProducersRemoved counts expired or evicted producers for Stats.
func (h *host) ProducersRemoved(n int, evicted bool) {
	if evicted {
		h.node.evicted.Add(int64(n))
	} else {
		h.node.expired.Add(int64(n))
	}
}

// ReportCorruption logs each distinct error once, however often clients fetch the corrupt records.
func (h *host) ReportCorruption(err error) {
	if h.replica != nil && !h.node.faults.Has(h.group) { // it may be going offline
		h.node.faults.AddCorrupt(*h.replica)
	}
	text := err.Error()
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.logged[text] || len(h.logged) == maxCorruptionLogs {
		return
	}
	if h.logged == nil {
		h.logged = make(map[string]bool)
	}
	h.logged[text] = true
	h.logger.Error("log corruption detected", "error", err)
}

// Resigned implements raftgroup.StallObserver.
func (h *host) Resigned(s raftgroup.Stall) { h.node.resignations[s].Add(1) }

// LeadershipChanged updates the leader table and logs the change.
func (h *host) LeadershipChanged(l raftgroup.Leadership) {
	h.node.leaders.ApplyLocal(h.group, leaders.Row{Leader: l.Leader, Term: l.Term, Ready: l.Ready, InSync: l.InSync})
	h.leaderLog.Observe(l)
}

// Rules implements partition.Host.
func (h *host) Rules() uint16 { return h.node.rules() }

// CleaningDue implements partition.CleaningObserver.
func (h *host) CleaningDue() {
	if r := h.partition.Load(); r != nil { // or else setPartition follows
		h.node.cleaning.Add(r, h.events)
	}
}

// setPartition gives the host its opened replica, which may have called CleaningDue already.
func (h *host) setPartition(r *partition.Replica) {
	h.partition.Store(r)
	if r.Cleaning().Due {
		h.CleaningDue()
	}
}
