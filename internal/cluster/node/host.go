package node

import (
	"log/slog"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/leaders"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// host is the node as one replica sees it.
type host struct {
	node   *Node
	group  seglog.GroupID
	logger *slog.Logger // names the partition

	mu     sync.Mutex
	logged map[string]bool // the damage that was logged, at most damagesSaid
}

// damagesSaid is how many different places of damage in one partition the log tells.
const maxCorruptionLogs = 100

func (n *Node) newHost(group seglog.GroupID, logger *slog.Logger) partition.Host {
	return &host{node: n, group: group, logger: logger}
}

// DiskFull implements partition.Host.
func (h *host) DiskFull() bool { return h.node.space.Full() }

// MetadataStale implements partition.Host. The lease is read first: a lease that was renewed after
// the topic's deletion implies a View that shows the deletion, while the replica may still be open.
func (h *host) MetadataStale() bool {
	n := h.node
	return n.cluster.multiNode() && (!n.MetadataCurrent() || n.Topics().GroupDeleted(uint64(h.group)))
}

// ProducerExpirationMin implements partition.Host.
func (h *host) ProducerExpirationMin() time.Duration {
	return time.Duration(h.node.producerExpirationMin.Load())
}

// Background implements partition.Host.
func (h *host) Background(job func()) { h.node.jobs.add(job) }

// ReserveProducer implements partition.Host.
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

// CountProducers implements partition.Host.
func (h *host) CountProducers(n int) { h.node.producers.Add(int64(n)) }

// Forgot implements partition.Host.
func (h *host) ProducersRemoved(n int, evicted bool) {
	if evicted {
		h.node.evicted.Add(int64(n))
	} else {
		h.node.expired.Add(int64(n))
	}
}

// Damaged implements partition.Host. A client that asks for damaged records again and again makes one line for each place.
func (h *host) ReportCorruption(err error) {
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
	h.logger.Error("stored data is damaged", "error", err)
}

// Led implements partition.Host.
func (h *host) LeadershipChanged(l raftgroup.Leadership) {
	h.node.leaders.ApplyLocal(h.group, leaders.Row{Leader: l.Leader, Term: l.Term, Ready: l.Ready, InSync: l.InSync})
}
