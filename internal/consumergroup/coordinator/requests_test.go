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
)

// withinElected is within with the first node as the coordinator.
func withinElected(t *testing.T, n int, config Config, test func(t *testing.T, c *cluster)) {
	within(t, n, config, func(t *testing.T, c *cluster) {
		c.elect(c.nodes[0], 0)
		synctest.Wait()
		test(t, c)
	})
}

// member is a client of the consumer protocol that sends full requests.
type member struct{ consumer.Heartbeat }

func newMember(group, id string, topics ...string) *member {
	return &member{consumer.Heartbeat{Group: group, Member: id, RebalanceTimeout: 30_000, Topics: topics, Owned: []consumer.TopicPartitions{}}}
}

// beat sends a heartbeat to n and adopts the response.
func (m *member) beat(n *fakeNode) error {
	a := n.groups.ConsumerHeartbeat(Caller{}, &m.Heartbeat)
	if a.Err == nil {
		m.Epoch, m.Owned = a.Epoch, a.Assignment
	}
	return a.Err
}

// want sends a heartbeat to n and checks the result, as in "epoch 2, owns t[0 1]".
func (m *member) want(n *fakeNode, want string) {
	n.t.Helper()
	err := m.beat(n)
	got := fmt.Sprint("epoch ", m.Epoch)
	for _, t := range m.Owned {
		got += fmt.Sprintf(", owns %s%v", t.Name, t.Partitions)
	}
	if err != nil || got != want {
		n.t.Fatalf("member %s: %q, %v; want %q", m.Member, got, err, want)
	}
}

// The new coordinator does not know the topic yet, and the log has been rewritten.
func TestConsumerGroupSurvivesFailoverToStaleNode(t *testing.T) {
	withinElected(t, 2, Config{RewriteBytesMin: 1}, func(t *testing.T, c *cluster) {
		old, next, a := c.nodes[0], c.nodes[1], newMember("g", "a", "u")
		c.set(func() {
			next.stale = c.state.View()
			c.apply(&metadata.CreateTopic{Name: "u", ID: metadata.ID{7}, Partitions: [][]int32{{1}}})
		})
		a.want(old, "epoch 2, owns u[0]")
		for i := range 50 {
			if err := old.commitOffset("other", int64(i)); err != nil {
				t.Fatal(err)
			}
		}
		synctest.Wait()
		if old.Status().LogStart == 0 {
			t.Fatal("the log was not rewritten")
		}
		c.elect(next, 0)
		old.learn()
		for range 3 {
			pass(20 * time.Second)
			a.want(next, "epoch 2, owns u[0]")
		}
		b := newMember("g", "b", "t")
		b.want(next, "epoch 2")
		c.set(func() { next.stale = nil })
		pass(2 * time.Second)
		b.want(next, "epoch 3, owns t[0 1]")
		a.want(next, "epoch 3, owns u[0]")
	})
}

// A revocation keeps the member epoch, so the old coordinator would accept the request.
func TestDeposedCoordinatorRepeatsNoAssignment(t *testing.T) {
	withinElected(t, 2, Config{}, func(t *testing.T, c *cluster) {
		old, next, a := c.nodes[0], c.nodes[1], newMember("g", "a", "t")
		a.want(old, "epoch 2, owns t[0 1]")
		c.elect(next, 0)
		synctest.Wait()
		newMember("g", "b", "t").want(next, "epoch 3")
		a.want(next, "epoch 2, owns t[0]")
		late := new(call).run(func() error { return a.beat(old) })
		old.learn()
		synctest.Wait()
		if !late.done || !errors.Is(late.err, ErrNotCoordinator) {
			t.Fatalf("heartbeat to the old coordinator = %+v, owning %v; want %v", late, a.Owned, ErrNotCoordinator)
		}
	})
}

