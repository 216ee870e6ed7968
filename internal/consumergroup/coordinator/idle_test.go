package coordinator

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/consumer"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// abandon creates groups that have each committed one offset.
func (n *fakeNode) abandon(groups int) {
	n.t.Helper()
	commit := []store.Commit{{Partition: store.Partition{Topic: "t"}, Offset: store.Offset{TopicID: metadata.ID{8}, Offset: 1}}}
	err, failure := executeOn(n.groups.shards.Loaded()[0], Caller{}, never, func(g *consumer.Groups, now store.Time, respond func(error)) {
		var err error
		for i := range groups {
			err = errors.Join(err, g.Commit(now, store.Membership{Group: fmt.Sprint("abandoned-", i), Generation: -1}, commit)[0])
		}
		respond(err)
	})
	if err != nil || failure != nil {
		n.t.Fatal(err, failure)
	}
}

func (n *fakeNode) mustCommit(group string) {
	n.t.Helper()
	if err := n.commitOffset(group, 7); err != nil {
		n.t.Fatal(err)
	}
}

func TestIdleTimeOutlastsAFailoverAndGuardsTheDeletion(t *testing.T) {
	within(t, 2, Config{}, func(t *testing.T, c *cluster) {
		a, b := c.nodes[0], c.nodes[1]
		c.elect(a, 0)
		synctest.Wait()
		a.mustCommit("gone")
		a.mustCommit("back")

		pass(time.Hour)
		c.elect(b, 0)
		pass(time.Hour)
		for _, idle := range b.groups.IdleTimes(Caller{}, []string{"gone", "back"}) {
			if idle.Err != nil || idle.Value != 2*time.Hour {
				t.Fatalf("idle time = %+v, want 2h", idle)
			}
		}

		// The deposed coordinator has not seen the last commit.
		b.mustCommit("back")
		deposed := make(chan error)
		go func() { deposed <- a.groups.DeleteIdle(Caller{}, []string{"back"}, time.Hour)[0].Err }()
		synctest.Wait()
		a.learn()
		if err := <-deposed; !errors.Is(err, ErrNotCoordinator) {
			t.Errorf("deletion on the deposed coordinator: %v, want ErrNotCoordinator", err)
		}

		got := b.groups.DeleteIdle(Caller{}, []string{"gone", "back", "missing"}, time.Hour)
		if got[0].Err != nil || !errors.Is(got[1].Err, store.ErrNotIdle) || !errors.Is(got[2].Err, store.ErrGroupNotFound) {
			t.Errorf("results = %+v, want only the first group deleted", got)
		}
		if at, err := b.committed("back"); at != 7 || err != nil {
			t.Errorf("committed offset = %d, %v; want 7", at, err)
		}
	})
}

// The full size is what one of the 50 shards would hold of two million groups.
func TestAbandonedGroupsLeaveActiveOnesTheirTurnAndTheirMetrics(t *testing.T) {
	abandoned := testsize.Pick(3*stepItems, 40_000)
	within(t, 1, Config{}, func(t *testing.T, c *cluster) {
		n := c.nodes[0]
		c.elect(n, 0)
		synctest.Wait()
		n.abandon(abandoned)
		pass(time.Minute)
		n.mustCommit("working")

		v := n.groups.Stats(Caller{}, 100)
		if v.Committed[0].Group != "working" || v.Listed[0].Group != "working" {
			t.Errorf("first offset = %+v and first group = %+v, want the active group", v.Committed[0], v.Listed[0])
		}
		if len(v.Committed) != 100 || v.Unlisted != int64(abandoned+1-100) || v.Groups[store.Empty] != int64(abandoned+1) {
			t.Errorf("%d offsets, %d unlisted and the groups %v, want 100 of %d", len(v.Committed), v.Unlisted, v.Groups, abandoned+1)
		}

		// A commit waits for one step of a list at most.
		largest := 0
		measure := func(part listPart) bool {
			largest = max(largest, len(part.groups))
			return false
		}
		listed := 0
		if _, err := n.groups.shards.Loaded()[0].list(Caller{}, measure, func(Summary) { listed++ }); err != nil {
			t.Fatal(err)
		}
		if listed != abandoned+1 || largest > stepItems {
			t.Errorf("listed %d groups with up to %d in a step, want %d with up to %d", listed, largest, abandoned+1, stepItems)
		}
	})
}

func TestCoordinatorWarnsAtHalfOfItsLimit(t *testing.T) {
	const warning = "group coordinator is filling up"
	within(t, 1, Config{}, func(t *testing.T, c *cluster) {
		n := c.nodes[0]
		c.elect(n, 0)
		synctest.Wait()

		n.abandon(25_000)
		pass(time.Hour + time.Minute)
		if usage := n.groups.Stats(Caller{}, 1).Usage; usage < 0.3 || usage > warnUsage || c.lines.with(warning) != 0 {
			t.Errorf("usage = %.2f with %d warnings, want below half and none", usage, c.lines.with(warning))
		}

		n.abandon(35_000)
		pass(time.Hour)
		if usage := n.groups.Stats(Caller{}, 1).Usage; usage <= warnUsage || c.lines.with(warning) != 1 {
			t.Errorf("usage = %.2f with %d warnings, want above half and one", usage, c.lines.with(warning))
		}
		n.mustCommit("new")
	})
}

// Groups from before cluster version 6 get their origins without a request. Partition 1 of the topic
// is older than that, and partition 2 is newer.
func TestUpgradeMovesNoGroupAndCoversLaterPartitions(t *testing.T) {
	const groups = stepItems // more than one step of the adoption
	within(t, 2, Config{}, func(t *testing.T, c *cluster) {
		a, b := c.nodes[0], c.nodes[1]
		c.elect(a, 0)
		synctest.Wait()
		a.abandon(groups)
		if synctest.Wait(); c.next != groups {
			t.Fatalf("the log has %d records below cluster version 6, want only the %d offsets", c.next, groups)
		}

		c.set(func() {
			c.apply(&metadata.Finalize{Version: metadata.Version6})
			close(a.changed)
			a.changed = make(chan struct{})
		})
		pass(time.Millisecond)
		c.set(func() {
			c.apply(&metadata.AddPartitions{Name: "t", ID: metadata.ID{8}, From: 2, Partitions: [][]int32{{1}}})
		})

		c.elect(b, 0)
		pass(time.Hour)
		for i := range groups {
			name := fmt.Sprint("abandoned-", i)
			got := b.groups.Committed(Caller{}, []OffsetQuery{{Group: name}})[0].Value
			if len(got) != 2 || got[0].Offset.Offset != 1 || got[1].Index != 2 || got[1].Offset.Offset != 0 {
				t.Fatalf("offsets of %s = %+v, want 1 in partition 0 and 0 in partition 2", name, got)
			}
		}
		if idle := b.groups.IdleTimes(Caller{}, []string{"abandoned-0"})[0].Value; idle != time.Hour+time.Millisecond {
			t.Errorf("idle time = %v, want it to count from the commit", idle)
		}
	})
}
