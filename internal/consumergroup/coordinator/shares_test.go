package coordinator

import (
	"errors"
	"maps"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/sharegroup"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

var topicT = metadata.ID{8}

// withShareGroups runs a test on two nodes, of which a leads.
func withShareGroups(t *testing.T, config Config, test func(t *testing.T, c *cluster, a, b *fakeNode)) {
	within(t, 2, config, func(t *testing.T, c *cluster) {
		c.elect(c.nodes[0], 0)
		synctest.Wait()
		test(t, c, c.nodes[0], c.nodes[1])
	})
}

func (c *cluster) change(command metadata.Command) { c.set(func() { c.apply(command) }) }

// shareBeat sends a heartbeat of the member m of the share group s, which subscribes to t.
func (n *fakeNode) shareBeat(epoch sharegroup.Epoch) sharegroup.Heartbeated {
	h := sharegroup.Heartbeat{Group: "s", Member: "m", Epoch: epoch, ClientID: "app"}
	if epoch == sharegroup.JoinEpoch {
		h.Topics = []string{"t"}
	}
	return n.groups.ShareHeartbeat(Caller{}, h)
}

func (n *fakeNode) joinShare(index int32, proposed batch.Offset) (share.Position, error) {
	r, err := n.groups.JoinShare(n.t.Context(), share.Join{Group: "s", Topic: topicT, Partition: index, Proposed: proposed})
	return r.Position, err
}

func (n *fakeNode) reportShare(p share.Position) (share.Position, error) {
	r, err := n.groups.ReportShare(n.t.Context(), share.Report{Group: "s", Topic: topicT, Position: p})
	return r.Position, err
}

func (n *fakeNode) alterShare(start int64) error {
	rows, err := n.groups.AlterShareOffsets(Caller{}, "s", []store.Commit{{
		Partition: store.Partition{Topic: "t"}, Offset: store.Offset{TopicID: topicT, Offset: start},
	}})
	return errors.Join(append(rows, err)...)
}

// startShare joins the group, and returns the member's epoch and the position at offset 5 of t/0.
func (n *fakeNode) startShare() (sharegroup.Epoch, share.Position) {
	n.t.Helper()
	joined := n.shareBeat(sharegroup.JoinEpoch)
	p, err := n.joinShare(0, 5)
	if joined.Err != nil || len(joined.Assignment) != 1 || err != nil || !p.Exists() || p.Start != 5 {
		n.t.Fatalf("heartbeat = %+v, join = %+v, %v; want topic t at offset 5", joined, p, err)
	}
	return joined.Epoch, p
}

func TestShareGroupSurvivesFailoversAndRewrites(t *testing.T) {
	withShareGroups(t, Config{RewriteBytesMin: 2 << 10}, func(t *testing.T, c *cluster, a, _ *fakeNode) {
		epoch, p := a.startShare()
		for round := range 6 {
			n := c.nodes[round%2]
			c.elect(n, 0)
			c.nodes[1-round%2].learn()
			synctest.Wait()

			if got, err := n.joinShare(0, 999); got != p || err != nil {
				t.Fatalf("round %d: join = %+v, %v, want %+v", round, got, err, p)
			}
			if beat := n.shareBeat(epoch); beat.Err != nil || beat.Epoch != epoch || beat.Assignment != nil {
				t.Fatalf("round %d: heartbeat = %+v, want no change", round, beat)
			}
			for range 30 {
				p.Start++
				if got, err := n.reportShare(p); got != p || err != nil {
					t.Fatalf("round %d: report = %+v, %v, want %+v", round, got, err, p)
				}
			}
		}

		c.set(func() {
			if c.start == 0 {
				t.Error("the log was never rewritten")
			}
		})
	})
}

// A partition drops or resets its state on what the coordinator returns.
func TestDeposedCoordinatorReturnsNoPosition(t *testing.T) {
	withShareGroups(t, Config{}, func(t *testing.T, c *cluster, a, b *fakeNode) {
		_, old := a.startShare()
		c.elect(b, 0)
		synctest.Wait()
		if err := errors.Join(b.shareBeat(sharegroup.LeaveEpoch).Err, b.alterShare(0)); err != nil {
			t.Fatal(err)
		}

		time.AfterFunc(time.Second, a.learn)
		results := make(chan error, 3)
		for _, call := range []func() (share.Position, error){
			func() (share.Position, error) { return a.joinShare(0, 5) },
			func() (share.Position, error) { return a.reportShare(old) },
			func() (share.Position, error) {
				r, err := a.groups.JoinShare(t.Context(), share.Join{Group: "unknown", Topic: topicT})
				return r.Position, err
			},
		} {
			go func() {
				_, err := call()
				results <- err
			}()
		}
		for range cap(results) {
			if err := <-results; !errors.Is(err, ErrNotCoordinator) {
				t.Errorf("error = %v, want ErrNotCoordinator", err)
			}
		}
	})
}

func TestDeposedCoordinatorRemovesNoPosition(t *testing.T) {
	withShareGroups(t, Config{}, func(t *testing.T, c *cluster, a, b *fakeNode) {
		if err := a.alterShare(sharegroup.NoOffset); err != nil {
			t.Fatal(err)
		}
		c.elect(b, 0)
		synctest.Wait()
		if err := b.alterShare(3); err != nil {
			t.Fatal(err)
		}

		time.AfterFunc(time.Second, a.learn)
		if err := a.alterShare(sharegroup.NoOffset); !errors.Is(err, ErrNotCoordinator) {
			t.Errorf("error = %v, want ErrNotCoordinator", err)
		}
	})
}

func TestUncommittedPositionIsNeverReturned(t *testing.T) {
	withShareGroups(t, Config{}, func(t *testing.T, c *cluster, a, b *fakeNode) {
		a.shareBeat(sharegroup.JoinEpoch)
		c.set(func() { c.held = true })

		// The second call finds the position of the first in memory.
		results := make(chan error, 2)
		for range cap(results) {
			go func() {
				_, err := a.joinShare(0, 5)
				results <- err
			}()
			synctest.Wait()
		}
		c.set(func() { c.held = false })
		c.elect(b, 0)
		a.learn()

		for range cap(results) {
			if err := <-results; !errors.Is(err, ErrNotCoordinator) {
				t.Errorf("error = %v, want ErrNotCoordinator", err)
			}
		}
		synctest.Wait()
		if p, err := b.joinShare(0, 6); p.Start != 6 || err != nil {
			t.Errorf("join at the successor = %+v, %v, want offset 6", p, err)
		}
	})
}

func TestCoordinatorWithStaleTopicsReturnsErrors(t *testing.T) {
	withShareGroups(t, Config{}, func(t *testing.T, c *cluster, a, b *fakeNode) {
		c.set(func() { b.stale = c.state.View() })
		c.change(&metadata.CreateTopic{Name: "new", ID: metadata.ID{7}, Partitions: [][]int32{{1}}})
		epoch, p := a.startShare()
		c.elect(b, 0)
		a.learn()
		synctest.Wait()

		if got, err := b.reportShare(p); !errors.Is(err, sharegroup.ErrNoTopics) {
			t.Errorf("report = %+v, %v, want ErrNoTopics", got, err)
		}
		if got, err := b.groups.JoinShare(t.Context(), share.Join{Group: "s", Topic: metadata.ID{7}}); !errors.Is(err, ErrLoading) {
			t.Errorf("join in a topic that the node lacks = %+v, %v, want ErrLoading", got, err)
		}
		if beat := b.shareBeat(epoch); beat.Err != nil {
			t.Errorf("heartbeat = %+v, want no error", beat)
		}

		c.set(func() { b.stale = nil })
		pass(2 * refreshRetry * time.Millisecond)
		if got, err := b.reportShare(p); got != p || err != nil {
			t.Errorf("report after a confirmation = %+v, %v, want %+v", got, err, p)
		}
	})
}

// The coordinator would take a topic that it has not heard of for one that is newer than the
// subscription, and the group would get its old records.
func TestSubscriptionWaitsForCurrentTopics(t *testing.T) {
	withShareGroups(t, Config{}, func(t *testing.T, c *cluster, a, _ *fakeNode) {
		c.change(&metadata.DeleteTopic{Name: "t", ID: topicT})
		c.set(func() { a.stale = c.state.View() })
		c.change(&metadata.CreateTopic{Name: "t", ID: metadata.ID{7}, Partitions: [][]int32{{1}}})

		if err := a.shareBeat(sharegroup.JoinEpoch).Err; !errors.Is(err, ErrLoading) {
			t.Fatalf("with stale metadata: error = %v, want ErrLoading", err)
		}
		c.set(func() { a.stale = nil })
		a.shareBeat(sharegroup.JoinEpoch)
		if p, err := a.groups.JoinShare(t.Context(), share.Join{Group: "s", Topic: metadata.ID{7}, Proposed: 5}); p.Start != 5 || err != nil {
			t.Errorf("join = %+v, %v, want the proposed offset", p, err)
		}
	})
}

func TestGroupWithoutMembersFollowsItsTopicUntilItExpires(t *testing.T) {
	withShareGroups(t, Config{}, func(t *testing.T, c *cluster, a, b *fakeNode) {
		if err := a.alterShare(3); err != nil {
			t.Fatal(err)
		}
		c.change(&metadata.DeleteTopic{Name: "t", ID: topicT})
		pass(retention / 2)
		c.elect(b, 0)
		a.learn()
		c.change(&metadata.CreateTopic{Name: "t", ID: metadata.ID{7}, Partitions: [][]int32{{1}}})
		synctest.Wait()

		l, err := b.groups.ListShares(t.Context(), 0, func([16]byte, int32) bool { return true })
		want := []share.Reader{{Group: "s", Topic: metadata.ID{7}, Partitions: []share.ReadPartition{{}}}}
		if !reflect.DeepEqual(l.Readers, want) || err != nil {
			t.Fatalf("listing = %+v, %v, want offset 0 in the new topic", l, err)
		}

		c.change(&metadata.DeleteTopic{Name: "t", ID: metadata.ID{7}})
		pass(3*retention + 2*time.Hour)
		if listed, err := b.groups.List(Caller{}); len(listed) > 0 || err != nil {
			t.Errorf("groups = %+v, %v, want none", listed, err)
		}
	})
}

func TestOpenShareGroupContinuesOnAFullDisk(t *testing.T) {
	withShareGroups(t, Config{}, func(t *testing.T, c *cluster, a, _ *fakeNode) {
		epoch, p := a.startShare()
		a.full.Store(true)
		size := c.size()

		if got, err := a.reportShare(share.Position{ID: p.ID, Start: 9}); got != p || err != nil || a.shareBeat(epoch).Err != nil {
			t.Errorf("report = %+v, %v, want %+v and a successful heartbeat", got, err, p)
		}
		if _, err := a.joinShare(1, 0); !errors.Is(err, ErrDiskFull) || c.size() != size {
			t.Errorf("first join of a partition: error = %v, want ErrDiskFull and no record", err)
		}
	})
}

func TestSharePositionsGoOnlyWithTheirTopic(t *testing.T) {
	withShareGroups(t, Config{}, func(t *testing.T, c *cluster, a, _ *fakeNode) {
		_, p := a.startShare()
		pass(3 * retention)
		if got, err := a.reportShare(share.Position{}); got != p || err != nil {
			t.Fatalf("position = %+v, %v, want %+v", got, err, p)
		}

		c.change(&metadata.DeleteTopic{Name: "t", ID: topicT})
		pass(2*time.Hour + 2*retention) // the group's origin outlasts the topic
		if listed, err := a.groups.List(Caller{}); len(listed) > 0 || err != nil {
			t.Errorf("groups = %+v, %v, want none", listed, err)
		}
	})
}

func TestShareGroupConfigsLogsAndStats(t *testing.T) {
	withShareGroups(t, Config{}, func(t *testing.T, c *cluster, a, _ *fakeNode) {
		own := metadata.Settings{"share.session.timeout.ms": "60000", "share.heartbeat.interval.ms": "7000"}
		c.change(&metadata.AlterGroup{Group: "s", Change: metadata.Change{Set: own}})
		epoch, _ := a.startShare()
		if beat := a.shareBeat(epoch); beat.HeartbeatInterval != 7000 {
			t.Errorf("heartbeat = %+v, want an interval of 7 s", beat)
		}
		c.lines.wantOnly(t, "share group members changed group=s reason=member joined member_id=m client_id=app")

		pass(59 * time.Second)
		stats := a.groups.Stats(Caller{}, 10)
		want := map[string]int64{store.Empty: 0, store.Stable: 1}
		if !maps.Equal(stats.ShareGroups, want) || stats.Groups[store.Stable] > 0 || len(stats.Committed) > 0 || stats.Unlisted > 0 {
			t.Errorf("stats = %+v, want one stable share group and no consumer group", stats)
		}

		pass(2 * time.Second)
		c.lines.wantOnly(t, "share group member removed group=s reason=session timeout member_id=m")
	})
}
