package metadata

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// change reads set=(name:value,...) unset=(name,...) replace=1.
func (s testCase) change() Change {
	c := Change{Replace: s.number("replace", 0) > 0}
	if text := s.text("set", ""); text != "" {
		c.Set = Settings{}
		for assignment := range strings.SplitSeq(text, ",") {
			name, value, _ := strings.Cut(assignment, ":")
			c.Set[name] = value
		}
	}
	if text := s.text("unset", ""); text != "" {
		c.Unset = strings.Split(text, ",")
	}
	return c
}

func randomChange(rng *rand.Rand) Change {
	c := Change{Replace: rng.IntN(4) == 0, Set: Settings{}}
	for range rng.IntN(3) {
		c.Set[string("xyz"[rng.IntN(3)])] = string("01\n"[rng.IntN(3)])
	}
	for range rng.IntN(3) {
		c.Unset = append(c.Unset, string("xyz"[rng.IntN(3)]))
	}
	return c
}

// groupState returns the state of a cluster of one node, and a function that applies a command.
func groupState(t rapid.TB) (*State, func(Command) error) {
	s := New()
	apply := func(c Command) error {
		result, err := s.Apply(Encode(c))
		if err != nil {
			t.Fatal(err)
		}
		return result.Rejected
	}
	if err := apply(&CreateCluster{ID: ID{1}, FirstProducerIDBlock: 1}); err != nil {
		t.Fatal(err)
	}
	if err := apply(&AlterGroup{"g", Change{Set: Settings{"x": "1"}}}); !errors.Is(err, ErrNotFinalized) {
		t.Fatalf("at version 1: %v, want %v", err, ErrNotFinalized)
	}
	if err := apply(&Finalize{Version2, []Founder{{Node: 1, Disk: ID{2}}}}); err != nil {
		t.Fatal(err)
	}
	return s, apply
}

// Group settings follow a map, in the state, in its snapshot and in a restored cluster. Earlier
// views do not change.
func TestGroupSettingsMatchModel(t *testing.T) {
	ids := []string{"a", "b", "ü \"\x00<"}
	rapid.Check(t, func(t *rapid.T) {
		s, apply := groupState(t)
		want := map[string]Settings{}
		check := func(what string, v *View, want map[string]Settings) {
			for _, id := range ids {
				if got := v.GroupSettings(id); !maps.Equal(got, want[id]) {
					t.Fatalf("%s: settings of %q = %v, want %v", what, id, got, want[id])
				}
			}
			if got := v.ConfiguredGroups(); !slices.Equal(got, slices.Sorted(maps.Keys(want))) {
				t.Fatalf("%s: groups = %q, want those of %v", what, got, want)
			}
		}
		for range rapid.IntRange(1, 10).Draw(t, "commands") {
			set := rapid.MapOfN(rapid.SampledFrom([]string{"x", "y"}), rapid.SampledFrom([]string{"1", "2", "\n"}), 0, 2).Draw(t, "set")
			c := &AlterGroup{rapid.SampledFrom(ids).Draw(t, "group"), drawChange(t, set)}
			before, wantBefore := s.View(), maps.Clone(want)
			after, rejected := change(want[c.Group], c.Change)
			if err := apply(c); !errors.Is(err, rejected) {
				t.Fatalf("%+v: %v, want %v", c, err, rejected)
			}
			if rejected == nil {
				if want[c.Group] = after; len(after) == 0 {
					delete(want, c.Group)
				}
			}
			check("state", s.View(), want)
			check("earlier view", before, wantBefore)
		}
		parsed, err := Parse(s.AppendTo(nil))
		if err != nil || !bytes.Equal(parsed.AppendTo(nil), s.AppendTo(nil)) {
			t.Fatalf("snapshot changes when it is read: %v", err)
		}
		check("snapshot", parsed.View(), want)
		restored, err := s.Restored(ID{3}, ID{4}, 1)
		if err != nil {
			t.Fatal(err)
		}
		check("restored cluster", restored.View(), want)
	})
}

