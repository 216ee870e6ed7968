package coordinator

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// call runs a function until it returns or the synctest bubble is idle.
type call struct {
	done bool
	err  error
}

func (c *call) run(f func() error) *call {
	go func() { c.err = f(); c.done = true }()
	synctest.Wait()
	return c
}

// A response waits for all earlier records to commit, including those of other requests.
func TestResponsesWaitForCommit(t *testing.T) {
	within(t, 1, Config{}, func(t *testing.T, c *cluster) {
		n := c.nodes[0]
		if err := n.commitOffset("g", 1); !errors.Is(err, ErrNotCoordinator) {
			t.Fatalf("without a leader: %v", err)
		}
		c.elect(n, 0)
		synctest.Wait()
		c.set(func() { c.held = true })
		commit := new(call).run(func() error { return n.commitOffset("g", 5) })
		read := new(call).run(func() error {
			if at, err := n.committed("g"); err != nil || at != 5 {
				return fmt.Errorf("committed offset = %d, %w; want 5", at, err)
			}
			return nil
		})
		describe := new(call).run(func() error {
			return n.groups.Describe(Caller{}, []string{"another"})[0].Err
		})
		if commit.done || read.done || describe.done {
			t.Fatal("got a response before the commit")
		}
		c.commit()
		synctest.Wait()
		if !commit.done || !read.done || !describe.done || commit.err != nil || read.err != nil || describe.err != nil {
			t.Fatalf("after the commit: %+v %+v %+v", commit, read, describe)
		}
	})
}

// A waiting request ends when its connection closes or the server stops.
func TestCallerCancelsWait(t *testing.T) {
	within(t, 1, Config{}, func(t *testing.T, c *cluster) {
		c.elect(c.nodes[0], 0)
		synctest.Wait()
		for i := range 2 {
			end := make(chan struct{})
			caller := []Caller{{Stopping: end}, {Aborted: end}}[i]
			join := new(call).run(func() error {
				return c.nodes[0].groups.Join(caller, &classic.Join{
					Group: "g", SessionTimeout: 10_000, RebalanceTimeout: 10_000, ProtocolType: "consumer", Protocols: []classic.Protocol{{Name: "range"}},
				}).Err
			})
			if join.done {
				t.Fatalf("a join did not wait: %v", join.err)
			}
			close(end)
			synctest.Wait()
			if !join.done || !errors.Is(join.err, ErrNotCoordinator) {
				t.Errorf("after cancellation: %+v, want ErrNotCoordinator", join)
			}
		}
	})
}

// A commit in flight when leadership is lost fails with ErrNotCoordinator. On regaining leadership
// the node loads the other coordinator's state, without that commit.
func TestLeadershipLostAndWon(t *testing.T) {
	within(t, 2, Config{}, func(t *testing.T, c *cluster) {
		a, b := c.nodes[0], c.nodes[1]
		c.elect(a, 0)
		synctest.Wait()
		if err := a.commitOffset("g", 1); err != nil {
			t.Fatal(err)
		}
		c.set(func() { c.held = true })
		lost := new(call).run(func() error { return a.commitOffset("g", 2) })
		c.elect(b, 0)
		c.set(func() { c.held = false })
		synctest.Wait()
		if err := b.commitOffset("g", 3); err != nil {
			t.Fatal(err)
		}
		read := new(call).run(func() error { _, err := a.committed("g"); return err })
		rejection := new(call).run(func() error { return a.groups.Heartbeat(Caller{}, store.Membership{Group: "g", Member: "of b"}) })
		if lost.done || read.done || rejection.done {
			t.Fatalf("a deposed leader responded: %+v %+v %+v", lost, read, rejection)
		}
		c.elect(a, 0) // a never learned of b's term
		synctest.Wait()
		for _, c := range []*call{lost, read, rejection} {
			if !errors.Is(c.err, ErrNotCoordinator) {
				t.Errorf("response from the old shard = %+v, want ErrNotCoordinator", c)
			}
		}
		if at, err := a.committed("g"); at != 3 || err != nil {
			t.Errorf("committed offset = %d, %v; want 3", at, err)
		}
	})
}

// A deposed leader that has not noticed yet returns no stale offsets, membership errors or deletion
// results.
func TestDeposedLeaderDoesNotRespond(t *testing.T) {
	within(t, 2, Config{}, func(t *testing.T, c *cluster) {
		a, b := c.nodes[0], c.nodes[1]
		c.elect(a, 0)
		synctest.Wait()
		join := &classic.Join{
			Group: "h", SessionTimeout: 10_000, ProtocolType: "consumer", Protocols: []classic.Protocol{{Name: "range"}}, NeedID: true,
		}
		if err := a.groups.Join(Caller{}, join).Err; !errors.Is(err, classic.ErrMemberIDRequired) {
			t.Fatal(err)
		}
		if err := a.commitOffset("g", 1); err != nil {
			t.Fatal(err)
		}
		c.elect(b, 0)
		synctest.Wait()
		for name, f := range map[string]func() error{
			"fetch offset":   func() error { _, err := a.committed("g"); return err },
			"unknown member": func() error { return a.groups.Heartbeat(Caller{}, store.Membership{Group: "g", Member: "of b"}) },
			"delete missing offset": func() error {
				_, err := a.groups.DeleteOffsets(Caller{}, "g", []store.Partition{{Topic: "t", Index: 1}})
				return err
			},
			"delete group without records": func() error { return a.groups.Delete(Caller{}, []string{"h"})[0].Err },
		} {
			result := new(call).run(f)
			if result.done {
				t.Errorf("%s: deposed leader responded with %v", name, result.err)
			}
			defer func() {
				if !result.done || !errors.Is(result.err, ErrNotCoordinator) {
					t.Errorf("%s: %+v", name, result)
				}
			}()
		}
		a.learn()
		synctest.Wait()
	})
}

