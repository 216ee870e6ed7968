package metadata

import (
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// An assignment is written as the node IDs of each partition's replicas. "[[3 1] [3 2]]" puts
// partition 0 on nodes 3 and 1, and partition 1 on nodes 3 and 2.

// onRacks returns brokers 1, 2, ... on the given racks.
func onRacks(racks ...string) []Broker {
	var brokers []Broker
	for i, rack := range racks {
		brokers = append(brokers, Broker{ID: int32(i + 1), Host: "h", Port: 1, Rack: rack})
	}
	return brokers
}

func TestAssign(t *testing.T) {
	for _, c := range []struct {
		name        string
		racks       []string
		load        map[int32]Load
		partitions  int32
		replication int16
		want        string
	}{
		{"one node", []string{""}, nil, 3, 1, "[[1] [1] [1]]"},
		{"three of three", []string{"", "", ""}, nil, 3, 3, "[[1 2 3] [2 3 1] [3 1 2]]"},
		{"one replica each", []string{"", "", ""}, nil, 4, 1, "[[1] [2] [3] [1]]"},
		{"existing topic", []string{"", "", ""}, map[int32]Load{1: {1, 1}}, 1, 1, "[[2]]"},
		{"tie broken by turn", []string{"", "", ""}, map[int32]Load{1: {1, 1}, 2: {2, 1}, 3: {1, 1}}, 1, 1, "[[3]]"},
		{"new node", []string{"", "", ""}, map[int32]Load{1: {9, 5}, 2: {9, 4}}, 2, 2, "[[3 1] [2 3]]"},
		{"two racks", []string{"a", "a", "b", "b"}, nil, 4, 2, "[[1 3] [2 4] [3 1] [4 2]]"},
		{"more replicas than racks", []string{"a", "a", "b"}, nil, 1, 3, "[[1 3 2]]"},
		{"rack with one node", []string{"a", "a", "b"}, nil, 2, 2, "[[1 3] [2 3]]"},
	} {
		got, err := Assign(onRacks(c.racks...), c.load, c.partitions, c.replication)
		if fmt.Sprint(got) != c.want || err != nil {
			t.Errorf("%s: Assign = %v, %v, want %s", c.name, got, err, c.want)
		}
	}
}

func TestAssignRejectsInvalidArguments(t *testing.T) {
	for _, c := range []struct {
		partitions  int32
		replication int16
		class       error
		want        string
	}{
		{1, 3, ErrInvalidReplication, "replication factor: 3 larger than available brokers: 2"},
		{1, 0, ErrInvalidReplication, "replication factor: 0, must be larger than 0"},
		{0, 1, ErrInvalidPartitions, "0, must be 1 to 10000"},
		{PartitionsPerTopicMax + 1, 1, ErrInvalidPartitions, "10001, must be"},
	} {
		if _, err := Assign(onRacks("", ""), nil, c.partitions, c.replication); !errors.Is(err, c.class) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("err = %v, want %s", err, c.want)
		}
	}
	if _, err := Assign(onRacks("", ""), nil, PartitionsPerTopicMax, 2); err != nil {
		t.Error(err)
	}
}

