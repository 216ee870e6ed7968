package partition

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/replication/reorder"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// openMarked opens a partition that may have forgotten every producer below start number 100.
func openMarked(t *testing.T, change func(*Settings)) *stack {
	t.Helper()
	s := openFilesWith(t, memfs.New(), 1, raftlog.Snapshot{Body: dedupe.New(dedupe.RulesVersion, 100).AppendTo(nil)})
	change(s.settings)
	return s.opened()
}

// awaitsBeginning reports whether what comes behind a batch would not be taken as its producer's beginning.
func awaitsBeginning(c *stateMachine, s batch.Identity) bool {
	d := dedupe.Decision{Outcome: dedupe.Append}
	s.First = batch.AddSequence(s.Last, 1)
	c.firstBatches.Check(&d, s, time.Time{})
	return d.Outcome != dedupe.Append
}

// refusedBeginning has the first batch of a producer refused for a reason that has passed when the second one comes. The
// second must wait for the first: else the first could never be stored.
func refusedBeginning(t *testing.T, s *stack, first, again, second []byte, reason error, pass func()) {
	t.Helper()
	defer s.close()
	if a := s.produce(first); !errors.Is(a.Err, reason) {
		t.Fatalf("the first batch: %+v", a)
	}
	pass()
	if reason == ErrDiskFull { // of late
		if a := s.produce(second); a.Err != errGapAfterRejection {
			t.Fatalf("the second batch a moment later: %+v", a)
		}
		s.clock.Advance(2 * reorder.RejectionTTL)
	}
	h, _ := batch.ParseHeader(first)
	if a := s.produce(second); !errors.Is(a.Err, ErrRejected) || a.Decision.Outcome != dedupe.OutOfOrder ||
		a.Decision.Reason != dedupe.Gap || a.Decision.Expected != h.BaseSequence {
		t.Fatalf("the second batch: %+v", a)
	}
	s.accepted(again)
	if awaitsBeginning(s.partition.sm, h.Identity()) {
		t.Error("the note stands")
	}
	s.accepted(second)
}

func TestBeginningRefusedOnAFullDisk(t *testing.T) {
	for _, first := range []batch.Sequence{0, 5, math.MaxInt32} {
		s := openMarked(t, func(*Settings) {})
		s.host.full.Store(true)
		b := next(7, first)
		refusedBeginning(t, s, b, b, next(7, batch.AddSequence(first, 1)), ErrDiskFull, func() { s.host.full.Store(false) })
	}
}

func TestBeginningRefusedAtTheCap(t *testing.T) {
	s := openMarked(t, func(c *Settings) { c.ProducersMax, c.ProducerEvictionMinAge = 1, time.Minute })
	s.accepted(next(8, 0))
	refusedBeginning(t, s, next(7, 5), next(7, 5), next(7, 6), ErrTooManyProducers, func() { s.clock.Advance(2 * time.Minute) })
}

func TestBeginningRefusedForItsSize(t *testing.T) {
	s := openMarked(t, func(c *Settings) { c.MaxMessageBytes = 200 })
	large, half := batchOf(7, 0, 5, 2, make([]byte, 300)), batchOf(7, 0, 5, 2, make([]byte, 50))
	refusedBeginning(t, s, large, half, next(7, 7), ErrTooLarge, func() {})
}

// Before the partition is ready nobody knows which batches are beginnings.
func TestBeginningRefusedBeforeReady(t *testing.T) {
	s := openMarked(t, func(*Settings) {})
	b := next(7, 5)
	s.do(func(now time.Time) { // as it is until the first entry of the term is applied
		c := s.partition.sm
		own := c.TermStart()
		c.TestHooks().SetTermStart(c.Applied() + 1)
		h, _ := batch.ParseHeader(b)
		c.produce(now, []*Submission{{Batch: b, Header: h, Done: ignored{}}})
		c.responses = c.responses[:0] // its bytes are not of the mailbox
		c.TestHooks().SetTermStart(own)
	})
	if a := s.produce(next(7, 6)); a.Err != errGapAfterRejection {
		t.Fatalf("the second batch a moment later: %+v", a)
	}
	s.clock.Advance(2 * reorder.RejectionTTL)
	if a := s.produce(next(7, 6)); a.Decision.Reason != dedupe.Gap || a.Decision.Expected != 5 {
		t.Fatalf("the second batch: %+v", a)
	}
	s.accepted(b)
	s.close()
}

// What is refused here, since another replica leads, and is applied here all the same, is no beginning that is still to come:
// were the producer forgotten, its next batch would be taken for one that has left a gap.
func TestNoBeginningOfWhatIsStored(t *testing.T) {
	s := openMarked(t, func(*Settings) {})
	defer s.close()
	b := next(7, 5)
	h, _ := batch.ParseHeader(b)
	s.accepted(bytes.Clone(b))
	s.do(func(now time.Time) {
		c := s.partition.sm
		own := c.TermStart()
		c.TestHooks().SetTermStart(c.Applied() + 1)
		c.produce(now, []*Submission{{Batch: b, Header: h, Done: ignored{}}})
		c.responses = c.responses[:0]
		c.TestHooks().SetTermStart(own)
		if awaitsBeginning(c, h.Identity()) {
			t.Error("it is noted")
		}
		c.firstBatches.Add(h.Identity(), now)
	})
	s.accepted(next(7, 6)) // applied
	if awaitsBeginning(s.partition.sm, h.Identity()) {
		t.Error("the note stands after a batch behind it is applied")
	}
}

