package raftgroup

import (
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/memlimit"
)

// queuedBytes is a BulkPeers with a fixed queue size.
type queuedBytes struct {
	BulkPeers
	bytes int
}

func (q *queuedBytes) BulkBytes(uint32) int { return q.bytes }

func TestBudgetGrantsUrgentClaimsFirstWithoutStarvingOthers(t *testing.T) {
	now, queue := time.Unix(1, 0), &queuedBytes{bytes: 4 * roundBytes}
	b := NewCatchUpBudget(queue, memlimit.Plan{Limit: 512 << 20})
	var claims []*claim
	var order []int
	for i := range 12 {
		claims = append(claims, b.claim(now, 2, i >= 2, &catchUp{wake: func() { order = append(order, i) }}))
	}
	if len(order) > 0 {
		t.Fatalf("claims %v granted while the transport's queue is full", order)
	}
	queue.bytes = 0
	b.beginRead(now.Add(pollInterval), claims[0], false)
	for i := 0; i < len(order); i++ {
		if active := b.Stats().Active; active > 4 {
			t.Fatalf("%d rounds at once, want at most 4", active)
		}
		b.release(now, claims[order[i]])
	}
	if want := []int{2, 3, 4, 5, 6, 7, 8, 0, 9, 10, 11, 1}; !slices.Equal(order, want) {
		t.Errorf("order = %v, want %v", order, want)
	}
}

func TestBudgetChargesWhatWasRead(t *testing.T) {
	for bytes, want := range map[int]int{100: 97, roundBytes: 4, 20 << 20: 1} {
		now, b := time.Unix(1, 0), NewCatchUpBudget(nil, memlimit.Plan{Limit: 512 << 20})
		for range 200 {
			if c := b.claim(now, 2, false, &catchUp{wake: func() {}}); b.beginRead(now, c, false) {
				b.endRead(now, c, bytes)
			}
		}
		if got := b.Stats(); got.Active != want || got.ReadBytes != int64(want*bytes) {
			t.Errorf("rounds of %d bytes: %+v, want %d active", bytes, got, want)
		}
		if !b.beginRead(now, b.claim(now, 3, false, &catchUp{wake: func() {}}), false) {
			t.Errorf("rounds of %d bytes: another peer waits", bytes)
		}
	}
}

// Claims expire while their reads hang, but the reads' buffers stay limited.
func TestBudgetLimitsHungReads(t *testing.T) {
	now, b, reads := time.Unix(1, 0), NewCatchUpBudget(nil, memlimit.Plan{Limit: 512 << 20}), 0
	for range 100 {
		if now = now.Add(time.Second); b.beginRead(now, b.claim(now, 2, false, &catchUp{wake: func() {}}), false) {
			reads++
		}
	}
	if reads != maxReads {
		t.Errorf("%d reads started, want %d", reads, maxReads)
	}
}
