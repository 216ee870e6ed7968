package coordinator

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// step is a wall clock error that is much larger than the retention.
const step = 8 * 24 * time.Hour

func (n *fakeNode) setSkew(skew time.Duration) { n.set(func() { n.skew = skew }) }

func mustCommit(t *testing.T, n *fakeNode, offset int64) {
	t.Helper()
	if err := n.commitOffset("g", offset); err != nil {
		t.Fatal(err)
	}
}

func wantOffset(t *testing.T, n *fakeNode, want int64) {
	t.Helper()
	if got, err := n.committed("g"); got != want || err != nil {
		t.Fatalf("committed offset = %d, %v; want %d", got, err, want)
	}
}

// joinAlone makes a stable group "g" with one member and a session timeout of 10 s.
func joinAlone(t *testing.T, n *fakeNode) store.Membership {
	t.Helper()
	joined := n.groups.Join(Caller{}, &classic.Join{
		Group: "g", SessionTimeout: 10_000, RebalanceTimeout: 10_000, ProtocolType: "connect", Protocols: []classic.Protocol{{Name: "p"}},
	})
	m := store.Membership{Group: "g", Member: joined.Member, Generation: joined.Generation}
	if err := errors.Join(joined.Err, n.groups.Sync(Caller{}, &classic.Sync{Membership: m}).Err); err != nil {
		t.Fatal(err)
	}
	return m
}

// clockFault is the skew of the first coordinator's clock in each phase of a test.
type clockFault struct{ atStart, atCommit, afterCommit, atEnd time.Duration }

// Whenever one clock steps, and in whichever direction, an offset is kept for the whole retention.
// It then expires, even if the clock never reaches its timestamp.
func TestClockStepsDoNotExpireOffsetsEarly(t *testing.T) {
	faults := map[string]clockFault{"none": {}}
	for direction, d := range map[string]time.Duration{"ahead": step, "behind": -step} {
		faults[direction+" until before the commit"] = clockFault{atStart: d}
		faults[direction+" until after the commit"] = clockFault{atStart: d, atCommit: d}
		faults[direction+" during the commit"] = clockFault{atCommit: d}
		faults[direction+" for a while after the commit"] = clockFault{afterCommit: d}
		faults[direction+" from after the commit"] = clockFault{afterCommit: d, atEnd: d}
		faults[direction+" always"] = clockFault{d, d, d, d}
	}
	for name, fault := range faults {
		for _, nodes := range []int{1, 3} {
			for _, event := range []string{"nothing", "restart", "failover"} {
				if event == "failover" && nodes == 1 {
					continue
				}
				t.Run(fmt.Sprintf("%s/%d nodes/%s", name, nodes, event), func(t *testing.T) {
					within(t, nodes, Config{}, func(t *testing.T, c *cluster) { testClockFault(t, c, fault, event) })
				})
			}
		}
	}
}

func testClockFault(t *testing.T, c *cluster, fault clockFault, event string) {
	n := c.nodes[0]
	n.setSkew(fault.atStart)
	n.restart()
	n.setSkew(fault.atCommit)
	mustCommit(t, n, 7)
	n.setSkew(fault.afterCommit)
	pass(time.Hour)
	n.setSkew(fault.atEnd)
	pass(time.Minute)
	switch event {
	case "restart":
		n.restart()
	case "failover":
		c.elect(c.nodes[1], 0)
		n.learn()
		n = c.nodes[1]
	}
	pass(retention - time.Hour - 2*time.Minute)
	wantOffset(t, n, 7)
	if len(c.nodes) == 1 && event == "restart" && max(fault.atCommit, fault.afterCommit) > fault.atEnd {
		// the stored timestamp is in the future, so it counts from the restart
		pass(time.Hour + time.Minute)
	}
	pass(12 * time.Minute)
	wantOffset(t, n, -1)
}

// The time at which a group became empty is corrected like a commit time.
func TestGroupThatEmptiesUnderASlowClockKeepsItsOffsets(t *testing.T) {
	within(t, 1, Config{}, func(t *testing.T, c *cluster) {
		n := c.nodes[0]
		n.restart()
		mustCommit(t, n, 7)
		pass(retention - time.Hour)
		n.setSkew(-step)
		joinAlone(t, n)
		pass(time.Minute) // its session ends
		n.setSkew(0)
		pass(time.Minute)
		n.restart()
		pass(retention - 3*time.Minute)
		wantOffset(t, n, 7)
		pass(12 * time.Minute)
		wantOffset(t, n, -1)
	})
}

