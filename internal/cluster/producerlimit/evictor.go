package producerlimit

import (
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/replication/partition"
)

// backoffDivisor divides the minimum eviction age to give the delay after a round that found no
// producer to evict.
const backoffDivisor = 16

// Partition is a local replica. *partition.Replica implements it.
type Partition interface {
	Status() partition.Status
	EvictIdle(idle time.Duration, most int)
}

// Evictor keeps the node's producer count below its limit. Above 95% of the limit it evicts
// the least recently used producers of all partitions, down to 90%.
//
// A partition reports only the idle time of its least recently used producer, as of its last scan,
// and scans when it is asked to expire or evict. Eviction therefore works in rounds: the first
// makes all partitions scan, and each later one evicts the producers idle for at least 7/8 of the
// longest reported time.
type Evictor[P Partition] struct {
	Counter *Counter
	// Partitions returns the local replicas, and Scan has them all scan their producers.
	Partitions func() []P
	Scan       func()

	active  bool
	scanned bool      // all partitions were asked to scan since active was set
	next    time.Time // earliest time of the next round
}

// Step runs a round if one is due. It evicts no producer that has been idle for less than minAge.
// Calls must not overlap.
func (e *Evictor[P]) Step(now time.Time, minAge time.Duration) {
	surplus := e.Counter.Count() - e.Counter.Limit*90/100
	e.active = surplus > 0 && (e.active || e.Counter.nearLimit())
	if !e.active {
		e.scanned = false
		return
	}

	if now.Before(e.next) {
		return
	}
	if !e.scanned {
		e.scanned = true
		e.Scan()
		return
	}

	candidates, idle := idlest(e.candidates(), minAge)
	if len(candidates) == 0 {
		e.next = now.Add(minAge / backoffDivisor)
		return
	}

	var total int64
	for _, c := range candidates {
		total += int64(c.producers)
	}
	for _, c := range candidates {
		// Proportional to its producer count and rounded up: only the partition knows how many are
		// idle that long.
		toEvict := (surplus*int64(c.producers) + total - 1) / total
		c.partition.EvictIdle(idle, int(toEvict))
	}
}

// candidate is a partition and its last reported producer statistics.
type candidate struct {
	partition Partition
	oldest    time.Duration // idle time of the least recently used producer
	producers int
}

// candidates returns the ready partitions. An offline partition cannot evict, so its oldest
// producer must not set the threshold for the others.
func (e *Evictor[P]) candidates() []candidate {
	var all []candidate
	for _, p := range e.Partitions() {
		if s := p.Status(); s.Ready {
			all = append(all, candidate{partition: p, oldest: s.OldestIdle, producers: s.Producers})
		}
	}
	return all
}

// idlest returns the candidates whose oldest producer is nearly the oldest on the node, and the
// idle time from which to evict, at least minAge. It modifies all.
func idlest(all []candidate, minAge time.Duration) ([]candidate, time.Duration) {
	idle := minAge
	for _, c := range all {
		idle = max(idle, c.oldest/8*7)
	}
	return slices.DeleteFunc(all, func(c candidate) bool { return c.producers == 0 || c.oldest < idle }), idle
}
