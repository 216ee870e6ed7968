package coordinator

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// The partition of a group is where Kafka looks for it.
func TestPartitionOf(t *testing.T) {
	for _, x := range []struct {
		group string
		want  int32
	}{
		{"", 0}, {"hello", 99162322 % 50}, {"console-consumer-1", 24}, {"polygenelubricants", 0}, {"grüße", 23}, {"😀", 49},
	} {
		if got := PartitionOf(x.group, 50); got != x.want {
			t.Errorf("%q is in partition %d, want %d", x.group, got, x.want)
		}
	}
}

// wait has a call end when all else stands still, or not.
type call struct {
	done bool
	err  error
}

func (c *call) run(f func() error) *call {
	go func() { c.err = f(); c.done = true }()
	synctest.Wait()
	return c
}

// Nobody is answered before the records are committed that the answer rests on, whoever has made them.
func TestAnswersWaitForTheLog(t *testing.T) {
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
				return fmt.Errorf("committed is %d, %v", at, err)
			}
			return nil
		})
		describe := new(call).run(func() error {
			_, err := n.groups.Describe(Caller{}, "another")
			return err
		})
		if commit.done || read.done || describe.done {
			t.Fatal("answered before the commit")
		}
		c.commit()
		synctest.Wait()
		if !commit.done || !read.done || !describe.done || commit.err != nil || read.err != nil || describe.err != nil {
			t.Fatalf("after the commit: %+v %+v %+v", commit, read, describe)
		}
	})
}

// Who waits does not wait longer than his connection, or the server.
func TestCallerGivesUp(t *testing.T) {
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
				t.Errorf("given up: %+v", join)
			}
		}
	})
}

// Leadership is lost with a commit on its way: who waits asks again elsewhere. When it is won back the state is the one that the
// other coordinator has left, and what was on its way lands nowhere.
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
		refusal := new(call).run(func() error { return a.groups.Heartbeat(Caller{}, classic.Membership{Group: "g", Member: "of b"}) })
		if lost.done || read.done || refusal.done {
			t.Fatalf("an old leader that knows nothing has answered: %+v %+v %+v", lost, read, refusal)
		}
		c.elect(a, 0) // it has not heard of b
		synctest.Wait()
		for _, c := range []*call{lost, read, refusal} {
			if !errors.Is(c.err, ErrNotCoordinator) {
				t.Errorf("answer of the old state: %+v", c)
			}
		}
		if at, err := a.committed("g"); at != 3 || err != nil {
			t.Errorf("committed is %d, %v, want 3", at, err)
		}
	})
}

// A leader that does not know of the next one yet says nothing that this one makes untrue: of offsets, of members, and of what there
// is to be deleted.
func TestOldLeaderSaysNothing(t *testing.T) {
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
			"an offset": func() error { _, err := a.committed("g"); return err },
			"no member": func() error { return a.groups.Heartbeat(Caller{}, classic.Membership{Group: "g", Member: "of b"}) },
			"no offset to delete": func() error {
				_, err := a.groups.DeleteOffsets(Caller{}, "g", []classic.Partition{{Topic: "t", Index: 1}})
				return err
			},
			"nothing of a group to delete": func() error { return a.groups.Delete(Caller{}, "h") },
		} {
			said := new(call).run(f)
			if said.done {
				t.Errorf("%s: answered with %v", name, said.err)
			}
			defer func() {
				if !said.done || !errors.Is(said.err, ErrNotCoordinator) {
					t.Errorf("%s: %+v", name, said)
				}
			}()
		}
		a.learn()
		synctest.Wait()
	})
}

// After a failed append the state is thrown away and read again: what was not stored was never there.
func TestAppendFails(t *testing.T) {
	within(t, 1, Config{}, func(t *testing.T, c *cluster) {
		n := c.nodes[0]
		c.elect(n, 0)
		synctest.Wait()
		if err := n.commitOffset("g", 1); err != nil {
			t.Fatal(err)
		}
		c.set(func() { c.fail = partition.ErrDiskFull })
		if err := n.commitOffset("g", 2); !errors.Is(err, ErrNotCoordinator) {
			t.Fatalf("on a full disk: %v", err)
		}
		synctest.Wait()
		if _, err := n.committed("g"); !errors.Is(err, ErrLoading) {
			t.Errorf("before the state is read again: %v", err)
		}
		c.set(func() { c.fail = nil })
		pass(pauseMin)
		synctest.Wait()
		if at, err := n.committed("g"); at != 1 || err != nil {
			t.Errorf("committed is %d, %v, want 1", at, err)
		}
		if c.lines.with("read from the log anew") != 1 {
			t.Errorf("the log has %q", c.lines.kept)
		}
	})
}

