package audit

import (
	"fmt"
	"testing"
	"time"
)

var recentStart = time.Unix(1_700_000_000, 0)

func TestRecentMergesRepetitionsUntilTheyAreOld(t *testing.T) {
	var r Recent[string]
	last := recentStart.Add(time.Minute)
	r.Add(recentStart, "a", "key", "first")
	r.Add(last, "a", "key", "second")
	list, truncated := r.List(last.Add(RecentAge))
	if want := (Repeated[string]{"key", "second", 2, recentStart, last}); len(list) != 1 || list[0] != want || truncated {
		t.Errorf("list = %v, truncated = %t, want only %v", list, truncated, want)
	}
	late := last.Add(RecentAge + 1)
	if list, _ := r.List(late); len(list) != 0 {
		t.Errorf("after RecentAge: list = %v", list)
	}
	r.Add(late, "a", "key", "third")
	if list, _ := r.List(late); len(list) != 1 || list[0].Count != 1 || list[0].First != late {
		t.Errorf("after a late repetition: list = %v, want a new count", list)
	}
}

func TestFloodsReplaceOnlyTheirOwnEntries(t *testing.T) {
	type key struct{ client, n int }
	for _, c := range []struct{ flooders, want int }{{1, RecentPerClientMax + 3}, {40, RecentMax}} {
		var r Recent[key]
		now := recentStart
		add := func(client, n int) {
			now = now.Add(time.Millisecond)
			r.Add(now, fmt.Sprint(client), key{client, n}, "")
		}
		add(-1, 0)
		add(-1, 1)
		const rounds = 150
		for n := range rounds {
			for client := range c.flooders {
				add(client, n)
			}
		}
		add(-2, 0)
		list, truncated := r.List(now)
		kept := make(map[key]bool)
		for _, e := range list {
			kept[e.Key] = true
		}
		if len(list) != c.want || len(r.byKey) != c.want || !truncated {
			t.Errorf("%d flooders: %d entries, truncated = %t, want %d and true", c.flooders, len(list), truncated, c.want)
		}
		if !kept[key{-1, 0}] || !kept[key{-1, 1}] || !kept[key{-2, 0}] || !kept[key{0, rounds - 1}] || kept[key{0, 0}] {
			t.Errorf("%d flooders: want the entries of the quiet clients and the latest of a flooder", c.flooders)
		}
		if _, truncated := r.List(now.Add(RecentAge + 1)); truncated {
			t.Errorf("%d flooders: the list is still truncated after RecentAge", c.flooders)
		}
	}
}

func TestRecentForgetsClientsWithoutEntries(t *testing.T) {
	var r Recent[int]
	for n := range 2 * RecentMax {
		r.Add(recentStart.Add(time.Duration(n)), fmt.Sprint(n), n, "")
	}
	if len(r.clients) != RecentMax || r.byKey[RecentMax] == nil {
		t.Errorf("%d clients are kept, want the latest %d", len(r.clients), RecentMax)
	}
}

func TestExpiredEntriesAreReplacedFirst(t *testing.T) {
	var r Recent[int]
	for n := range RecentMax {
		r.Add(recentStart, fmt.Sprint(n), n, "")
	}
	now := recentStart.Add(RecentAge + 1)
	for n := range RecentPerClientMax + 1 {
		r.Add(now, "late", -1-n, "")
		if list, truncated := r.List(now); len(list) != min(n+1, RecentPerClientMax) || truncated != (n == RecentPerClientMax) {
			t.Fatalf("after %d failures: %d entries, truncated = %t", n+1, len(list), truncated)
		}
	}
}

func BenchmarkRecent(b *testing.B) {
	for name, keys := range map[string]int{"repetition": RecentMax, "replacement": 1 << 30} {
		b.Run(name, func(b *testing.B) {
			var r Recent[int]
			for n := 0; b.Loop(); n++ {
				r.Add(recentStart, "abcdefghij"[n%10:], n%keys, "")
			}
		})
	}
}
