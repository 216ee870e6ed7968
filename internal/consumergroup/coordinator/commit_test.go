package coordinator

import (
	"errors"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

var oldTopic, newTopic = metadata.ID{8}, metadata.ID{7}

func (c *cluster) recreateTopic() {
	c.set(func() {
		c.apply(&metadata.DeleteTopic{Name: "t", ID: oldTopic})
		c.apply(&metadata.CreateTopic{Name: "t", ID: newTopic, Partitions: [][]int32{{1}}})
	})
}

// A commit that was resolved before its topic was deleted and created again reaches the shard after
// a commit to the new topic. The new offset survives that, the sweep, and a restart.
func TestLateCommitKeepsTheNewTopicsOffset(t *testing.T) {
	within(t, 1, Config{SweepInterval: time.Minute}, func(t *testing.T, c *cluster) {
		n := c.nodes[0]
		n.restart()
		mustCommit(t, n, 1000)
		c.recreateTopic()
		if err := errors.Join(n.commitToTopic("g", newTopic, 5), n.commitToTopic("g", oldTopic, 1001)); err != nil {
			t.Fatal(err)
		}
		wantOffset(t, n, 5)
		pass(2 * time.Minute)
		n.restart()
		wantOffset(t, n, 5)
	})
}

// The late commit reaches a new coordinator whose metadata still shows the old topic.
func TestStaleCoordinatorKeepsTheNewTopicsOffset(t *testing.T) {
	within(t, 2, Config{}, func(t *testing.T, c *cluster) {
		first, stale := c.nodes[0], c.nodes[1]
		first.restart()
		c.set(func() { stale.stale = c.state.View() })
		c.recreateTopic()
		if err := first.commitToTopic("g", newTopic, 5); err != nil {
			t.Fatal(err)
		}
		c.elect(stale, 0)
		pass(time.Hour) // sweeps run and must not take the unknown topic for a deleted one
		if err := stale.commitToTopic("g", oldTopic, 1001); !errors.Is(err, ErrLoading) {
			t.Fatalf("commit with stale metadata: %v, want %v", err, ErrLoading)
		}
		c.set(func() { stale.stale = nil })
		pass(2 * refreshRetry * time.Millisecond)
		if err := stale.commitToTopic("g", oldTopic, 1001); err != nil {
			t.Fatal(err)
		}
		wantOffset(t, stale, 5)
	})
}
