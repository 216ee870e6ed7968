package node

import (
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

const (
	// retryInterval is how often everything is tried again that has failed.
	retryInterval = time.Minute
	// reliefInterval is how often the number of producers is compared with the node's cap.
	evictionInterval = time.Second
	// reliefPause is the pause after a round that found nobody to evict, as a part of the age at which there can be one.
	evictionBackoffDivisor = 16
)

// keepHouse has all replicas do what is due now and then, until the node is closed.
func (n *Node) runMaintenance() {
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
			n.pruneLeaders()
			n.deletions.prune()
			n.resume()
		case now := <-eviction.C:
			r.step(n, now)
		}
	}
}

// repeat runs a task at each interval, and whenever wanted is signalled, until the node is closed.
func (n *Node) repeat(interval time.Duration, trigger <-chan struct{}, task func()) {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		select {
		case <-n.running.Done():
			return
		case <-ticker.C:
		case <-trigger:
		}
		task()
	}
}

// signal wakes the reader of a channel with capacity 1. It does not block.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// doChores asks every replica to do chores. It does not wait for any of them.
func (n *Node) scheduleOnAll(tasks raftgroup.MaintenanceTask) {
	n.metadata.ScheduleMaintenance(tasks)
	for _, p := range n.placer.replicas() {
		p.ScheduleMaintenance(tasks)
	}
}

// reliever keeps the number of producers that all partitions remember below the node's cap: above 95 % of it, the least
// recently used ones of the whole node go, down to 90 %.
//
// A partition only tells how long its least recently used producer has been idle, as of its last look, and it looks when
// it is asked to expire or evict some. So this goes in rounds: in the first all look, in each that follows those go that
// were idle for at least 7/8 of the longest time that any partition tells.
type producerEvictor struct {
	active  bool
	scanned bool      // all have been asked to look since active
	next    time.Time // no round before
}

func (r *producerEvictor) step(n *Node, now time.Time) {
	count, limit := n.producers.Load(), int64(n.cfg.Settings.ProducersPerNode)
	surplus := count - limit*90/100
	if r.active = surplus > 0 && (r.active || count > limit*95/100); !r.active {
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
		// In proportion to what it has, rounded up: how many of them were idle for so long only the partition knows.
		share := (surplus*int64(c.producers) + total - 1) / total
		c.partition.EvictIdle(idle, int(share))
	}
}

// candidate is a partition that has producers to evict, as far as it tells.
type evictionCandidate struct {
	partition *partition.Replica
	oldest    time.Duration // idle time of the least recently used one
	producers int
}

// candidates returns what all partitions that can forget somebody tell of their producers. One that is offline cannot, and
// its oldest must not set the age that the others' are measured by.
func (n *Node) evictionCandidates() []evictionCandidate {
	var all []evictionCandidate
	for _, p := range n.placer.replicas() {
		if s := p.Status(); s.Ready {
			all = append(all, evictionCandidate{p, s.OldestIdle, s.Producers})
		}
	}
	return all
}

// idlest returns those of all partitions whose least recently used producers are about the least recently used ones of
// them all, and how long these were idle at least: not less than minAge. It reuses all.
func idlest(all []evictionCandidate, minAge time.Duration) ([]evictionCandidate, time.Duration) {
	idle := minAge
	for _, c := range all {
		idle = max(idle, c.oldest/8*7)
	}
	return slices.DeleteFunc(all, func(c evictionCandidate) bool { return c.producers == 0 || c.oldest < idle }), idle
}
