package sharecalls

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/gaps"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

const year = 365 * 24 * time.Hour

// inWorldWithGroup runs a test in 2030, in which a group without state starts partition 0 at an offset.
func inWorldWithGroup(t *testing.T, start batch.Offset, test func(*testing.T, *world)) {
	inWorldAfter(t, 30*year, func(t *testing.T, w *world) {
		w.set(func() { w.positions[stored{"billing", 0}] = share.Position{ID: aState, Start: start} })
		test(t, w)
	})
}

func (w *world) wantAge(want time.Duration) {
	w.t.Helper()
	if got := w.services[1].Stats(w.t.Context(), 10).Partitions[0].Age; got != want {
		w.t.Errorf("age = %v, want %v", got, want)
	}
}

func TestAgeIsThatOfTheFirstUnfinishedRecord(t *testing.T) {
	inWorldWithGroup(t, 1, func(t *testing.T, w *world) {
		r := &w.replicas[0]
		var lookups atomic.Int32
		w.set(func() {
			r.add(5 * time.Hour)
			r.add(4 * time.Hour)
			r.add(3 * time.Hour)
			r.add(2 * time.Hour)
			r.onRead = func() { lookups.Add(1) }
		})
		w.wantAge(4 * time.Hour)
		w.pass(time.Minute)
		w.wantAge(4*time.Hour + time.Minute)
		if n := lookups.Load(); n != 1 {
			t.Errorf("two scrapes have made %d lookups, want 1", n)
		}

		w.set(func() { r.status.LogStart, r.status.Gaps = 2, gaps.List{{First: 2, Next: 3}} })
		w.wantAge(2*time.Hour + time.Minute)
		w.set(func() { r.status.LogStart = 4 })
		w.wantAge(0)
	})
}

func TestAgeDoesNotDependOnAWrongTimestamp(t *testing.T) {
	for name, test := range map[string]struct {
		stamp func(now time.Time) int64
		want  time.Duration
	}{
		"correct":    {func(now time.Time) int64 { return now.UnixMilli() }, 10*time.Minute + 20*time.Second},
		"missing":    {func(time.Time) int64 { return -1 }, 10 * time.Minute},
		"in seconds": {time.Time.Unix, 10 * time.Minute},
		"future":     {func(now time.Time) int64 { return now.Add(year).UnixMilli() }, 10 * time.Minute},
		"past":       {func(now time.Time) int64 { return now.Add(-year).UnixMilli() }, 11 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			inWorldWithGroup(t, 0, func(_ *testing.T, w *world) {
				w.wantAge(0)
				w.pass(40 * time.Second)
				w.set(func() {
					w.replicas[0].add(0)
					batch.SetMaxTimestamp(w.replicas[0].batches[0], test.stamp(time.Now()))
				})

				w.pass(20 * time.Second)
				w.stats(10)
				w.pass(10 * time.Minute)
				w.wantAge(test.want)
			})
		})
	}
}

func TestScrapesDoNotPileUpOnAStalledDisk(t *testing.T) {
	inWorldWithGroup(t, 0, func(t *testing.T, w *world) {
		var lookups atomic.Int32
		resume := make(chan struct{})
		w.set(func() {
			w.replicas[0].add(time.Hour)
			w.replicas[0].onRead = func() {
				lookups.Add(1)
				<-resume
			}
		})

		// Meanwhile the age is the time since the first scrape.
		for i := range time.Duration(3 * lookupsMax) {
			w.wantAge((i + 1) * lookupTimeout)
		}
		if n := lookups.Load(); n != lookupsMax {
			t.Errorf("%d lookups hang, want %d", n, lookupsMax)
		}

		close(resume)
		w.wantAge(time.Hour + 3*lookupsMax*lookupTimeout)
	})
}

func TestNotesOfADayBoundEveryAge(t *testing.T) {
	const interval, scrapes = 15 * time.Second, 24 * 60 * 4
	var n notes
	now := time.Unix(0, 0)
	for i := range batch.Offset(scrapes) {
		now = now.Add(interval)
		n.add(now, i)
	}

	for offset := range batch.Offset(scrapes - 1) {
		age := time.Duration(scrapes-2-offset) * interval
		if least, most := n.ageBounds(now, offset); least > age || most < age || least < age/2-interval || most > 2*age+2*interval {
			t.Fatalf("a record that is %v old gets the bounds %v and %v", age, least, most)
		}
	}
	if len(n.list) > notesMax {
		t.Errorf("%d notes are kept", len(n.list))
	}
}