// A partition's replicas are on distinct nodes and on as many racks as possible. On equal nodes,
// the replica and leader counts differ by at most one.
func TestAssignIsBalanced(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		racks := rapid.SliceOfN(rapid.SampledFrom([]string{"", "a", "b", "c"}), 1, 9).Draw(t, "racks")
		equal := rapid.Bool().Draw(t, "equal nodes")
		load := map[int32]Load{}
		for i := range racks {
			if equal {
				racks[i] = ""
			} else if leaders := rapid.IntRange(0, 9).Draw(t, "leaders"); leaders > 0 {
				load[int32(i+1)] = Load{Leaders: leaders, Replicas: leaders + rapid.IntRange(0, 9).Draw(t, "followers")}
			}
		}
		brokers := onRacks(racks...)
		partitions := rapid.Int32Range(1, 40).Draw(t, "partitions")
		replication := rapid.IntRange(1, len(racks)).Draw(t, "replication")
		got, err := Assign(brokers, load, partitions, int16(replication))
		if err != nil || len(got) != int(partitions) {
			t.Fatal(len(got), err)
		}
		slices.Reverse(brokers)
		if again, err := Assign(brokers, load, partitions, int16(replication)); fmt.Sprint(again) != fmt.Sprint(got) {
			t.Fatalf("Assign = %v, but with reversed brokers %v, %v", got, again, err)
		}
		replicas, leaders := make([]int, len(racks)), make([]int, len(racks))
		for _, p := range got {
			if want := min(replication, racksOf(racks, nil)); len(p) != replication || racksOf(racks, p) != want {
				t.Fatalf("%v is on %d racks, want %d", p, racksOf(racks, p), want)
			}
			leaders[p[0]-1]++
			for _, id := range p {
				replicas[id-1]++
			}
		}
		if err := CheckAssignment(got, brokers); err != nil {
			t.Fatal(err)
		}
		if equal && (slices.Max(replicas)-slices.Min(replicas) > 1 || slices.Max(leaders)-slices.Min(leaders) > 1) {
			t.Fatalf("replicas per node = %v, leaders = %v, want them balanced", replicas, leaders)
		}
	})
}

// racksOf counts the racks of the given nodes, or of all nodes if ids is nil.
func racksOf(racks []string, ids []int32) int {
	seen := map[string]bool{}
	for i, rack := range racks {
		if ids == nil || slices.Contains(ids, int32(i+1)) {
			if rack == "" {
				rack = fmt.Sprint(i)
			}
			seen[rack] = true
		}
	}
	return len(seen)
}

func TestCheckAssignment(t *testing.T) {
	for _, c := range []struct {
		partitions [][]int32
		class      error
		want       string
	}{
		{[][]int32{{1, 2}, {2, 1}}, nil, ""},
		{nil, ErrInvalidPartitions, "0, must be"},
		{make([][]int32, PartitionsPerTopicMax+1), ErrInvalidPartitions, "10001, must be"},
		{[][]int32{{1}, nil}, ErrInvalidAssignment, "partition 1 of 2 has no replicas"},
		{[][]int32{{1, 2, 1}}, ErrInvalidAssignment, "partition 0 has broker 1 more than once"},
		{[][]int32{{1}, {3}}, ErrInvalidAssignment, "partition 1 has broker 3, but no such broker is registered"},
		{[][]int32{{1}, {2, 1}}, ErrInvalidAssignment, "partition 1 has 2 replicas, but partition 0 has 1"},
	} {
		err := CheckAssignment(c.partitions, onRacks("", ""))
		if !errors.Is(err, c.class) || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("err = %v, want %s", err, c.want)
		}
	}
}

