package metadata

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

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
}
