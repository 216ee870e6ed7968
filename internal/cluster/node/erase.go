package node

import (
	"time"

	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/cleanerpool"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// eraseDelay is the time from the start of a node to its first round of erasing, so that restarts
// postpone nothing. It is also the time from sealing a segment to replacing it, in which its
// snapshot is written and fetches stop using sendfile on it.
const eraseDelay = seglog.FreshFor

const eraseFailed = "failed to erase deleted records; will retry"

// runErasing removes deleted data from the files that are still in use, every log.erase.interval.ms
// until the node is closed. The copying has its own goroutine, so that it delays neither the WAL nor
// the metadata log.
func (n *Node) runErasing() {
	interval := n.cfg.Settings.EraseInterval
	delay := min(eraseDelay, interval/2)
	first, sealed := make(chan struct{}, 1), make(chan struct{}, 1)
	defer time.AfterFunc(delay, func() { workqueue.Signal(first) }).Stop()
	n.tasks.Go(func() {
		for range sealed {
			pausePass(n.running, delay)
			n.erasePartitions()
		}
	})
	defer close(sealed)
	workqueue.Repeat(n.running, interval, first, func() {
		n.flushers.EraseWAL()
		n.scheduleOnAll(raftgroup.TaskErase)
		workqueue.Signal(sealed)
	})
}

func (n *Node) erasePartitions() {
	for _, set := range n.placer.Sets() {
		for slot := range set.Slots() {
			r := slot.Replica()
			if r == nil || n.running.Err() != nil {
				continue
			}
			if err := n.eraseReplica(r); cleanerpool.IsFailure(err) {
				n.events.Warn(eraseFailed, "topic", set.Topic().Name, "partition", slot.Index(), "error", err)
			}
		}
	}
}

// eraseIfDue makes up for a round that has skipped the replica during its pass.
func (c replicaCleaner) eraseIfDue() {
	if !c.replica.EraseDue() {
		return
	}
	if err := c.node.eraseReplica(c.replica); cleanerpool.IsFailure(err) {
		c.events.Warn(eraseFailed, "error", err)
	}
}

// eraseReplica shares the disk with producers as a cleaner pass does.
func (n *Node) eraseReplica(r *partition.Replica) error {
	pace := n.cleaning.newPassPace()
	return r.Erase(func(written int) error {
		if err := pace.step(n.running, int64(written)); err != nil {
			return err
		}
		return n.running.Err()
	})
}
