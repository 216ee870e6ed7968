package metadata

import (
	"math"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// Whatever else the nodes host, a topic's leaders are even after its creation and each growth.
func TestNewPartitionsSpreadTheirTopicsLeaders(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		racks := rapid.SliceOfN(rapid.SampledFrom([]string{"", "a", "b", "c"}), 1, 9).Draw(t, "racks")
		replication := rapid.IntRange(1, len(racks)).Draw(t, "replication")
		assign := AssignLeadersFirst
		if rapid.Bool().Draw(t, "spread") {
			assign = AssignSpread
		}
		brokers, load, own := onRacks(racks...), Loads{}, Loads{}

		for _, partitions := range rapid.SliceOfN(rapid.Int32Range(1, 20), 1, 4).Draw(t, "partitions") {
			other := rapid.Int32Range(1, int32(len(racks))).Draw(t, "node of another topic")
			load.Add([]int32{other}, rapid.IntRange(0, 100).Draw(t, "its partitions"))

			got, err := assign(brokers, load, own, partitions, int16(replication))
			if err != nil || CheckAssignment(got, brokers) != nil {
				t.Fatalf("assignment = %v, %v, want a valid one", got, err)
			}
			for _, p := range got {
				if want := min(replication, racksOf(racks, nil)); racksOf(racks, p) != want {
					t.Fatalf("%v is on %d racks, want %d", p, racksOf(racks, p), want)
				}
				load.Add(p, 1)
				own.Add(p, 1)
			}

			var leaders []int
			for _, b := range brokers {
				leaders = append(leaders, own[b.ID].Leaders)
			}
			if slices.Max(leaders)-slices.Min(leaders) > 1 {
				t.Fatalf("the topic's leaders by node = %v, want them even", leaders)
			}
		}
	})
}

// The reference tries every choice of leaders.
func TestSpreadLeadersFindsTheMostEvenOrder(t *testing.T) {
	const nodes = 5
	rapid.Check(t, func(t *rapid.T) {
		partitions := rapid.SliceOfN(rapid.SliceOfNDistinct(rapid.Int32Range(0, nodes-1), 1, 3, rapid.ID), 1, 7).Draw(t, "partitions")
		others := rapid.SliceOfN(rapid.IntRange(0, 9), nodes, nodes).Draw(t, "leaders of other topics")
		countOwn := func() (own [nodes]int) {
			for _, p := range partitions {
				own[p[0]]++
			}
			return own
		}
		unevenness := func(own [nodes]int) (squares LeaderLoad) {
			for node, n := range own {
				squares.Own += n * n
				squares.Total += (n + others[node]) * (n + others[node])
			}
			return squares
		}

		want := LeaderLoad{Own: math.MaxInt}
		var try func(rest [][]int32, own [nodes]int)
		try = func(rest [][]int32, own [nodes]int) {
			if len(rest) == 0 {
				want = slices.MinFunc([]LeaderLoad{want, unevenness(own)}, LeaderLoad.compare)
				return
			}
			for _, leader := range rest[0] {
				next := own
				next[leader]++
				try(rest[1:], next)
			}
		}
		try(partitions, [nodes]int{})

		before := countOwn()
		SpreadLeaders(partitions, func(node int32) (LeaderLoad, bool) {
			return LeaderLoad{Own: before[node], Total: before[node] + others[node]}, true
		})
		if got := unevenness(countOwn()); got != want {
			t.Fatalf("%v has the sums of squares %+v, want %+v", partitions, got, want)
		}
	})
}
