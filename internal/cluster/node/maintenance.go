package node

import (
	"time"

	"github.com/oncemq/oncemq/internal/cluster/producerlimit"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

const (
	// retryInterval is how often failed background work is retried, and the WAL checkpointed.
	retryInterval = time.Minute
	// idleFileInterval is how often the files are closed that were not used since the last time.
	idleFileInterval = 10 * time.Second
	// evictionInterval is how often the producer count is compared with the node's limit.
	evictionInterval = time.Second
)

// runMaintenance does the node's periodic work until the node is closed.
func (n *Node) runMaintenance() {
	n.repeat(idleFileInterval, nil, func() { vfs.CloseIdle(n.env.FS) })

	retry, eviction := time.NewTicker(retryInterval), time.NewTicker(evictionInterval)
	defer retry.Stop()
	defer eviction.Stop()

	evictor := producerlimit.Evictor[*partition.Replica]{
		Counter:    &n.producers,
		Partitions: n.localReplicas.Replicas,
		Scan:       func() { n.scheduleOnAll(raftgroup.TaskExpireProducers) },
	}
	for {
		select {
		case <-n.running.Done():
			return
		case <-retry.C:
			n.scheduleOnAll(raftgroup.TaskRetrySnapshots)
			n.maintainKeys()
			n.flushers.AgeWAL()
			n.leaders.DropDeleted(n.Topics().GroupDeleted)
			n.deletions.prune()
			n.resume()
		case now := <-eviction.C:
			evictor.Step(now, n.settings().ProducerEvictionMinAge)
		}
	}
}

// scheduleOnAll schedules maintenance tasks on every replica without waiting for them.
func (n *Node) scheduleOnAll(tasks raftgroup.MaintenanceTask) {
	n.metadata.ScheduleMaintenance(tasks)
	for _, p := range n.localReplicas.Replicas() {
		p.ScheduleMaintenance(tasks)
	}
}
