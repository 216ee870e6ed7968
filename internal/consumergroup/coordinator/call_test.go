package coordinator

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// manyOffsets returns commits for n partitions of "t".
func manyOffsets(n int) []store.Commit {
	offsets := make([]store.Commit, n)
	for i := range offsets {
		offsets[i] = store.Commit{Partition: store.Partition{Topic: "t", Index: int32(i)}, Offset: store.Offset{TopicID: [16]byte{8}}}
	}
	return offsets
}

// A commit that arrives during a large one waits for one step of it, not for all.
func TestLargeCommitLetsOtherGroupsThrough(t *testing.T) {
	within(t, 1, Config{}, func(t *testing.T, c *cluster) {
		n := c.nodes[0]
		n.restart()
		c.set(func() { c.held = true })
		large := new(call).run(func() error {
			rows, err := n.groups.Commit(Caller{}, store.Membership{Group: "large", Generation: -1}, manyOffsets(3*stepItems))
			return errors.Join(append(rows, err)...)
		})
		small := new(call).run(func() error { return n.commitOffset("small", 1) })
		commitUntil := func(done *bool) {
			for !*done {
				c.commit()
				synctest.Wait()
			}
		}
		commitUntil(&small.done)
		if got := n.Status().HighWatermark; got > stepItems+1 || small.err != nil {
			t.Errorf("the small commit ended at offset %d with %v, want at most %d", got, small.err, stepItems+1)
		}
		if commitUntil(&large.done); large.err != nil {
			t.Error(large.err)
		}
	})
}

// The results of earlier steps are void unless a ReadIndex round follows the last.
func TestDeposedCoordinatorFailsAllSteps(t *testing.T) {
	within(t, 2, Config{}, func(t *testing.T, c *cluster) {
		n := c.nodes[0]
		n.restart()
		c.elect(c.nodes[1], 0)
		var described []Result[*classic.Description]
		describe := new(call).run(func() error {
			described = n.groups.Describe(Caller{}, slices.Repeat([]string{"g"}, 2*stepItems))
			return nil
		})
		commit := new(call).run(func() error {
			_, err := n.groups.Commit(Caller{}, store.Membership{Group: "g", Generation: 1}, manyOffsets(2*stepItems))
			return err
		})
		if describe.done || commit.done {
			t.Fatal("a deposed coordinator responded")
		}
		n.learn()
		synctest.Wait()
		if !errors.Is(described[0].Err, ErrNotCoordinator) || !errors.Is(commit.err, ErrNotCoordinator) {
			t.Errorf("errors = %v and %v, want ErrNotCoordinator", described[0].Err, commit.err)
		}
	})
}

// A read is split into steps, is admitted before it gathers much, and stops at gatheredMax.
func TestBulkReadLimits(t *testing.T) {
	within(t, 1, Config{}, func(t *testing.T, c *cluster) {
		n := c.nodes[0]
		n.restart()
		const perGroup = stepItems / 4
		var admittedAt []int
		ran := 0
		b := bulk[string, bool]{
			items: make([]string, gatheredMax/perGroup+2), group: itself,
			cost: func(*shard, string) (int, int) { return perGroup, perGroup },
			run:  func(*shard, string) (bool, error) { ran++; return true, nil },
		}
		if got := len(b.step(nil, []int{0, 1, 2, 3, 4, 5}, &gathering{large: true})); got != 3 {
			t.Errorf("a step ran %d items, want 3", got)
		}
		ran = 0
		results := b.execute(n.groups, Caller{Large: func() bool { admittedAt = append(admittedAt, ran); return true }})
		if !slices.Equal(admittedAt, []int{4}) || c.readRounds != 1 {
			t.Errorf("admitted after %v items with %d ReadIndex rounds, want [4] and 1", admittedAt, c.readRounds)
		}
		last := len(results) - 1
		if !results[last-2].Value || !errors.Is(results[last-1].Err, ErrResponseFull) || !errors.Is(results[last].Err, ErrLoading) {
			t.Errorf("last results = %v, want a value and twice the retriable ErrResponseFull", results[last-2:])
		}
		if r := b.execute(n.groups, Caller{Large: func() bool { return false }})[0]; !errors.Is(r.Err, ErrNotCoordinator) {
			t.Errorf("without admission: %+v", r)
		}
	})
}

func TestLargestGroupFitsOneBatch(t *testing.T) {
	within(t, 1, Config{}, func(t *testing.T, c *cluster) {
		n := c.nodes[0]
		n.restart()
		j := &classic.Join{Group: "g", SessionTimeout: 10_000, ProtocolType: "x", Protocols: []classic.Protocol{{Name: "p", Metadata: make([]byte, batchLimit)}}}
		if err := n.groups.Join(Caller{}, j).Err; !errors.Is(err, store.ErrGroupFull) {
			t.Fatalf("join above max.message.bytes = %v, want ErrGroupFull", err)
		}
	})
}
