package raftgroup_test

import (
	"testing"
	"time"
)

// A follower with a stalled disk holds at most one append beyond the limit, and gets the others
// later. That is also so if each append exceeds the limit.
func TestStalledFollowerStaysWithinItsBacklog(t *testing.T) {
	const batchBytes, overhead = 5000, 1000
	for _, limit := range []int64{1, 3 * batchBytes} {
		c := newCluster(t, 1)
		l := c.leader()
		slow, other := c.others(l)
		l.storeBatches(1, 100) // other entries precede the first batch
		slow.Backlog.Limit, slow.Frozen = limit, true
		before := slow.core.LastIndex()
		l.storeBatches(10, batchBytes)
		c.Advance(time.Second)
		taken := int64(slow.core.LastIndex()-before) * batchBytes
		if held := slow.Backlog.Held(); taken == 0 || held < limit || held > limit+batchBytes+overhead || taken > held+batchBytes {
			t.Errorf("limit %d: the follower has taken %d bytes and holds %d", limit, taken, held)
		}
		slow.Frozen = false
		c.Until("catch-up", func() bool { return slow.hasAllOf(l) })
		if held := slow.Backlog.Held() + other.Backlog.Held(); held != 0 {
			t.Errorf("limit %d: idle followers hold %d bytes, want 0", limit, held)
		}
	}
}

// While other partitions fill the budget on both followers, small batches commit and large ones wait.
func TestFullBacklogDelaysOnlyLargeBatches(t *testing.T) {
	c := newCluster(t, 1)
	l := c.leader()
	a, b := c.others(l)
	a.Backlog.Limit, b.Backlog.Limit = 0, 0
	l.storeBatches(3, 100)
	large := l.submit(batchOf(-1, -1, -1, 1, make([]byte, 5000)), -1)
	if c.Advance(time.Second); large.ended() {
		t.Fatalf("large batch has ended with %+v, want it to wait", large.ack)
	}
	a.Backlog.Limit, b.Backlog.Limit = 1, 1
	if c.Until("the response", large.ended); large.ack.Err != nil {
		t.Errorf("large batch: %v", large.ack.Err)
	}
}
