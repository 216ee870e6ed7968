package raftgroup

import (
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
)

// The queue is limited in length and bytes, and always holds the newest snapshot.
func TestPendingSnapshotsAreLimitedAndKeepNewest(t *testing.T) {
	s := &pendingSnapshots{}
	add := func(index raftid.Index, size int) { s.add(index, 1, Snapshot{Size: size}) }
	check := func(want ...raftid.Index) {
		t.Helper()
		var have []raftid.Index
		sum := 0
		for _, b := range s.queue {
			have, sum = append(have, b.index), sum+b.state.Size
		}
		if !slices.Equal(have, want) || sum != s.bytes {
			t.Fatalf("queue = %v with %d bytes (counted %d), want %v", have, sum, s.bytes, want)
		}
	}
	for i := range raftid.Index(2 * maxPendingSnapshots) {
		add(i+1, 10)
	}
	if len(s.queue) != maxPendingSnapshots || s.newest() != 2*maxPendingSnapshots {
		t.Fatalf("queue has %d snapshots up to index %d, want the newest maxPendingSnapshots", len(s.queue), s.newest())
	}
	failed := s.take()
	s.requeue(failed)
	if len(s.queue) != maxPendingSnapshots || s.take().index != failed.index {
		t.Fatal("requeued snapshot is not the oldest")
	}
	add(100, 0)
	s.requeue(failed) // newer snapshots fill the queue
	if len(s.queue) != maxPendingSnapshots || s.queue[0].index == failed.index {
		t.Fatal("snapshot was requeued into a full queue")
	}
	add(101, maxPendingSnapshotBytes+1)
	check(101)
	large := s.take()
	check()
	if s.newest() != 0 {
		t.Fatalf("newest() = %d for an empty queue, want 0", s.newest())
	}
	s.requeue(large)
	check(101)
	add(102, maxPendingSnapshotBytes/2)
	add(103, maxPendingSnapshotBytes/2)
	check(102, 103)
	s.requeue(large)
	check(102, 103)
	add(104, 1)
	check(103, 104)
}
