package catchup

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/memlimit"
)

func TestThrottleAdmitsSixteenLearnersRepairsFirst(t *testing.T) {
	throttle, now, woken := &NewBudget(nil, memlimit.Plan{}).learners, time.Unix(1, 0), map[int]bool{}
	var slots []*slot
	for i := range maxLearners + 2 {
		slots = append(slots, &slot{wake: func() { woken[i] = true }})
		if got := throttle.acquire(now, slots[i], i == maxLearners+1); got != (i < maxLearners) {
			t.Fatalf("learner %d active = %v", i, got)
		}
	}
	const move, repair = maxLearners, maxLearners + 1
	if throttle.acquire(now, slots[0], false) || !woken[repair] || !throttle.acquire(now, slots[1], false) {
		t.Fatal("want exactly one move to yield to the repair")
	}
	if throttle.release(now, slots[repair]); !slots[0].active || woken[move] {
		t.Fatal("want the move that yielded to go on before the one that has not started")
	}
	if !throttle.acquire(now.Add(slotTimeout), slots[move], false) {
		t.Fatal("learners that have stopped asking keep their slots")
	}
}

// Two learners read as much as they may for 100 s, in entries that exceed their grants.
func TestThrottleSharesRates(t *testing.T) {
	const rate, entry = 1 << 20, 300_000
	for name, c := range map[string]struct {
		limits      [2]Throttle
		secondFirst bool // the second learner is a repair
		total       float64
	}{
		"one rate for all nodes":     {limits: [2]Throttle{{Rate: rate}, {Rate: rate}}, secondFirst: false, total: rate},
		"a repair takes it all":      {limits: [2]Throttle{{Rate: rate}, {Rate: rate}}, secondFirst: true, total: rate},
		"a follower rate per node":   {limits: [2]Throttle{{Rate: 1, FollowerRate: rate}, {Rate: 1, FollowerRate: rate}}, secondFirst: false, total: 2 * rate},
		"the lower of Kafka's rates": {limits: [2]Throttle{{LeaderRate: rate, FollowerRate: 9 * rate}, {LeaderRate: rate}}, secondFirst: false, total: rate},
		"Kafka's rate is separate":   {limits: [2]Throttle{{Rate: rate, LeaderRate: 2 * rate}, {Rate: rate}}, secondFirst: false, total: 3 * rate},
	} {
		throttle, now, read := &NewBudget(nil, memlimit.Plan{}).learners, time.Unix(1, 0), [2]float64{}
		for range 1000 {
			now = now.Add(tickInterval)
			for i, limits := range c.limits {
				for g, ok := throttle.take(now, uint32(i), limits, c.secondFirst && i == 1); ok; {
					throttle.settle(g, entry)
					read[i] += entry / 100
					g, ok = throttle.take(now, uint32(i), limits, c.secondFirst && i == 1)
				}
			}
		}
		if share := (read[0] + read[1]) / c.total; share < 0.95 || share > 1.05 || c.secondFirst && read[0] > rate/20 {
			t.Errorf("%s: read %.0f bytes per second, want %.0f in total", name, read, c.total)
		}
	}
}
