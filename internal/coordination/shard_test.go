package coordination

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

func holdAppends(n *fakeNode) { n.held = true }

// A failed append discards the state, so the failed write is not visible after the reload.
func TestFailedAppendReloadsState(t *testing.T) {
	within(t, nil, func(t *testing.T, n *fakeNode) {
		n.put("k", "1").want(t, "", nil)
		n.set(func() { n.held = true })
		failed := n.put("k", "2")
		n.complete(0, partition.ErrDiskFull)
		failed.want(t, "", ErrNotCoordinator)
		n.get("k").want(t, "", ErrLoading)
		pass(backoffMin)
		n.get("k").want(t, "1", nil)
		if lines := n.lines.String(); strings.Count(lines, "reloading table state") != 1 {
			t.Errorf("log lines = %q, want one reload", lines)
		}
	})
}

// A batch in flight may still commit after a later append fails, so the reload waits for it.
func TestReloadWaitsForBatchesInFlight(t *testing.T) {
	within(t, holdAppends, func(t *testing.T, n *fakeNode) {
		first, second := n.put("k", "1"), n.put("k", "2")
		n.complete(1, partition.ErrDiskFull)
		pass(time.Minute)
		first.want(t, "", ErrNotCoordinator)
		second.want(t, "", ErrNotCoordinator)
		n.get("k").want(t, "", ErrLoading)
		n.complete(0, nil)
		n.get("k").want(t, "1", nil)
	})
}

// An almost full disk can reject a large batch and have space for the next. If that one were
// stored, it could delete a transaction's pending offsets without the records that commit them.
func TestNoBatchIsStoredAfterARejectedOne(t *testing.T) {
	within(t, nil, func(t *testing.T, n *fakeNode) {
		n.put("pending", "yes").want(t, "", nil)
		n.set(func() { n.held = true })
		marker := n.ask(func(m *table, respond func(string)) {
			m.put("committed", strings.Repeat("x", BatchBytes))
			m.put("pending", "no")
			respond("")
		})
		n.complete(1, nil) // a rejection may be reported late
		n.complete(0, partition.ErrDiskFull)
		pass(time.Second)
		marker.want(t, "", ErrNotCoordinator)
		n.get("committed").want(t, "", nil)
		n.get("pending").want(t, "yes", nil)

		retry := n.put("pending", "no")
		n.complete(2, nil)
		retry.want(t, "", nil)
	})
}

// Unreadable records are skipped, counted and logged once.
func TestCorruptRecordsAreSkipped(t *testing.T) {
	within(t, func(n *fakeNode) {
		b, _, _ := encode([]Record{{}, {[]byte("k"), []byte("7")}, {}}, 1)
		n.append(b)
		b[22] = 1 // the codec
		n.append(b[:batch.SetMaxTimestamp(b, 1).Size])
	}, func(t *testing.T, n *fakeNode) {
		n.get("k").want(t, "7", nil)
		if loads, skipped := n.Counts(); loads != 1 || skipped != 3 || strings.Count(n.lines.String(), "records=3") != 1 {
			t.Errorf("%d loads skipped %d records, want 1 and 3; log lines = %q", loads, skipped, n.lines.String())
		}
	})
}

func TestPartitionListedAfterItsElectionGetsAShard(t *testing.T) {
	within(t, func(n *fakeNode) { n.unlisted = true }, func(t *testing.T, n *fakeNode) {
		n.get("k").want(t, "", ErrNotCoordinator)
		n.set(func() { n.unlisted = false }) // without a leadership change
		n.get("k").want(t, "", ErrLoading)
		n.get("k").want(t, "", nil)
	})
}

// An action runs at once if nothing is in flight. What it writes and responds must not wait for the
// shard's next event.
func TestActionsMayWriteAndRespond(t *testing.T) {
	within(t, holdAppends, func(t *testing.T, n *fakeNode) {
		r := n.ask(func(m *table, respond func(string)) {
			m.AfterCommit(func() {
				m.put("k", "1")
				m.AfterCommit(func() { m.put("k", "2"); respond("done") })
			})
		})
		for i := range 2 {
			if r.done || len(n.pending) != i+1 {
				t.Fatalf("after %d commits: %+v with %d batches", i, r, len(n.pending))
			}
			n.complete(i, nil)
		}
		r.want(t, "done", nil)
	})
}

func TestStalledLogStopsRequestsButNotPosts(t *testing.T) {
	within(t, holdAppends, func(t *testing.T, n *fakeNode) {
		for range maxInFlight {
			n.put("k", "1")
		}
		requested, posted := false, false
		n.ask(func(_ *table, respond func(string)) { requested = true; respond("") })
		n.Loaded()[0].Post(func(Time) { posted = true })
		pass(time.Minute)
		if requested || !posted {
			t.Fatalf("request ran: %t, posted function ran: %t; want only the latter", requested, posted)
		}
		n.complete(0, nil)
		if !requested {
			t.Error("the request did not run after a commit")
		}
	})
}

// A quiet log is rewritten with the first record that is a week later than its oldest, also if
// another shard wrote that one. It is left alone while nothing is written.
func TestQuietLogIsRewrittenWeekly(t *testing.T) {
	const day = 24 * time.Hour
	inherit := func(n *fakeNode) {
		b, _, _ := encode([]Record{{[]byte("old"), []byte("1")}}, time.Now().Add(-3*day).UnixMilli())
		n.append(b)
	}

	within(t, inherit, func(t *testing.T, n *fakeNode) {
		var rewrites []int
		for today := range 20 {
			before := n.start
			n.put("k", "v").want(t, "", nil)
			if n.start > before {
				rewrites = append(rewrites, today)
			}
			pass(day)
		}
		if want := []int{4, 11, 18}; !slices.Equal(rewrites, want) {
			t.Errorf("rewrites on the days %v, want %v", rewrites, want)
		}

		before := n.next
		pass(30 * day)
		n.get("old").want(t, "1", nil)
		if n.next != before {
			t.Errorf("an idle log grew from offset %d to %d", before, n.next)
		}
	})
}