// A clock that steps forward after a restart does not expire the offsets read from the log.
func TestClockStepAfterLoadKeepsOffsets(t *testing.T) {
	within(t, 1, Config{}, func(t *testing.T, c *cluster) {
		n := c.nodes[0]
		n.restart()
		mustCommit(t, n, 7)
		pass(time.Hour)
		n.restart()
		n.setSkew(step)
		pass(retention - time.Hour - time.Minute)
		wantOffset(t, n, 7)
		pass(12 * time.Minute)
		wantOffset(t, n, -1)
	})
}

func TestSessionsIgnoreClockSteps(t *testing.T) {
	for _, skew := range []time.Duration{step, -step} {
		within(t, 1, Config{}, func(t *testing.T, c *cluster) {
			n := c.nodes[0]
			n.restart()
			m := joinAlone(t, n)
			n.setSkew(skew)
			pass(9 * time.Second)
			if err := n.groups.Heartbeat(Caller{}, m); err != nil {
				t.Fatalf("step %v: heartbeat within the session timeout: %v", skew, err)
			}
			pass(11 * time.Second)
			if err := n.groups.Heartbeat(Caller{}, m); !errors.Is(err, store.ErrUnknownMember) {
				t.Fatalf("step %v: heartbeat after the session timeout: %v", skew, err)
			}
		})
	}
}

// A coordinator with a shorter retention than the majority follows the majority, and expires
// nothing while it cannot get a cutoff.
func TestExpiryNeedsTheMajorityCutoff(t *testing.T) {
	within(t, 3, Config{}, func(t *testing.T, c *cluster) {
		n := c.nodes[0]
		n.groups.config.Offsets.OffsetsRetention = 60_000
		n.groups.config.Offsets.OffsetsInterval = 60_000
		n.restart()
		mustCommit(t, n, 7)
		pass(retention - time.Minute)
		wantOffset(t, n, 7)
		c.set(func() { n.stale = c.state.View() })
		pass(time.Hour)
		wantOffset(t, n, 7)
		c.set(func() { n.stale = nil })
		pass(2 * time.Minute)
		wantOffset(t, n, -1)
	})
}

// The restore runbook keeps expired offsets with a check interval that is longer than their retention.
func TestLongCheckIntervalPostponesExpiry(t *testing.T) {
	within(t, 1, Config{}, func(t *testing.T, c *cluster) {
		n := c.nodes[0]
		n.groups.config.Offsets.OffsetsInterval = 3 * offsetSettings.OffsetsRetention
		n.restart()
		mustCommit(t, n, 7)

		pass(3*retention - time.Minute)
		wantOffset(t, n, 7)

		pass(2 * time.Minute)
		wantOffset(t, n, -1)
	})
}

// A commit's own retention time outlives the coordinator and its log, and one clock that steps
// forward does not shorten it.
func TestOwnRetentionSurvivesRewriteAndFailover(t *testing.T) {
	for _, own := range []time.Duration{retention / 3, 3 * retention} {
		for _, nodes := range []int{1, 3} {
			within(t, nodes, Config{RewriteBytesMin: 1000}, func(t *testing.T, c *cluster) {
				n := c.nodes[0]
				n.restart()
				if _, err := n.groups.Commit(Caller{}, store.Membership{Group: "g", Generation: -1}, []store.Commit{{
					Partition: store.Partition{Topic: "t"},
					Offset:    store.Offset{TopicID: [16]byte{8}, Offset: 7, Lifetime: store.RetainFor(store.Millis(own.Milliseconds()))},
				}}); err != nil {
					t.Fatal(err)
				}
				for i := range int64(30) {
					if err := n.commitOffset("other", i); err != nil {
						t.Fatal(err)
					}
				}
				pass(20 * time.Minute)
				if n.Status().LogStart == 0 {
					t.Fatal("the log was not rewritten")
				}
				next := c.nodes[nodes-1]
				next.restart()
				n.learn()
				next.setSkew(step)
				pass(own - 21*time.Minute)
				wantOffset(t, next, 7)
				c.set(func() { next.stale = c.state.View() })
				pass(time.Hour)
				wantOffset(t, next, 7)
				c.set(func() { next.stale = nil })
				pass(11 * time.Minute)
				wantOffset(t, next, -1)
			})
		}
	}
}