func TestConfiguredGroupsAreLimited(t *testing.T) {
	s, apply := groupState(t)
	groups := make([]configuredGroup, ConfiguredGroupsMax)
	for i := range groups {
		groups[i] = configuredGroup{fmt.Sprintf("%05d", i), Settings{"x": "1"}}
	}
	if err := s.view.addGroups(groups); err != nil {
		t.Fatal(err)
	}
	set := Change{Set: Settings{"x": "2"}}
	if err := apply(&AlterGroup{"new", set}); !errors.Is(err, ErrInvalidSetting) {
		t.Errorf("a group beyond the limit: %v, want %v", err, ErrInvalidSetting)
	}
	for _, c := range []*AlterGroup{{"00001", set}, {"00002", Change{Replace: true}}, {"new", set}} {
		if err := apply(c); err != nil {
			t.Errorf("%+v at the limit: %v", c, err)
		}
	}

	// The limit on groups rises with cluster version 5.
	for _, step := range []struct {
		version Version
		want    int
	}{{Version4, ConfiguredGroupsMax}, {Version5, ConfiguredGroupsMax + ExtraGroupsMax}} {
		if err := apply(&Finalize{Version: step.version}); err != nil {
			t.Fatal(err)
		}
		for i := range ExtraGroupsMax + 1 {
			_ = apply(&AlterGroup{fmt.Sprint("extra", i), set}) // the count below shows the rejections
		}

		parsed, err := Parse(s.AppendTo(nil))
		if err != nil {
			t.Fatal(err)
		}
		if got := parsed.View().groups.len(); got != step.want {
			t.Errorf("version %d: %d groups have settings, want %d", step.version, got, step.want)
		}
	}
}

// A partition's log may hold a revision that a forced recovery or a backup has missed.
func TestSettingsRevisionNeverFallsBehindALog(t *testing.T) {
	c := newTestCluster(t, 3)
	id := c.create("payments", 1, 2, 3).Topic
	revision := func(s *State) uint64 {
		parsed, err := Parse(s.AppendTo(nil))
		if err != nil {
			t.Fatal(err)
		}
		topic, _ := parsed.View().ByID(id)
		return topic.SettingsRevision
	}
	c.ok(&AlterTopic{Name: "payments", ID: id, Change: Change{Set: Settings{"a": "1"}}})
	if got := revision(c.State); got != 1 {
		t.Errorf("after a change: revision %d, want 1", got)
	}
	restored, err := c.Restored(ID{7}, ID{8}, 1)
	if err != nil {
		t.Fatal(err)
	}
	c.ok(&ResetMetadata{Forced: Forced{Replica: ReplicaID(1, 1), Term: 2, Index: 9}, Lost: []int32{2, 3}})
	if a, b := revision(restored), revision(c.State); a != 1+revisionJump || b != 1+revisionJump {
		t.Errorf("revision %d after a restore and %d after a reset, want %d", a, b, 1+revisionJump)
	}
}

// At cluster version 2 the revision is not raised, and a replay must give the same result.
func TestAddedPartitionsRaiseSettingsRevisionFromVersion3(t *testing.T) {
	c := newTestCluster(t, 1)
	id := c.create("payments", 1).Topic
	for want, version := range []Version{Version2, Version3} {
		c.ok(&Finalize{Version: version})
		for range 2 { // the second is a retry
			c.ok(&AddPartitions{Name: "payments", ID: id, From: want + 1, Partitions: [][]int32{{1}}})
		}
		if topic, _ := c.View().ByID(id); topic.SettingsRevision != uint64(want) {
			t.Errorf("version %d: revision %d, want %d", version, topic.SettingsRevision, want)
		}
	}
}

func TestChangeFailsIfItsConditionNoLongerHolds(t *testing.T) {
	c := newTestCluster(t, 1)
	id := c.create("payments", 1).Topic
	alter := func(set, condition Settings) *AlterTopic {
		return &AlterTopic{Name: "payments", ID: id, Change: Change{Set: set, If: condition}}
	}
	c.ok(alter(Settings{"a": "1"}, Settings{"b": ""}))
	c.rejected(alter(Settings{"b": "1"}, Settings{"a": ""}), ErrInvalidSetting, "a was changed meanwhile")
	c.ok(alter(Settings{"b": "1"}, Settings{"a": "1"}))
}
