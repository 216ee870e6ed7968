package copyspace

import (
	"maps"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
)

// roomOf is a disk with that many bytes above the low-water mark, of which 10 are the copy margin.
type roomOf int64

func (roomOf) Margin() int64             { return 10 }
func (r roomOf) Within(bytes int64) bool { return int64(r) < bytes }
func (r roomOf) CopyRoom() int64         { return int64(r) - 10 }

func TestReviewAdmitsWholeCopies(t *testing.T) {
	for name, test := range map[string]struct {
		disk   roomOf
		copies []Copy
		want   Waiting
	}{
		"all fit":                 {110, []Copy{{Group: 1, BytesLeft: 60}, {Group: 2, BytesLeft: 40}}, Waiting{}},
		"the smaller comes first": {100, []Copy{{Group: 1, BytesLeft: 60}, {Group: 2, BytesLeft: 40}}, Waiting{1: 10}},
		"a repair comes first":    {100, []Copy{{Group: 1, BytesLeft: 60, Repair: true}, {Group: 2, BytesLeft: 40}}, Waiting{2: 10}},
		"a large repair holds up no other copy": {
			100, []Copy{{Group: 1, BytesLeft: 95, Repair: true}, {Group: 2, BytesLeft: 40}}, Waiting{1: 45},
		},
		"shortfalls add up": {19, []Copy{{Group: 1, BytesLeft: 10}, {Group: 2, BytesLeft: 10}}, Waiting{1: 1, 2: 11}},
		"downloads share the room": {
			60, []Copy{{Group: 1, BytesLeft: 30, Download: true}, {Group: 2, BytesLeft: 30, Download: true}}, Waiting{2: 10},
		},
		"no new replica within the margin": {8, []Copy{{Group: 1}}, Waiting{1: 2}},
		"small download within the margin": {8, []Copy{{Group: 1, BytesLeft: 3, Download: true}}, Waiting{}},
		"large download within the margin": {8, []Copy{{Group: 1, BytesLeft: 5, Download: true}}, Waiting{1: 7}},
	} {
		t.Run(name, func(t *testing.T) {
			g := NewGate(test.disk)
			g.Review(test.copies)
			if !maps.Equal(g.Waiting(), test.want) {
				t.Errorf("waiting = %v, want %v", g.Waiting(), test.want)
			}

			for _, c := range test.copies {
				held := g.HoldsNewReplica(c.Group)
				if c.Download {
					held = g.HoldsDownload(c.Group, c.BytesLeft)
				}
				if held != (test.want[c.Group] > 0) {
					t.Errorf("copy %+v: held = %t", c, held)
				}
			}
		})
	}
}

// largeDisk is roomOf with a copy margin of 1 MiB.
type largeDisk struct {
	free int64
	full bool
}

func (*largeDisk) Margin() int64             { return 1 << 20 }
func (d *largeDisk) Within(bytes int64) bool { return d.full || d.free < bytes }
func (d *largeDisk) CopyRoom() int64         { return d.free - d.Margin() }

func TestSmallRepairsGoOnWithinTheMargin(t *testing.T) {
	const free = 64_000
	repair := func(group raftid.Group, bytes int64) Copy {
		return Copy{Group: group, BytesLeft: bytes, Measured: true, Repair: true}
	}

	for name, test := range map[string]struct {
		full   bool
		copies []Copy
		held   []raftid.Group
	}{
		"small repair":                {copies: []Copy{repair(1, 1000)}},
		"repair that has caught up":   {copies: []Copy{repair(1, 0)}},
		"small download":              {copies: []Copy{{Group: 1, BytesLeft: 1000, Measured: true, Download: true}}},
		"larger repair":               {copies: []Copy{repair(1, 1001)}, held: []raftid.Group{1}},
		"small repairs add up":        {copies: []Copy{repair(1, 400), repair(2, 400), repair(3, 400)}, held: []raftid.Group{3}},
		"small beside a large repair": {copies: []Copy{repair(1, 1<<30), repair(2, 346)}, held: []raftid.Group{1}},
		"unknown size":                {copies: []Copy{{Group: 1, Repair: true}}, held: []raftid.Group{1}},
		"move":                        {copies: []Copy{{Group: 1, BytesLeft: 346, Measured: true}}, held: []raftid.Group{1}},
		"full disk":                   {full: true, copies: []Copy{repair(1, 346)}, held: []raftid.Group{1}},
	} {
		t.Run(name, func(t *testing.T) {
			disk := &largeDisk{free: free, full: test.full}
			g := NewGate(disk)
			g.Review(test.copies)

			holds := func(c Copy) bool {
				return !c.Download && g.HoldsNewReplica(c.Group) || g.HoldsDownload(c.Group, c.BytesLeft)
			}
			for _, c := range test.copies {
				want := slices.Contains(test.held, c.Group)
				if holds(c) != want || g.Waiting()[c.Group] > 0 != want {
					t.Errorf("copy %+v: held = %t, waiting = %v, want held = %t", c, holds(c), g.Waiting(), want)
				}
			}

			// A copy may turn out larger than it was measured.
			disk.free = free / 3
			for _, c := range test.copies {
				if !holds(c) {
					t.Errorf("copy %+v goes on after it has taken two thirds of the free space", c)
				}
			}
		})
	}
}

// A leader that does not respond delays the next review for seconds.
func TestFreedSpaceReleasesCopiesWithoutReview(t *testing.T) {
	disk := new(roomOf(0))
	g := NewGate(disk)
	g.Review([]Copy{{Group: 1, BytesLeft: 20, Download: true}, {Group: 2, BytesLeft: 30}})

	for _, step := range []struct {
		name string
		disk roomOf
		want Waiting
	}{
		{"too little is freed", 24, Waiting{1: 6, 2: 36}},
		{"the download fits with half of the margin", 25, Waiting{2: 35}},
		{"the download writes", 20, Waiting{2: 35}},
		{"both fit", 60, Waiting{}},
		{"both write", 40, Waiting{}},
	} {
		*disk = step.disk
		if g.HoldsDownload(1, 1) != (step.want[1] > 0) || g.HoldsNewReplica(2) != (step.want[2] > 0) || !maps.Equal(g.Waiting(), step.want) {
			t.Errorf("%s: waiting = %v, want exactly %v to be held", step.name, g.Waiting(), step.want)
		}
	}
}

func TestMarginHoldsWithoutReview(t *testing.T) {
	if !NewGate(roomOf(9)).HoldsNewReplica(1) || NewGate(roomOf(10)).HoldsNewReplica(1) {
		t.Error("a new replica must be held exactly when the disk is within the copy margin")
	}
}
