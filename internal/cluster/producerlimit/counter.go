// Package producerlimit keeps the producer state of all partitions of a node within one limit.
//
// The partitions report their producers to a Counter, which refuses a new one at the limit. The
// Evictor begins to make room before that, and takes the producers that have been idle longest.
package producerlimit

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// Counter counts the producers in the state of all local partitions. As a TopicCounter, it
// implements the methods of partition.Host about producers. It is safe for concurrent use.
type Counter struct {
	// Limit must not change after the first call.
	Limit int64

	count, expired, evicted atomic.Int64
	resends                 atomic.Int64
	expirationMin           atomic.Int64 // a time.Duration
	limitLog                sharedlimit.Log

	mu      sync.Mutex
	byTopic sharedlimit.Ledger[string] // its total is count
}

// Count returns the number of producers.
func (c *Counter) Count() int64 { return c.count.Load() }

// Removed returns the sums of ProducersRemoved.
func (c *Counter) Removed() (expired, evicted int64) { return c.expired.Load(), c.evicted.Load() }

// nearLimit reports whether the node has enough producers to start evicting them.
func (c *Counter) nearLimit() bool { return c.Count() > c.Limit*95/100 }

// ProducersRemoved counts expired or evicted producers.
func (c *Counter) ProducersRemoved(n int, evicted bool) {
	if evicted {
		c.evicted.Add(int64(n))
	} else {
		c.expired.Add(int64(n))
	}
}

// CountResend counts a producer that has begun an epoch with a stored record.
func (c *Counter) CountResend() { c.resends.Add(1) }

// Resends returns the number of calls to CountResend.
func (c *Counter) Resends() int64 { return c.resends.Load() }

// Conditions implements partition.Host. A leader stays until it has rejected a producer, because
// only leaders evict. A follower declines earlier, since its count lags behind the leader's.
func (c *Counter) Conditions(leads bool) raftgroup.Conditions {
	return raftgroup.ProducerLimit.If(!leads && c.nearLimit())
}

// ProducerExpirationMin returns the producer expiration that all nodes last agreed on.
func (c *Counter) ProducerExpirationMin() time.Duration {
	return time.Duration(c.expirationMin.Load())
}

// SetExpirationMin sets the result of ProducerExpirationMin.
func (c *Counter) SetExpirationMin(d time.Duration) { c.expirationMin.Store(int64(d)) }

// TopicCounter is a Counter as the partitions of one topic use it. Partitions do not know their
// producers' principals, so the topic is the holder.
type TopicCounter struct {
	*Counter
	Topic string
	// Log must not block.
	Log *slog.Logger
	Now func() time.Time
}

// ReserveProducer counts one more producer, unless the node is at its limit. Topics with few
// producers may together exceed the limit by a small part, so that one topic cannot stop all others.
func (t TopicCounter) ReserveProducer() bool {
	rejection, ok := t.reserve()
	if !ok {
		t.limitLog.Write(t.Log, t.Now(), rejection)
	}
	return ok
}

func (t TopicCounter) reserve() (rejection sharedlimit.Event, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	beyond := t.byTopic.Total() - t.Limit
	if beyond >= 0 && (beyond >= t.Limit/sharedlimit.SmallDivisor || !t.byTopic.MayExceed(t.Topic, t.Limit)) {
		return t.byTopic.Rejection(sharedlimit.Producers, t.Topic), false
	}
	t.add(1)
	return sharedlimit.Event{}, true
}

// CountProducers adds n to the topic's producer count.
func (t TopicCounter) CountProducers(n int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.add(int64(n))
}

func (t TopicCounter) add(n int64) {
	t.byTopic.Add(t.Topic, n)
	t.count.Add(n)
}
