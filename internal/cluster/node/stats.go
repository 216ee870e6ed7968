package node

import (
	"context"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/cleaning"
	"github.com/oncemq/oncemq/internal/cluster/peers"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/replication/catchup"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

// Stats is a snapshot of a node's metrics. Counters start at 0 when the node starts.
type Stats struct {
	// Producers is the number of producers in the state of all local partitions, and ProducersMax
	// its limit.
	Producers, ProducersMax int64
	// Expired and Evicted count the producers removed by partitions while this node led them.
	Expired, Evicted int64
	// Resends counts the new epochs that began with a stored record, in partitions that this node led.
	Resends int64
	// AwakeReplicas and SleepingReplicas count the partitions' local replicas that do and do not
	// get ticks. Both are 0 on a node without a peer listener.
	AwakeReplicas, SleepingReplicas int
	// ElectionsWon counts how often a local replica became its partition's leader.
	ElectionsWon int64
	// DiskResignations and LinkResignations count how often a local leader gave up leadership
	// because of raftgroup.DiskStall and raftgroup.LinkStall.
	DiskResignations, LinkResignations int64
	// FlushDelay is how long the disk takes for one flush, in steps of 100 ms. It is 0 on a single
	// node.
	FlushDelay time.Duration
	// StalledConnections counts the data connections to peers that stalled and were replaced.
	StalledConnections int64
	// DiskFree and DiskSize are the bytes of the data directory's file system, both 0 if unknown.
	// DiskFull reports that new batches are rejected for lack of space. Parked is the number of
	// partitions whose accepted writes wait for space.
	DiskFree, DiskSize int64
	DiskFull           bool
	Parked             int
	// DiskFreeing is the bytes of deleted files that are not free yet.
	DiskFreeing int64
	// BackgroundRest is how long background work has rested for slow syncs.
	BackgroundRest time.Duration
	// Reopened counts the replicas that gave up batches which did not fit on the disk.
	Reopened int64
	// WAL describes the write-ahead log.
	WAL raftlog.WALStats
	// DirectBytes is the size of the entries that were written past the page cache.
	DirectBytes int64
	// Cleaner describes log compaction.
	Cleaner cleaning.Stats
	// Keys describes idempotency keys.
	Keys KeyStats
	// ReadsHung is set from a hung read until the node accepts leadership again.
	ReadsHung bool
	// CatchUp describes the reads for lagging followers of the partitions that this node leads.
	CatchUp catchup.Stats
	// MetadataCurrent is the result of metaclient.Client.LeaseValid.
	MetadataCurrent bool
	// CorruptReplicas is the number of local replicas with corrupt or unreadable data.
	CorruptReplicas int
	// Reassigning is the number of partitions led here whose replicas are being changed.
	// ReassigningBytes is what their new replicas have yet to copy.
	Reassigning      int
	ReassigningBytes int64
	// ReplicasAdding is the number of replicas that are wanted here and do not vote yet.
	ReplicasAdding int
	// ReplicasRebuilt and ReplicasRemoved count the local replicas that were set aside for a
	// rebuild, and those that were deleted after they had left their partition.
	ReplicasRebuilt, ReplicasRemoved int64
	// Drift has this node and the peers that have reported their clocks and settings recently.
	Drift []peers.Drift
}

// Stats returns the node's metrics. It queries the file system, and waits up to 500 ms for the
// leaders of moving partitions.
func (n *Node) Stats() Stats {
	v := Stats{
		Producers:        n.producers.Count(),
		ProducersMax:     int64(n.cfg.Settings.ProducersPerNode),
		ElectionsWon:     n.leaders.ElectionsWon(),
		DiskFull:         n.space.Full(),
		Parked:           n.flushers.Parked(),
		DiskFreeing:      n.dir.Freer.PendingBytes(),
		BackgroundRest:   n.dir.Pacer.Rested(),
		Reopened:         n.rescuer.Reopened(),
		MetadataCurrent:  n.client.LeaseValid(),
		Drift:            n.peers.Drift(),
		ReadsHung:        n.reads.failing.Load() || n.reads.probation.Load(),
		CatchUp:          n.cluster.catchUp.Stats(),
		Cleaner:          n.cleaning.Stats(),
		Keys:             n.keyStats(),
		DiskResignations: n.resignations[raftgroup.DiskStall].Load(),
		LinkResignations: n.resignations[raftgroup.LinkStall].Load(),
		FlushDelay:       time.Duration(n.flushers.ExpectedDelay()) * tickInterval,
		WAL:              n.flushers.WALStats(),
		DirectBytes:      n.flushers.DirectBytes(),
	}
	v.Expired, v.Evicted = n.producers.Removed()
	v.Resends = n.producers.Resends()
	if n.cluster.multiNode() {
		v.AwakeReplicas, v.SleepingReplicas = n.members.Scheduler.Counts()
		v.StalledConnections = n.cluster.transport.StalledConnections()
	}
	n.addMoveStats(&v)
	v.ReplicasRebuilt, v.ReplicasRemoved = n.moves.retirer.Rebuilt(), n.moves.retirer.Removed()
	v.CorruptReplicas = n.faults.Corrupt()
	if free, size, err := n.Space(); err == nil {
		v.DiskFree, v.DiskSize = free, size
	}
	return v
}

// Repairs returns the counters of the repairs of local replicas. Unlike Stats, it visits no
// partition.
func (n *Node) Repairs() adminapi.Repairs {
	patched := n.repair.patcher.Stats()
	return adminapi.Repairs{
		PatchedRanges:    patched.PatchedRanges,
		PatchedSnapshots: patched.PatchedSnapshots,
		RebuiltReplicas:  n.moves.retirer.Rebuilt(),
	}
}

func (n *Node) addMoveStats(v *Stats) {
	for _, t := range n.Topics().All() {
		for i, p := range t.Partitions {
			if p.Settled() {
				continue
			}
			if n.Leadership(t, int32(i)).Leader == n.NodeID() {
				v.Reassigning++
			}
			placement := p.Placement()
			if at := slices.IndexFunc(placement.Wanted, n.isLocal); at >= 0 && !slices.Contains(placement.Voters, placement.Wanted[at]) {
				v.ReplicasAdding++
			}
		}
	}
	if v.Reassigning == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(n.running, nodeReportTimeout)
	defer cancel()
	lefts, _ := n.copyProgress(ctx)
	for _, left := range lefts {
		v.ReassigningBytes += left
	}
}