// ignored is a Done that nobody waits for.
type ignored struct{}

func (ignored) ReleaseBuffer() {}
func (ignored) Done(Ack)       {}

// The log tells of producers that begin in the middle, once a minute at most, and of each of them once.
func TestBeginningsInTheMiddleAreLogged(t *testing.T) {
	var log bytes.Buffer
	s := openMarked(t, func(*Settings) {})
	defer s.close()
	s.do(func(time.Time) { s.partition.logger = slog.New(slog.NewTextHandler(&log, nil)) })
	wrote := func(want ...int) {
		t.Helper()
		s.do(func(time.Time) {
			if got := strings.Count(log.String(), "\n"); got != len(want) {
				t.Errorf("%d lines: %s", got, log.String())
			}
			for _, n := range want {
				if !strings.Contains(log.String(), fmt.Sprintf("producers=%d\n", n)) {
					t.Errorf("no line of %d: %s", n, log.String())
				}
			}
		})
	}
	s.accepted(next(1, 0))
	wrote()
	s.accepted(next(2, 5))
	wrote(1)
	s.accepted(next(3, 5))
	s.accepted(next(4, 5))
	s.clock.Advance(reportInterval - 1)
	s.accepted(next(5, 5))
	wrote(1)
	s.clock.Advance(1)
	s.accepted(next(2, 6))
	wrote(1, 3)
}

// Offline, a retry is not told that its batch is not stored: what is applied is stored, and what was on its way may be.
func TestRetryWhileOffline(t *testing.T) {
	s := openStack(t, memfs.New(), 1)
	applied, under, never := next(7, 0), next(7, 1), next(7, 2)
	base := s.accepted(applied)
	broken := errors.New("input/output error")
	s.do(func(now time.Time) {
		c := s.partition.sm
		b := append([]byte(nil), under...)
		h, _ := batch.ParseHeader(b)
		c.produce(now, []*Submission{{Batch: b, Header: h, Done: ignored{}}})
		s.partition.loop.TestHooks().Fail(broken)
		c.responses = c.responses[:0] // its bytes are not of the mailbox
	})
	if a := s.produce(applied); a.Err != nil || a.Base != base || a.Decision.Outcome != dedupe.Duplicate {
		t.Errorf("a batch that is applied: %+v", a)
	}
	if a := s.produce(under); !errors.Is(a.Err, raftgroup.ErrStopped) || !errors.Is(a.Err, broken) || a.Base != -1 {
		t.Errorf("a batch that was on its way: %+v", a)
	}
	if a := s.produce(never); !errors.Is(a.Err, raftgroup.ErrOffline) || !errors.Is(a.Err, broken) {
		t.Errorf("a batch that never came: %+v", a)
	}
	_ = s.partition.Close()
	s.flushers.Close()
}

// The least recently used producer of a partition that is offline cannot be forgotten, so nothing is told of it.
func TestOfflineHasNobodyIdle(t *testing.T) {
	s := openStack(t, memfs.New(), 1)
	s.accepted(next(7, 0))
	s.clock.Advance(time.Hour)
	s.housekeep(raftgroup.TaskExpireProducers)
	if idle := s.partition.Status().OldestIdle; idle < 30*time.Minute {
		t.Fatalf("idle for %v", idle)
	}
	s.do(func(time.Time) { s.partition.loop.TestHooks().Fail(errors.New("input/output error")) })
	if st := s.partition.Status(); st.Offline == nil || st.OldestIdle != 0 || st.Producers != 1 {
		t.Errorf("status %+v", st)
	}
	_ = s.partition.Close()
	s.flushers.Close()
}

// A follower refuses a late copy of a batch that was stored long ago, from within the window or from before it. When it leads, and the
// producer is forgotten, that copy is no beginning that the next batch has to wait for.
func TestStoredBatchIsNoBeginning(t *testing.T) {
	const batches = 7
	for i := range 2 * batches {
		late, applied := batch.Sequence(i/2), i%2 == 0 // the entry that forgets it is applied, or on its way
		c := newCluster(t, 1, nil)
		first := c.leader()
		for i := range batch.Sequence(batches) {
			first.stored(batchOf(7, 0, i, 1, []byte("x")))
		}
		a, b := c.others(first)
		for _, n := range []*clusterNode{a, b} {
			n.p.sm.settings.ProducerExpiration = time.Second
			n.produce(batchOf(7, 0, late, 1, []byte("x")))
		}
		first.kill(true)
		next := c.leader(first.n)
		c.pass(2 * maxClockInterval)
		next.p.ScheduleMaintenance(raftgroup.TaskExpireProducers)
		if applied {
			c.run()
		}
		put := next.submit(batchOf(7, 0, batches, 1, []byte("x")), -1)
		if ack := next.produce(batchOf(7, 0, batches, 1, []byte("x"))); ack.Decision.Reason != dedupe.UnknownProducerMaybeExpired || ack.Err != nil {
			t.Errorf("after a late copy of batch %d: %+v", late, ack)
		}
		doubted(t, put.ack)
	}
}
