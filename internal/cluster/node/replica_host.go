package node

import (
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/cleaning"
	"github.com/oncemq/oncemq/internal/cluster/controller"
	"github.com/oncemq/oncemq/internal/cluster/localreplicas"
	"github.com/oncemq/oncemq/internal/cluster/metaclient"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peers"
	"github.com/oncemq/oncemq/internal/cluster/producerlimit"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/diskspace"
)

// partitionHost implements partition.Host. Each of its parts covers one subject, and holds only
// what that needs.
type partitionHost struct {
	*groupHost
	producerlimit.TopicCounter
	spaceHost
	metadataHost
	clockHost
	cleaningHost
	keyHost
	topicHost
	transactionHost
	shareHost
}

// A replica looks for this interface at run time.
var _ partition.CleaningObserver = (*partitionHost)(nil)

// newPartitionHost returns the host of a slot's replica. The metadata group must be open.
func (n *Node) newPartitionHost(slot localreplicas.Slot, group *groupHost, events *slog.Logger) *partitionHost {
	id := slot.ID()
	return &partitionHost{
		groupHost: group,
		TopicCounter: producerlimit.TopicCounter{
			Counter: &n.producers,
			Topic:   slot.Topic().Name,
			Log:     events,
			Now:     n.env.Clock.Now,
		},
		spaceHost: spaceHost{space: n.space},
		metadataHost: metadataHost{
			slot:      slot,
			group:     slot.Group(),
			metadata:  n.metadata,
			client:    n.client,
			multiNode: n.cluster.multiNode(),
		},
		clockHost:    clockHost{clock: n.env.Clock, peers: &n.peers},
		cleaningHost: cleaningHost{cleaner: n.cleaning, events: events},
		keyHost: keyHost{
			slot:     slot,
			keys:     &n.keys,
			metadata: n.metadata,
			space:    n.space,
			pacer:    n.dir.Pacer,
			random:   n.env.Random,
			fatal:    n.env.Fatal,
			running:  n.running,
		},
		topicHost: topicHost{id: id, calls: n.keys.calls, letters: n.keys.letters, running: n.running},
		transactionHost: transactionHost{
			participant:  txn.Participant{Topic: id.Topic, Partition: id.Partition},
			coordinators: n.cfg.Transactions,
		},
		shareHost: shareHost{served: id, groups: n.cfg.ShareGroups},
	}
}

// spaceHost tells a partition whether the disk has room.
type spaceHost struct{ space *diskspace.Monitor }

// DiskFull reports whether new batches must be rejected for lack of disk space.
func (h *spaceHost) DiskFull() bool { return h.space.Full() }

// DiskLow reports whether the disk is below its low-water mark.
func (h *spaceHost) DiskLow() bool { return h.space.Full() }

// ClaimSpace admits batches of any size above the low-water mark.
func (h *spaceHost) ClaimSpace(int) bool { return !h.space.Full() }

// metadataHost tells a partition what the metadata says about it.
type metadataHost struct {
	slot      localreplicas.Slot
	group     raftid.Group
	metadata  *controller.Controller
	client    *metaclient.Client
	multiNode bool
}

// MetadataStale reports whether the replica must reject writes. The lease is read first: a lease
// that was renewed after the topic's deletion implies a View that shows the deletion, while the
// replica may still be open.
func (h *metadataHost) MetadataStale() bool {
	return h.multiNode && (!h.client.LeaseValid() || h.metadata.View().GroupDeleted(uint64(h.group)))
}

// RecoveringReplicas implements partition.Host.
func (h *metadataHost) RecoveringReplicas() int {
	return h.metadata.View().MinISRCap(h.slot.ID().Topic, h.slot.Placement())
}

// Rules implements partition.Host.
func (h *metadataHost) Rules() uint16 { return newestRules(h.metadata.View()) }

// newestRules returns the newest version of the deduplication rules that the cluster version allows.
func newestRules(view *metadata.View) uint16 {
	if view.Version() < metadata.Version6 {
		return dedupe.Rules3
	}
	return dedupe.Rules4
}

// RecordsAppendTimes implements partition.Host.
func (h *metadataHost) RecordsAppendTimes() bool {
	return h.metadata.View().Version() >= metadata.Version6
}

// clockHost tells a partition how far the node's clock is from the cluster's.
type clockHost struct {
	clock raftgroup.Clock
	peers *peers.Statuses
}

// ClockCorrection implements partition.Host.
func (h *clockHost) ClockCorrection() time.Duration {
	return h.peers.ClusterTime().Sub(h.clock.Now())
}

// cleaningHost queues a partition for the log cleaner.
type cleaningHost struct {
	cleaner   *cleaning.Cleaner
	events    *slog.Logger
	partition atomic.Pointer[partition.Replica] // set once the replica is open
}

// CleaningDue implements partition.CleaningObserver.
func (h *cleaningHost) CleaningDue() {
	if r := h.partition.Load(); r != nil { // or else setPartition follows
		h.cleaner.Add(r, h.events)
	}
}

// setPartition gives the host its opened replica, which may have called CleaningDue already.
func (h *cleaningHost) setPartition(r *partition.Replica) {
	h.partition.Store(r)
	if r.Cleaning().Due {
		h.CleaningDue()
	}
}