// What is on its way when another append fails may be stored yet: the state is read again when that is decided.
func TestAppendFailsBehindAnother(t *testing.T) {
	within(t, 1, Config{}, func(t *testing.T, c *cluster) {
		n := c.nodes[0]
		c.elect(n, 0)
		synctest.Wait()
		c.set(func() { c.held = true })
		first := new(call).run(func() error { return n.commitOffset("g", 1) })
		c.set(func() { c.fail = partition.ErrDiskFull })
		if err := n.commitOffset("g", 2); !errors.Is(err, ErrNotCoordinator) {
			t.Fatalf("on a full disk: %v", err)
		}
		pass(time.Minute)
		synctest.Wait()
		if _, err := n.committed("g"); !errors.Is(first.err, ErrNotCoordinator) || !errors.Is(err, ErrLoading) {
			t.Fatalf("while a batch is on its way: %v, %v", first.err, err)
		}
		c.commit()
		synctest.Wait()
		if at, err := n.committed("g"); at != 1 || err != nil {
			t.Errorf("committed is %d, %v, want 1", at, err)
		}
	})
}

// A refusal that a client could not take back is told later than the success of what was sent behind it, and nobody takes that for
// his own.
func TestAppendIsRefusedLate(t *testing.T) {
	within(t, 1, Config{}, func(t *testing.T, c *cluster) {
		n := c.nodes[0]
		c.elect(n, 0)
		synctest.Wait()
		c.set(func() { c.judging = true })
		refused := new(call).run(func() error { return n.commitOffset("g", 1) })
		stored := new(call).run(func() error { return n.commitOffset("h", 2) })
		c.judged()
		pass(time.Second)
		if !errors.Is(refused.err, ErrNotCoordinator) || !stored.done {
			t.Errorf("%+v, %+v", refused, stored)
		}
		if at, err := n.committed("g"); at != -1 || err != nil {
			t.Errorf("committed is %d, %v, want none", at, err)
		}
		if at, err := n.committed("h"); at != 2 || err != nil {
			t.Errorf("committed is %d, %v, want 2", at, err)
		}
	})
}

// A record that cannot be understood is skipped, told once and counted.
func TestDamagedRecord(t *testing.T) {
	within(t, 1, Config{}, func(t *testing.T, c *cluster) {
		n := c.nodes[0]
		c.elect(n, 0)
		synctest.Wait()
		if err := n.commitOffset("g", 7); err != nil {
			t.Fatal(err)
		}
		b, h, _ := encode([]classic.Record{{Key: []byte("nonsense")}, {Key: []byte{0, 99}, Value: []byte{1}}}, 1)
		c.append(&partition.Submission{Batch: b, Header: h})
		compressed := append([]byte(nil), b...)
		compressed[22] = 1
		compressed = compressed[:batch.SetMaxTimestamp(compressed, 1).Size]
		c.append(&partition.Submission{Batch: compressed})
		c.elect(n, 0)
		synctest.Wait()
		if at, err := n.committed("g"); at != 7 || err != nil {
			t.Errorf("committed is %d, %v, want 7", at, err)
		}
		if c.lines.with("records=3") != 1 || n.groups.skipped.Load() != 3 {
			t.Errorf("%d are counted, the log has %q", n.groups.skipped.Load(), c.lines.kept)
		}
	})
}