// Uneven loads need hundreds of leader shifts. A shift must not cost a pass over all partitions.
func TestAssignCostIsLinear(t *testing.T) {
	loads := Loads{
		1: {16754, 12939}, 2: {16665, 16442}, 3: {12957, 12594}, 4: {13791, 7807}, 5: {8414, 6163},
		6: {16820, 10426}, 7: {16174, 9310}, 8: {10523, 1347}, 9: {19230, 10006}, 10: {18759, 83},
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	if _, err := Assign(onRacks(make([]string, len(loads))...), loads, PartitionsPerTopicMax, 3); err != nil {
		t.Fatal(err)
	}
	runtime.ReadMemStats(&after)
	if each := (after.TotalAlloc - before.TotalAlloc) / PartitionsPerTopicMax; each > 2<<10 {
		t.Errorf("allocated %d bytes per partition, want at most 2 KiB", each)
	}
}

func TestLoadsFollowEveryChange(t *testing.T) {
	s := New()
	for _, step := range []struct {
		command Command
		want    Loads
	}{
		{&CreateCluster{ID: ID{1}, FirstProducerIDBlock: 1}, nil},
		{&RegisterNode{Node: 1, Nonce: ID{1}, Host: "h", Port: 1}, nil},
		{&RegisterNode{Node: 2, Nonce: ID{1}, Host: "h", Port: 2}, nil},
		{&CreateTopic{Name: "a", ID: ID{1}, Partitions: [][]int32{{1, 2}, {1, 2}}}, Loads{1: {2, 2}, 2: {2, 0}}},
		{&CreateTopic{Name: "b", ID: ID{2}, Partitions: [][]int32{{2}}}, Loads{1: {2, 2}, 2: {3, 1}}},
		{&AddPartitions{Name: "a", ID: ID{1}, From: 2, Partitions: [][]int32{{2, 1}}}, Loads{1: {3, 2}, 2: {4, 2}}},
		{&AlterTopic{Name: "a", ID: ID{1}, Change: Change{Set: Settings{"x": "y"}}}, Loads{1: {3, 2}, 2: {4, 2}}},
		{&DeleteTopic{Name: "a", ID: ID{1}}, Loads{2: {1, 1}}},
	} {
		if result, err := s.Apply(Encode(step.command)); err != nil || result.Rejected != nil {
			t.Fatal(err, result.Rejected)
		}
		parsed, err := Parse(s.AppendTo(nil))
		if err != nil {
			t.Fatal(err)
		}
		if got, restored := s.View().Loads(), parsed.View().Loads(); !maps.Equal(got, step.want) || !maps.Equal(restored, step.want) {
			t.Errorf("after %T: loads = %v, from a snapshot %v, want %v", step.command, got, restored, step.want)
		}
	}
}

func TestTogetherLeadersFollowEveryChange(t *testing.T) {
	s := New()
	together := Settings{"dedup.placement": "together"}
	for _, step := range []struct {
		command            Command
		topics, partitions Loads
	}{
		{&CreateCluster{ID: ID{1}, FirstProducerIDBlock: 1}, nil, nil},
		{&RegisterNode{Node: 1, Nonce: ID{1}, Host: "h", Port: 1}, nil, nil},
		{&RegisterNode{Node: 2, Nonce: ID{1}, Host: "h", Port: 2}, nil, nil},
		{&CreateTopic{Name: "a", ID: ID{1}, Partitions: [][]int32{{1, 2}, {1, 2}}, Settings: together}, Loads{1: {1, 1}}, Loads{1: {2, 2}}},
		{&CreateTopic{Name: "b", ID: ID{2}, Partitions: [][]int32{{2}}}, Loads{1: {1, 1}}, Loads{1: {2, 2}}},
		{&AddPartitions{Name: "a", ID: ID{1}, From: 2, Partitions: [][]int32{{2, 1}}}, Loads{1: {1, 1}}, Loads{1: {3, 3}}},
		{&AlterTopic{Name: "b", ID: ID{2}, Change: Change{Set: together}}, Loads{1: {1, 1}, 2: {1, 1}}, Loads{1: {3, 3}, 2: {1, 1}}},
		{&DeleteTopic{Name: "a", ID: ID{1}}, Loads{2: {1, 1}}, Loads{2: {1, 1}}},
		{&AlterTopic{Name: "b", ID: ID{2}, Change: Change{Set: Settings{"dedup.placement": "spread"}}}, nil, nil},
	} {
		apply(t, s, step.command)
		parsed, err := Parse(s.AppendTo(nil))
		if err != nil {
			t.Fatal(err)
		}

		for _, view := range []*View{s.View(), parsed.View()} {
			if topics, partitions := view.TogetherLeaders(); !maps.Equal(topics, step.topics) || !maps.Equal(partitions, step.partitions) {
				t.Errorf("after %T: leaders = %v and %v, want %v and %v", step.command, topics, partitions, step.topics, step.partitions)
			}
		}
	}
}