func TestSlowRegexDelaysNoOtherGroup(t *testing.T) {
	withinElected(t, 1, Config{}, func(t *testing.T, c *cluster) {
		n, slow, quick, release := c.nodes[0], newMember("slow", "a"), newMember("quick", "a"), make(chan struct{})
		slow.Regex, quick.Regex = new("t"), new("t")
		slow.MayDescribe = func(string) bool { <-release; return true }
		slow.want(n, "epoch 2")
		quick.want(n, "epoch 2")
		pass(time.Second)
		quick.want(n, "epoch 3, owns t[0 1]")
		slow.want(n, "epoch 2")
		close(release)
		synctest.Wait()
		slow.want(n, "epoch 3, owns t[0 1]")
	})
}

func TestFullDiskStopsJoinsAndAssignmentsButNotHeartbeats(t *testing.T) {
	withinElected(t, 1, Config{}, func(t *testing.T, c *cluster) {
		n, a := c.nodes[0], newMember("g", "a", "t", "u")
		a.want(n, "epoch 2, owns t[0 1]")
		n.full.Store(true)
		c.set(func() { c.apply(&metadata.CreateTopic{Name: "u", ID: metadata.ID{7}, Partitions: [][]int32{{1}}}) })
		pass(time.Second)
		if err := newMember("g", "b", "t").beat(n); !errors.Is(err, ErrDiskFull) {
			t.Fatalf("join: %v, want %v", err, ErrDiskFull)
		}
		changed, size := *a, c.size()
		changed.Topics = []string{"t", "u", "v"}
		if err := changed.beat(n); !errors.Is(err, ErrDiskFull) || c.size() != size {
			t.Fatalf("new subscription: %v and %d more log bytes, want %v and none", err, c.size()-size, ErrDiskFull)
		}
		a.want(n, "epoch 2, owns t[0 1]")
		n.full.Store(false)
		a.want(n, "epoch 3, owns t[0 1], owns u[0]")
	})
}

func TestConsumerGroupInReadsMetricsAndLog(t *testing.T) {
	timing := func(_ *metadata.View, group string) consumer.Timing {
		return consumer.Timing{SessionTimeout: map[string]store.Millis{"g": 10_000}[group]}
	}
	withinElected(t, 1, Config{Timing: timing}, func(t *testing.T, c *cluster) {
		n := c.nodes[0]
		newMember("g", "a", "t").want(n, "epoch 2, owns t[0 1]")
		c.lines.wantOnly(t, "rebalance started group=g reason=member joined member_id=a", "rebalance completed group=g generation=2 members=1 protocol=uniform")
		newMember("g", "b", "t").want(n, "epoch 3")
		described := n.groups.DescribeConsumer(Caller{}, []string{"g", "unknown"})
		if d := described[0].Value; d == nil || len(d.Members) != 2 || !errors.Is(described[1].Err, store.ErrGroupNotFound) {
			t.Errorf("DescribeConsumer = %+v", described)
		}
		many := make([]store.Partition, stepItems+1)
		fetched := n.groups.Committed(Caller{}, []OffsetQuery{
			{Group: "g", Partitions: many, Member: "a", Epoch: 2}, {Group: "g", Partitions: many, Member: "a", Epoch: 1},
		})
		if len(fetched[0].Value) != len(many) || fetched[1].Value != nil || !errors.Is(fetched[1].Err, consumer.ErrStaleEpoch) {
			t.Errorf("OffsetFetch: %v with the right epoch, %v with an old one", fetched[0].Err, fetched[1].Err)
		}
		want := store.Listed{Group: "g", Type: store.TypeConsumer, ProtocolType: "consumer", State: consumer.Reconciling, Members: 2}
		if stats := n.groups.Stats(Caller{}, 10); stats.Groups[consumer.Reconciling] != 1 || stats.Listed[0] != want {
			t.Errorf("Stats = %+v, want %+v", stats, want)
		}
		pass(10 * time.Second)
		synctest.Wait()
		if removed, empty := c.lines.with("member removed group=g reason=session timeout"), c.lines.with("group is empty"); removed != 2 || empty != 1 {
			t.Errorf("after the group's own session timeout: %d members removed, %d times empty; want 2 and 1", removed, empty)
		}
	})
}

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
