package producerlimit

import (
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/replication/partition"
)

// idlest selects only partitions that have producers old enough to evict.
func TestIdlest(t *testing.T) {
	t.Parallel()
	c := []candidate{{nil, 10 * time.Hour, 5}, {nil, 9 * time.Hour, 1}, {nil, 8 * time.Hour, 1}, {nil, 0, 7}, {nil, 10 * time.Hour, 0}}
	got, idle := idlest(slices.Clone(c), time.Hour)
	if want := 10 * time.Hour / 8 * 7; idle != want || !slices.Equal(got, c[:2]) {
		t.Errorf("idlest = %v, %v", got, idle)
	}
	if got, _ := idlest(slices.Clone(c), 11*time.Hour); len(got) > 0 {
		t.Errorf("idlest = %v, want none below the minimum age", got)
	}
}

type fakePartition struct {
	status  partition.Status
	evicted int
}

func (p *fakePartition) Status() partition.Status { return p.status }

func (p *fakePartition) EvictIdle(_ time.Duration, most int) { p.evicted += most }

func TestOfflinePartitionIsNoEvictionCandidate(t *testing.T) {
	ready := &fakePartition{status: partition.Status{Ready: true, Producers: 50, OldestIdle: time.Hour}}
	offline := &fakePartition{status: partition.Status{Producers: 50, OldestIdle: 10 * time.Hour}}
	scans := 0
	e := Evictor[*fakePartition]{
		Counter:    &Counter{Limit: 100},
		Partitions: func() []*fakePartition { return []*fakePartition{ready, offline} },
		Scan:       func() { scans++ },
	}
	TopicCounter{Counter: e.Counter}.CountProducers(100)

	for range 2 {
		e.Step(time.Time{}, time.Minute)
	}
	if scans != 1 || ready.evicted != 10 || offline.evicted != 0 {
		t.Errorf("%d scans, %d and %d evicted; want 1 scan, 10 and 0", scans, ready.evicted, offline.evicted)
	}
}
