package appendtimes

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

func TestLookups(t *testing.T) {
	line := Timeline{}.With(Point{10, 100}).With(Point{20, 200}).With(Point{20, 50}).With(Point{30, 150})

	for next, want := range map[batch.Offset]int64{1: 100, 10: 100, 11: 200, 20: 200, 30: 150} {
		if got, known := line.AppendedBy(next); got != want || !known {
			t.Errorf("AppendedBy(%d) = %d, %t; want %d", next, got, known, want)
		}
	}
	if _, known := line.AppendedBy(31); known {
		t.Error("AppendedBy knows an offset above the last point")
	}

	// The last point is from a clock that was behind, and must not date the offsets before it.
	for at, want := range map[int64]batch.Offset{100: 0, 101: 10, 200: 10, 201: 30} {
		if got := line.AppendedBefore(at); got != want {
			t.Errorf("AppendedBefore(%d) = %d, want %d", at, got, want)
		}
	}

	if got, want := line.From(10).UpTo(29), (Timeline{{20, 200}}); !slices.Equal(got, want) {
		t.Errorf("From(10).UpTo(29) = %v, want %v", got, want)
	}
}

func TestMergingCostsAFractionOfTheAge(t *testing.T) {
	const step = int64(5 * time.Minute / time.Millisecond)
	const points = 365 * 24 * 12

	var line Timeline
	for i := range int64(points) {
		line = line.With(Point{Next: batch.Offset(i + 1), Time: i * step})
	}
	if len(line) != MaxPoints {
		t.Fatalf("%d points, want %d", len(line), MaxPoints)
	}

	for i := range int64(points) {
		got, _ := line.AppendedBy(batch.Offset(i + 1))
		if late, age := got-i*step, (points-i)*step; late < 0 || late > age/10 {
			t.Fatalf("a record of age %d ms looks %d ms younger, want 0 to 10 %%", age, late)
		}
	}
}

func TestMergingAgesNoRecordUnderWrongClocks(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	var line, all Timeline
	for i := range 4 * MaxPoints {
		p := Point{Next: batch.Offset(i + 1), Time: rng.Int64N(1000)}
		all = append(all, p)

		published, before := line, slices.Clone(line)
		line = line.With(p)
		if !slices.Equal(published, before) {
			t.Fatal("With has modified its receiver")
		}
	}

	for _, p := range all {
		if got, _ := line.AppendedBy(p.Next); got < p.Time {
			t.Fatalf("AppendedBy(%d) = %d, want at least %d", p.Next, got, p.Time)
		}
	}
}

func TestParse(t *testing.T) {
	line := Timeline{{10, 100}, {20, 0}}
	if got, err := Parse(line.AppendTo(nil)); err != nil || !slices.Equal(got, line) {
		t.Errorf("Parse = %v, %v; want %v", got, err, line)
	}

	var long Timeline
	for i := range batch.Offset(MaxPoints + 1) {
		long = append(long, Point{Next: i + 1})
	}
	for name, data := range map[string][]byte{
		"truncated":       line.AppendTo(nil)[:20],
		"repeated offset": Timeline{{10, 1}, {10, 2}}.AppendTo(nil),
		"no offsets":      Timeline{{0, 1}}.AppendTo(nil),
		"negative time":   Timeline{{1, -1}}.AppendTo(nil),
		"too long":        long.AppendTo(nil),
	} {
		if _, err := Parse(data); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
}
