package catchup

import (
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/testutil/replicatest"
)

// queuedBytes is a BulkPeers with a fixed queue size.
type queuedBytes struct {
	BulkPeers
	bytes int
}

func (q *queuedBytes) BulkBytes(uint32) int { return q.bytes }

// This compiles only if package replicatest has the same limit.
var _ [0]bool = [HoldTimeout - replicatest.CatchUpTimeout]bool{}

// waking returns an owner of claims that calls wake.
func waking(wake func()) *Sender { return &Sender{cfg: Config{Jobs: &Jobs{Wake: wake}}} }

func TestBudgetGrantsUrgentClaimsFirstWithoutStarvingOthers(t *testing.T) {
	now, queue := time.Unix(1, 0), &queuedBytes{bytes: 4 * roundBytes}
	b := NewBudget(queue, memlimit.Plan{Limit: 512 << 20})
	var claims []*claim
	var order []int
	for i := range 12 {
		claims = append(claims, b.claim(now, 2, i >= 2, waking(func() { order = append(order, i) })))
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
		now, b := time.Unix(1, 0), NewBudget(nil, memlimit.Plan{Limit: 512 << 20})
		for range 200 {
			if c := b.claim(now, 2, false, waking(func() {})); b.beginRead(now, c, false) {
				b.endRead(now, c, bytes)
			}
		}
		if got := b.Stats(); got.Active != want || got.ReadBytes != int64(want*bytes) {
			t.Errorf("rounds of %d bytes: %+v, want %d active", bytes, got, want)
		}
		if !b.beginRead(now, b.claim(now, 3, false, waking(func() {})), false) {
			t.Errorf("rounds of %d bytes: another peer waits", bytes)
		}
	}
}

// Claims expire while their reads hang, but the reads' buffers stay limited.
func TestBudgetLimitsHungReads(t *testing.T) {
	now, b, reads := time.Unix(1, 0), NewBudget(nil, memlimit.Plan{Limit: 512 << 20}), 0
	for range 100 {
		if now = now.Add(time.Second); b.beginRead(now, b.claim(now, 2, false, waking(func() {})), false) {
			reads++
		}
	}
	if reads != maxReads {
		t.Errorf("%d reads started, want %d", reads, maxReads)
	}
}

// steppedBudget has room for eight rounds in its window, and for half a round in its step.
func steppedBudget() *Budget {
	b := NewBudget(nil, memlimit.Plan{})
	b.SetStep(func() int64 { return roundBytes / 2 })
	return b
}

// beginReads claims ten rounds and returns those that may be read, and those that have to wait.
func beginReads(b *Budget, now time.Time, urgent bool) (reading, waiting []*claim) {
	for range 10 {
		if c := b.claim(now, 2, urgent, waking(func() {})); b.beginRead(now, c, urgent) {
			reading = append(reading, c)
		} else {
			waiting = append(waiting, c)
		}
	}
	return reading, waiting
}

// The next reads begin as soon as the last one ends, as many as fit into a step at its size.
func TestBudgetReadsOneStepAtATime(t *testing.T) {
	for bytes, want := range map[int]int{roundBytes / 2: 1, roundBytes / 8: 4, 100: 7} {
		now, b := time.Unix(1, 0), steppedBudget()
		reading, _ := beginReads(b, now, false)
		if len(reading) != 1 {
			t.Fatalf("%d reads began at first, want 1", len(reading))
		}

		b.endRead(now, reading[0], bytes)
		if got := b.Stats().Active - 1; got != want {
			t.Errorf("after a read of %d bytes: %d more were granted, want %d", bytes, got, want)
		}
	}
}

func TestHungReadGivesUpItsStep(t *testing.T) {
	now, b := time.Unix(1, 0), steppedBudget()
	_, waiting := beginReads(b, now, false)
	if !b.beginRead(now.Add(pollInterval), waiting[0], false) {
		t.Errorf("after %v, the next read still waits for the first", pollInterval)
	}
}

// A follower on which writes depend gets full rounds, and as many as the window holds.
func TestUrgentClaimsTakeNoSteps(t *testing.T) {
	now, b := time.Unix(1, 0), steppedBudget()
	beginReads(b, now, false)
	if reading, _ := beginReads(b, now, true); len(reading) != 7 {
		t.Errorf("%d urgent reads began beside another one, want 7", len(reading))
	}
	if urgent, other := b.roundLimit(true), b.roundLimit(false); urgent != roundBytes || other != roundBytes/2 {
		t.Errorf("urgent rounds have %d bytes and others %d, want a full round and a step", urgent, other)
	}
}