// Rewrites keep the log short, and a crash before the log start offset advances loses nothing.
func TestRewrite(t *testing.T) {
	within(t, 2, Config{RewriteBytesMin: 10_000}, func(t *testing.T, c *cluster) {
		a, b := c.nodes[0], c.nodes[1]
		c.elect(a, 0)
		synctest.Wait()
		idle := []string{"", "a", "z"} // these commit once and must survive every rewrite
		for _, name := range idle {
			if err := a.commitOffset(name, 7); err != nil {
				t.Fatal(err)
			}
		}
		c.set(func() { c.trimming = make(chan struct{}) })
		commitAll := func(n *fakeNode, round int64) {
			for i := range 20 {
				if err := n.commitOffset(fmt.Sprint("g", i), round); err != nil {
					t.Fatal(err)
				}
			}
		}
		checkAll := func(n *fakeNode, round int64) {
			t.Helper()
			for i := range 20 {
				if at, err := n.committed(fmt.Sprint("g", i)); at != round || err != nil {
					t.Fatalf("committed offset = %d, %v; want %d", at, err, round)
				}
			}
		}
		for round := range int64(30) {
			commitAll(a, round)
		}
		synctest.Wait()
		if c.start != 0 {
			t.Fatalf("log start offset = %d, want 0", c.start)
		}
		c.set(func() { c.trimming = nil }) // a's trim stays blocked, and b's must not
		c.elect(b, 0)                      // the log holds both the old and the rewritten records
		synctest.Wait()
		checkAll(b, 29)
		for round := range int64(100) {
			commitAll(b, 30+round)
		}
		synctest.Wait()
		if bytes := c.size(); bytes > 20_000 {
			t.Errorf("log spans offsets %d to %d with %d bytes, want at most 20000", c.start, c.next, bytes)
		}
		c.elect(a, 0)
		synctest.Wait()
		checkAll(a, 129)
		for _, name := range idle {
			if at, err := a.committed(name); at != 7 || err != nil {
				t.Errorf("group %q: committed offset = %d, %v; want 7", name, at, err)
			}
		}
	})
}

// The sweep keeps the offsets of an existing topic and deletes those of a deleted one, even if its
// name is reused.
func TestDeletedTopics(t *testing.T) {
	within(t, 1, Config{SweepInterval: time.Minute}, func(t *testing.T, c *cluster) {
		n := c.nodes[0]
		c.elect(n, 0)
		synctest.Wait()
		if err := n.commitOffset("g", 7); err != nil {
			t.Fatal(err)
		}
		pass(2 * time.Minute)
		if at, err := n.committed("g"); at != 7 || err != nil {
			t.Fatalf("committed offset = %d, %v; want 7", at, err)
		}
		c.mu.Lock()
		c.apply(&metadata.DeleteTopic{Name: "t", ID: metadata.ID{8}})
		c.apply(&metadata.CreateTopic{Name: "t", ID: metadata.ID{7}, Partitions: [][]int32{{1}}})
		c.mu.Unlock()
		pass(2 * time.Minute)
		if at, err := n.committed("g"); at != -1 || err != nil {
			t.Errorf("committed offset = %d, %v; want none", at, err)
		}
	})
}

// An empty group's offsets expire after the retention, even across a failover.
func TestOffsetsExpire(t *testing.T) {
	within(t, 2, Config{}, func(t *testing.T, c *cluster) {
		c.elect(c.nodes[0], 0)
		synctest.Wait()
		if err := c.nodes[0].commitOffset("g", 7); err != nil {
			t.Fatal(err)
		}
		pass(retention - time.Hour)
		c.elect(c.nodes[1], 0)
		pass(59 * time.Minute)
		if at, err := c.nodes[1].committed("g"); at != 7 || err != nil {
			t.Errorf("committed offset = %d, %v; want 7", at, err)
		}
		pass(11 * time.Minute)
		if at, err := c.nodes[1].committed("g"); at != -1 || err != nil {
			t.Errorf("committed offset = %d, %v; want none", at, err)
		}
	})
}

// Stats limits the listed groups and offsets, and omits names that are not valid label values.
func TestStatsLimit(t *testing.T) {
	within(t, 1, Config{}, func(t *testing.T, c *cluster) {
		n := c.nodes[0]
		c.elect(n, 0)
		synctest.Wait()
		for _, name := range []string{"a\xff", "a\x1b", "a\x7f", "a\u009b", "a\u202e", "b", "c", "d"} {
			if err := n.commitOffset(name, 1); err != nil {
				t.Fatal(err)
			}
		}
		if v := n.groups.Stats(Caller{}, 2); len(v.Listed) != 2 || v.Listed[0].Group != "b" || len(v.Committed) != 2 || v.Unlisted != 6 {
			t.Errorf("%+v", v)
		}
	})
}
