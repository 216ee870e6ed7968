package metadata

import (
	"encoding/json"
	"testing"
)

// The Raft groups of the three deleted topics form one range, which each of them splits elsewhere.
func TestUndeletedTopicGrowsBackInARestoredCluster(t *testing.T) {
	for undeleted, name := range []string{"a", "b", "c"} {
		c := newTestCluster(t, 3)
		var saved SavedTopic
		for i, other := range []string{"a", "b", "c"} {
			c.ok(&CreateTopic{Name: other, ID: ID{byte(i + 1)}, Partitions: [][]int32{{2, 3}, {3, 1}}})
			if topic, _ := c.View().ByName(other); other == name {
				text, _ := json.Marshal(topic.Saved())
				if err := json.Unmarshal(text, &saved); err != nil {
					t.Fatal(err)
				}
			}
			c.ok(&DeleteTopic{Name: other, ID: ID{byte(i + 1)}})
		}

		if err := c.Undelete(saved, name); err != nil {
			t.Fatal(err)
		}
		if err := c.Undelete(saved, "twice"); err == nil {
			t.Errorf("%s was undeleted twice", name)
		}
		restored, err := c.Restored(ID{8}, ID{9}, 1)
		if err != nil {
			t.Fatal(err)
		}

		view := restored.View()
		if topic, _ := view.ByName(name); topic.ID != saved.ID || topic.Partitions[1].GrowsTo() != 2 {
			t.Errorf("topic = %+v, want %x with a goal of 2 replicas", topic, saved.ID)
		}
		for group := range 6 {
			if got, want := view.GroupDeleted(uint64(group+1)), group/2 != undeleted; got != want {
				t.Errorf("with %s: GroupDeleted(%d) = %t, want %t", name, group+1, got, want)
			}
		}
	}
}
