package metadata

import "testing"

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
