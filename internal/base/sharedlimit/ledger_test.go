package sharedlimit

import (
	"bytes"
	"log/slog"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
)

func TestLargestFollowsEveryChange(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	holders := []string{"", "a", "b", "c"}
	held := map[string]int64{}
	var l Ledger[string]

	for step := range 5000 {
		holder := holders[random.IntN(len(holders))]
		amount := random.Int64N(4) - held[holder]
		held[holder] += amount
		l.Add(holder, amount)
		if random.IntN(2) == 0 {
			continue
		}

		var want string
		var total int64
		for _, h := range holders {
			total += held[h]
			if held[h] > held[want] {
				want = h
			}
		}
		if got, most := l.Largest(); got != want || most != held[want] || l.Total() != total {
			t.Fatalf("step %d: largest = %q with %d of %d, want %q of %v", step, got, most, l.Total(), want, held)
		}
	}
}

// However much the claimants want, each takes only a small part, and nothing moves twice.
func TestLargestHolderGivesWayOnlyToSmallOnes(t *testing.T) {
	for _, c := range []struct{ limit, a, b int64 }{{160, 10, 10}, {100, 7, 7}, {16, 1, 1}, {3, 1, 1}, {2, 1, 0}, {1, 0, 0}} {
		var l Ledger[string]
		l.Add("large", c.limit)

		var moves int64
		for range 100 {
			for _, claimant := range []string{"large", "a", "b"} {
				if holder, must := l.MustGiveWay(claimant, c.limit); must {
					l.Add(holder, -1)
					l.Add(claimant, 1)
					moves++
				}
			}
		}
		if l.Held("a") != c.a || l.Held("b") != c.b || moves != c.a+c.b {
			t.Errorf("after %d moves: %v, want %+v", moves, l.held, c)
		}
	}
}

func TestOnlySmallHoldersExceedALimit(t *testing.T) {
	const limit = 160
	var l Ledger[string]
	l.Add("large", limit)
	if l.MayExceed("large", limit) {
		t.Error("the only holder may exceed the limit")
	}

	for i := range 100 {
		for claimant := string(rune('A' + i)); l.MayExceed(claimant, limit); {
			l.Add(claimant, 1)
		}
	}
	if l.Held("A") != limit/SmallDivisor || l.Total() != 2*limit {
		t.Errorf("the first small holder has %d of %d, want %d of %d", l.Held("A"), l.Total(), limit/SmallDivisor, 2*limit)
	}
}

// A flood of rejections hides neither an eviction nor another limit.
func TestLogLimitsEachKindOfLine(t *testing.T) {
	var l Ledger[string]
	l.Add("User:large", 7)
	l.Add("User:small", 1)

	var out bytes.Buffer
	var log Log
	to, now := slog.New(slog.NewTextHandler(&out, nil)), time.Unix(1, 0)
	for range 3 {
		log.Write(to, now, l.Rejection(Connections, "User:small"), "partition", 4)
		log.Write(to, now, l.Eviction(Connections, "User:small", "User:large"))
		log.Write(to, now, l.Rejection(ShareSessions, "User:small"))
	}
	log.Write(to, now.Add(loglimit.Interval), l.Rejection(Connections, "User:small"))

	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	if len(lines) != 4 || !strings.Contains(lines[1], "gives way") || !strings.HasSuffix(lines[3], "suppressed=2") {
		t.Fatalf("log = %s, want three different lines, and the first again", &out)
	}
	for _, want := range []string{"claimant=User:small largest_holder=User:large held=7 total=8", Connections.Remedy, "partition=4"} {
		if !strings.Contains(lines[0], want) {
			t.Errorf("line %q lacks %q", lines[0], want)
		}
	}
}
