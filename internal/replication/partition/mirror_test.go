package partition

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// Records are written as words, so "a=1 b=2" has the record keys a and b with the values 1 and 2.
// In what a consumer reads, "3:a=1" is the record at offset 3.

func unsealed() bool { return true }

// mirroredBatch returns the records as a mirror's batch for the offsets from first to last.
func mirroredBatch(first, last batch.Offset, records string) []byte {
	b := recordsOf(-1, 0, records)
	batch.SetOffsetAndTerm(b, first, 0)
	batch.MakeMirrored(b, last)
	return b
}

// submitMirrored submits a mirrored batch without its keys, which a job must then extract.
func (n *clusterNode) submitMirrored(b []byte, fence Fence) *pending {
	n.c.T.Helper()
	h, fault := batch.CheckMirrored(b)
	if fault != batch.FaultNone {
		n.c.T.Fatalf("invalid test batch: %v", fault)
	}

	p := newPending()
	p.batch = b
	must(n.c.T, n.p.Submit(&Submission{Batch: b, Header: h, Acks: -1, Mirror: fence, Done: p}))
	n.c.open = append(n.c.open, p)
	return p
}

func (n *clusterNode) produceMirrored(b []byte) Ack {
	n.c.T.Helper()
	p := n.submitMirrored(b, unsealed)
	n.c.Until("a response", p.ended)
	return p.ack
}

// withAndWithoutKeys runs a test on both paths that a mirrored batch can take.
func withAndWithoutKeys(t *testing.T, test func(*testing.T, *cluster, *clusterNode)) {
	for name, change := range map[string]func(*Settings){"keys": nil, "plain": func(s *Settings) { s.Keys = keyrules.Settings{} }} {
		t.Run(name, func(t *testing.T) {
			c, l := keysCluster(t, change)
			test(t, c, l)
		})
	}
}

// The end of the log includes the proposals, and only as long as they can still be committed.
func TestMirroredBatchIsStoredOnlyAtTheLogEnd(t *testing.T) {
	withAndWithoutKeys(t, func(t *testing.T, c *cluster, l *clusterNode) {
		wantAck(t, l.produceMirrored(mirroredBatch(0, 2, "a=1")), 0, 0)
		wantAck(t, l.produceMirrored(batch.NewFiller(3, 9)), 3, 0)

		l.Isolate(true)
		lost := l.submitMirrored(mirroredBatch(10, 10, "b=1"), unsealed)
		retry := l.submitMirrored(mirroredBatch(10, 10, "b=1"), unsealed)
		c.Until("the response to the retry", retry.ended)
		wantAckError(t, retry, ErrOutOfRange)
		wantWaiting(t, lost)

		next, other := c.others(l)
		c.Until("a new leader", func() bool { return next.p.Status().Ready || other.p.Status().Ready })
		if other.p.Status().Ready {
			next = other
		}
		if a := next.produceMirrored(mirroredBatch(11, 11, "c=1")); !errors.Is(a.Err, ErrOutOfRange) {
			t.Errorf("a batch behind the lost one got %+v", a)
		}
		wantAck(t, next.produceMirrored(mirroredBatch(10, 12, "b=1 a=2")), 10, 0)

		l.Isolate(false)
		c.Until("the old leader's catch-up", func() bool { return l.p.Status().HighWatermark == 13 })
	})
}

// A batch whose request has timed out in a queue is still decided, by a copy of its submission.
func TestCanceledMirroredBatchIsStoredOnlyAtTheLogEnd(t *testing.T) {
	withAndWithoutKeys(t, func(t *testing.T, _ *cluster, l *clusterNode) {
		s := &Submission{Batch: mirroredBatch(5, 5, "late=1"), Acks: -1, Mirror: unsealed}
		s.Header, _ = batch.CheckMirrored(s.Batch)
		must(t, l.p.Submit(s.Detach()))

		wantAck(t, l.produceMirrored(mirroredBatch(0, 0, "a=1")), 0, 0)
		wantRecords(t, l.p, "0:a=1")
	})
}

func TestFenceIsAskedWhenTheLoopDecides(t *testing.T) {
	withAndWithoutKeys(t, func(t *testing.T, c *cluster, l *clusterNode) {
		wantAck(t, l.produceMirrored(mirroredBatch(0, 0, "a=1")), 0, 0)

		sealed := false
		fence := func() bool { return !sealed }
		queued := l.submitMirrored(mirroredBatch(1, 1, "b=1"), fence)
		var deleteErr error
		l.p.loop.Post(func(time.Time) {
			l.p.sm.deleteRecords(deletion{
				before: 1, fence: fence, canceled: func() bool { return false },
				done: func(_ batch.Offset, err error) { deleteErr = err },
			})
		})
		sealed = true

		c.Until("a response", queued.ended)
		wantAckError(t, queued, raftgroup.ErrNotLeader)
		if s := l.p.Status(); !errors.Is(deleteErr, raftgroup.ErrNotLeader) || s.LogStart != 0 || s.NextOffset != 1 {
			t.Errorf("deletion error = %v, offsets %d to %d; want a retriable error, and 0 to 1", deleteErr, s.LogStart, s.NextOffset)
		}
	})
}

// A backlog can have more keys than dedup.keys.max, all younger than dedup.window.min.ms.
func TestMirrorAtItsKeyLimitKeepsTheNewestKeys(t *testing.T) {
	c, l := keysCluster(t, func(s *Settings) { s.Keys.KeysMax = 4 })
	for i := range batch.Offset(40) {
		wantAck(t, l.produceMirrored(mirroredBatch(i, i, fmt.Sprintf("k%d=v", i))), i, 0)
	}
	if held := l.p.Status().KeysHeld; held != 4 {
		t.Errorf("the mirror holds %d keys, want 4", held)
	}
	wantAck(t, l.send(numbered(36, 40)), 36, 4)

	// One batch may exceed the limit, which is the source's business.
	wantAck(t, l.produceMirrored(mirroredBatch(40, 45, numbered(40, 46))), 40, 0)
	wantAck(t, l.send(numbered(40, 46)), 40, 6)
	c.compareKeys(l)

	// Producers' new keys must wait until the copied ones are old enough.
	if a := l.send("new=v"); !errors.Is(a.Err, keyrules.ErrFull) {
		t.Errorf("a producer got %+v, want %v", a, keyrules.ErrFull)
	}
	c.changeKeys(func(s *keyrules.Settings) { s.KeysMax = 100 }, c.nodes...)
}
