package partition

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/replication/reorder"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// openUnreadable returns a partition that has stored a=1 of producer 7, and whose reads fail until the
// test clears failing.
func openUnreadable(t *testing.T, change func(*Settings)) (s *stack, failing *atomic.Bool) {
	t.Helper()
	failing = new(atomic.Bool)
	s = openWith(t, errfs.Wrap(memfs.New(), failReads{failing}), 1, change)
	t.Cleanup(func() {
		failing.Store(false)
		s.close()
	})

	wantReuse(t, s.produce(recordsOf(7, 0, "a=1")), 0, NotReused)
	failing.Store(true)
	return s, failing
}

func wantRetriable(t *testing.T, a Ack, want error) {
	t.Helper()
	if !errors.Is(a.Err, want) {
		t.Fatalf("ack = %+v, want %v", a, want)
	}
}

func TestBatchIsNotAcknowledgedUntilItsOriginalCanBeRead(t *testing.T) {
	s, failing := openUnreadable(t, rejectReuse)
	retry, other, later := recordsOf(7, 0, "a=1"), recordsOf(7, 0, "b=1"), recordsOf(7, 1, "c=1")
	wantRetriable(t, s.produce(other), ErrOriginalUnreadable)
	wantRetriable(t, s.produce(retry), ErrOriginalUnreadable)

	// Only this producer waits, so that the original stays in its window.
	wantRetriable(t, s.produce(later), errAfterUncomparedRetry)
	wantReuse(t, s.produce(recordsOf(8, 0, "d=1")), 1, NotReused)

	failing.Store(false)
	wantReuseRejected(t, s.produce(other))
	wantReuse(t, s.produce(retry), 0, NotReused)
	wantReuse(t, s.produce(later), 2, NotReused)
}

func TestProducerGoesOnIfItGivesUpAPostponedRetry(t *testing.T) {
	s, _ := openUnreadable(t, rejectReuse)
	wantRetriable(t, s.produce(recordsOf(7, 0, "a=1")), ErrOriginalUnreadable)

	s.clock.Advance(reorder.RetryTimeout)
	wantReuse(t, s.produce(recordsOf(7, 1, "b=1")), 1, NotReused)
}

func TestUnreadableOriginalDoesNotMatterIfReuseIsAcknowledged(t *testing.T) {
	s, _ := openUnreadable(t, func(*Settings) {})
	wantReuse(t, s.produce(recordsOf(7, 0, "a=1")), 0, ReuseUnknown)
}

func TestOfflineLeaderLeavesTheComparisonToItsSuccessor(t *testing.T) {
	c, l := rejectingCluster(t)
	retry, other := recordsOf(7, 0, "a=1"), recordsOf(7, 0, "b=1")
	wantReuse(t, l.produce(retry), 0, NotReused)

	l.keyJobsHeld[keydedup.JobCompare] = true
	waiting := l.submit(other, -1)
	c.Run()
	l.takeOffline()
	c.expect(waiting, -1, raftgroup.ErrStopped)
	wantRetriable(t, l.produce(other), raftgroup.ErrStopped)

	l.keyJobsHeld[keydedup.JobCompare] = false
	l.Kill(true)
	next := c.leader(l.ID)
	wantReuseRejected(t, next.produce(other))
	wantReuse(t, next.produce(retry), 0, NotReused)
}

// No other replica can take over, so the client keeps its connection for its other partitions.
func TestOnlyReplicaPostponesRetriesWhileItIsOffline(t *testing.T) {
	s := openWith(t, memfs.New(), 1, rejectReuse)
	wantReuse(t, s.produce(recordsOf(7, 0, "a=1")), 0, NotReused)

	s.do(func(time.Time) { s.partition.loop.FailCorrupt(errors.New("input/output error")) })
	wantRetriable(t, s.produce(recordsOf(7, 0, "b=1")), ErrOriginalUnreadable)
	_ = s.partition.Close()
	s.flushers.Close()
}