// The log stays short, and a crash before the log start has moved changes nothing.
func TestRewrite(t *testing.T) {
	within(t, 2, Config{RewriteBytesMin: 10_000}, func(t *testing.T, c *cluster) {
		a, b := c.nodes[0], c.nodes[1]
		c.elect(a, 0)
		synctest.Wait()
		idle := []string{"", "a", "z"} // these commit once, and have to be written anew as often as the others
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
					t.Fatalf("committed is %d, %v, want %d", at, err, round)
				}
			}
		}
		for round := range int64(30) {
			commitAll(a, round)
		}
		if c.start != 0 {
			t.Fatalf("the log start has moved to %d", c.start)
		}
		c.elect(b, 0) // both the old records and the new ones are there
		c.set(func() { c.trimming = nil })
		synctest.Wait()
		checkAll(b, 29)
		for round := range int64(100) {
			commitAll(b, 30+round)
		}
		synctest.Wait()
		if bytes := c.size(); bytes > 20_000 {
			t.Errorf("the log begins at %d of %d, with %d bytes", c.start, c.next, bytes)
		}
		c.elect(a, 0)
		synctest.Wait()
		checkAll(a, 129)
		for _, name := range idle {
			if at, err := a.committed(name); at != 7 || err != nil {
				t.Errorf("group %q: committed is %d, %v, want 7", name, at, err)
			}
		}
	})
}

// Offsets of topics that are deleted go; those of a topic that was made anew under the same name stay.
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
			t.Fatalf("committed is %d, %v, want 7", at, err)
		}
		c.mu.Lock()
		c.apply(&metadata.DeleteTopic{Name: "t", ID: metadata.ID{8}})
		c.apply(&metadata.CreateTopic{Name: "t", ID: metadata.ID{7}, Partitions: [][]int32{{1}}})
		c.mu.Unlock()
		pass(2 * time.Minute)
		if at, err := n.committed("g"); at != -1 || err != nil {
			t.Errorf("committed is %d, %v, want none", at, err)
		}
	})
}

// Offsets of a group without members are forgotten after a time, also when another node has been told of it last.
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
			t.Errorf("committed is %d, %v, want 7", at, err)
		}
		pass(11 * time.Minute)
		if at, err := c.nodes[1].committed("g"); at != -1 || err != nil {
			t.Errorf("committed is %d, %v, want none", at, err)
		}
	})
}

// Leaders come and go, know it or not, and lose what they have accepted or hand it on. What a client was told is committed is never
// gone after that, and never goes back, whomever it asks.
func TestCommittedNeverGoesBack(t *testing.T) {
	within(t, 3, Config{RewriteBytesMin: 4_000}, func(t *testing.T, c *cluster) {
		c.set(func() { c.late = 5 * time.Millisecond })
		end := time.Now().Add(time.Minute)
		var clients sync.WaitGroup
		commits, reads := make([]int, 5), make([]int, 5)
		for i := range commits {
			clients.Go(func() {
				id, known, next := fmt.Sprint("g", i), int64(-1), int64(0)
				for turn := 0; time.Now().Before(end); turn++ {
					n := c.nodes[(turn+i)%3]
					if turn%2 == 0 && n.commitOffset(id, next) == nil {
						known = next
						next++
						commits[i]++
					}
					if at, err := n.committed(id); err == nil {
						reads[i]++
						if at < known || at > next {
							t.Errorf("%s: committed is %d, after %d", id, at, known)
						}
						known = at
					}
					pass(time.Millisecond)
				}
			})
		}
		for time.Now().Before(end) {
			c.elect(c.nodes[c.rng.upTo(2)], c.rng.upTo(2))
			pass(time.Duration(c.rng.upTo(50)) * time.Millisecond)
			for _, n := range c.nodes {
				n.learn()
			}
			pass(time.Duration(c.rng.upTo(50)) * time.Millisecond)
		}
		clients.Wait()
		for i := range commits {
			if commits[i] < 100 || reads[i] < 100 {
				t.Errorf("%d commits and %d reads of group %d", commits[i], reads[i], i)
			}
		}
		if c.start == 0 {
			t.Error("the log start has never moved")
		}
	})
}

// Figures of their own have only so many groups and offsets, and none whose name could not be a label.
func TestVitalsAreBounded(t *testing.T) {
	within(t, 1, Config{}, func(t *testing.T, c *cluster) {
		n := c.nodes[0]
		c.elect(n, 0)
		synctest.Wait()
		for _, name := range []string{"a\xff", "b", "c", "d"} {
			if err := n.commitOffset(name, 1); err != nil {
				t.Fatal(err)
			}
		}
		if v := n.groups.Stats(Caller{}, 2); len(v.Listed) != 2 || v.Listed[0].Group != "b" || len(v.Committed) != 2 || v.Unlisted != 2 {
			t.Errorf("%+v", v)
		}
	})
}
