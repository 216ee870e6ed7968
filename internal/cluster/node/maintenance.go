package node

import (
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/workqueue"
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
	// evictionBackoffDivisor divides the minimum eviction age to give the delay after a round that
	// found no producer to evict.
	evictionBackoffDivisor = 16
)

// runMaintenance does the node's periodic work until the node is closed.
func (n *Node) runMaintenance() {
	n.tasks.Go(func() { workqueue.Repeat(n.running, idleFileInterval, nil, func() { vfs.CloseIdle(n.env.FS) }) })
	retry, eviction := time.NewTicker(retryInterval), time.NewTicker(evictionInterval)
	defer retry.Stop()
	defer eviction.Stop()
	var r producerEvictor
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
			r.step(n, now)
		}
	}
}

// scheduleOnAll schedules maintenance tasks on every replica without waiting for them.
func (n *Node) scheduleOnAll(tasks raftgroup.MaintenanceTask) {
	n.metadata.ScheduleMaintenance(tasks)
	for _, p := range n.placer.Replicas() {
		p.ScheduleMaintenance(tasks)
	}
}

// producerEvictor keeps the node's producer count below its limit. Above 95% of the limit it evicts
// the least recently used producers of all partitions, down to 90%.
//
// A partition reports only the idle time of its least recently used producer, as of its last scan,
// and scans when it is asked to expire or evict. Eviction therefore works in rounds: the first
// makes all partitions scan, and each later one evicts the producers idle for at least 7/8 of the
// longest reported time.
type producerEvictor struct {
	active  bool
	scanned bool      // all partitions were asked to scan since active was set
	next    time.Time // earliest time of the next round
}

// nearProducerLimit reports whether the node has enough producers to start evicting them.
func (n *Node) nearProducerLimit() bool {
	return n.producers.Load() > int64(n.cfg.Settings.ProducersPerNode)*95/100
}

func (r *producerEvictor) step(n *Node, now time.Time) {
	count, limit := n.producers.Load(), int64(n.cfg.Settings.ProducersPerNode)
	surplus := count - limit*90/100
	r.active = surplus > 0 && (r.active || n.nearProducerLimit())
	if !r.active {
		r.scanned = false
		return
	}
	if now.Before(r.next) {
		return
	}
	if !r.scanned {
		r.scanned = true
		n.scheduleOnAll(raftgroup.TaskExpireProducers)
		return
	}
	minAge := n.settings().ProducerEvictionMinAge
	candidates, idle := idlest(n.evictionCandidates(), minAge)
	if len(candidates) == 0 {
		r.next = now.Add(minAge / evictionBackoffDivisor)
		return
	}
	var total int64
	for _, c := range candidates {
		total += int64(c.producers)
	}
	for _, c := range candidates {
		// Proportional to its producer count and rounded up: only the partition knows how many are
		// idle that long.
		share := (surplus*int64(c.producers) + total - 1) / total
		c.partition.EvictIdle(idle, int(share))
	}
}

// evictionCandidate is a partition and its last reported producer statistics.
type evictionCandidate struct {
	partition *partition.Replica
	oldest    time.Duration // idle time of the least recently used producer
	producers int
}

// evictionCandidates returns the ready partitions. An offline partition cannot evict, so its oldest
// producer must not set the threshold for the others.
func (n *Node) evictionCandidates() []evictionCandidate {
	var all []evictionCandidate
	for _, p := range n.placer.Replicas() {
		if s := p.Status(); s.Ready {
			all = append(all, evictionCandidate{p, s.OldestIdle, s.Producers})
		}
	}
	return all
}

// idlest returns the candidates whose oldest producer is nearly the oldest on the node, and the
// idle time from which to evict, at least minAge. It modifies all.
func idlest(all []evictionCandidate, minAge time.Duration) ([]evictionCandidate, time.Duration) {
	idle := minAge
	for _, c := range all {
		idle = max(idle, c.oldest/8*7)
	}
	return slices.DeleteFunc(all, func(c evictionCandidate) bool { return c.producers == 0 || c.oldest < idle }), idle
}
