package partition

import (
	"bytes"
	"errors"
	"reflect"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// claimer submits batches with claims, as the server does.
type claimer struct {
	n      *clusterNode
	shares memlimit.Allowances
	late   int // calls of StoredLate
}

func newClaimer(n *clusterNode) *claimer {
	c := &claimer{n: n}
	c.shares.SetLimits(1<<30, 1<<30, 0)
	return c
}

func (c *claimer) submit(b []byte, acks int16) (*Submission, *pending) {
	p := newPending()
	p.batch = bytes.Clone(b)
	s := &Submission{Batch: p.batch, Acks: acks, Done: p, StoredLate: func(batch.Header) { c.late++ }}
	s.Header, _ = batch.CheckProduce(b)
	s.Claim, _ = c.shares.TryClaim(memlimit.Partition{}, new(memlimit.Client), ClaimBytes(len(b)))
	must(c.n.c.T, c.n.p.Submit(s))
	return s, p
}

// timeOut submits a batch that must wait, and cancels it.
func (c *claimer) timeOut(b []byte) {
	t := c.n.c.T
	t.Helper()
	s, p := c.submit(b, -1)
	if c.n.c.Run(); p.ended() {
		t.Fatalf("ack = %+v before Cancel, want none", p.ack)
	}
	c.n.p.Cancel(s)
	c.n.p.Cancel(s)
	if c.n.c.Run(); !p.ended() || !errors.Is(p.ack.Err, ErrCanceled) {
		t.Fatalf("after Cancel: ended = %v, ack = %+v; want ErrCanceled", p.ended(), p.ack)
	}
}

func (c *claimer) want(held int64, late int) {
	c.n.c.T.Helper()
	if got := c.shares.Reserved(); got != held || c.late != late {
		c.n.c.T.Fatalf("%d bytes claimed and %d batches stored late, want %d and %d", got, c.late, held, late)
	}
}

func fullISR(t *testing.T, minInSync int) (*cluster, *clusterNode) {
	c := newCluster(t, 181, func(c *cluster) { c.minInSync = minInSync })
	l := c.leader()
	c.Until("a full ISR", func() bool { return len(l.p.Status().InSync) == 3 })
	l.stored(sequence(0))
	return c, l
}

// A batch that waits for min.insync.replicas and its retries leave nothing behind. A later retry
// still waits for the last replica, and gets the original offset.
func TestCanceledWaitersForMinISRHoldNothing(t *testing.T) {
	c, l := fullISR(t, 3)
	_, slow := c.others(l)
	slow.Frozen = true
	client := newClaimer(l)
	for range 20 {
		client.timeOut(sequence(1))
		client.want(0, 1)
	}
	if sm := l.p.sm; !sm.flight.empty() || len(sm.waitingRetries) > 0 {
		t.Fatalf("%d entries and %d retries still wait", len(sm.flight.queue), len(sm.waitingRetries))
	}
	_, retry := client.submit(sequence(1), -1)
	if c.Advance(time.Second); retry.ended() {
		t.Fatalf("retry got %+v before the last replica had the batch", retry.ack)
	}
	client.want(submissionBytes, 1)
	slow.Frozen = false
	if c.Until("the retry", retry.ended); retry.ack.Err != nil || retry.ack.Base != 1 {
		t.Fatalf("retry: ack = %+v, want offset 1", retry.ack)
	}
	client.want(0, 1)
}

// A submission that the loop has not decided yet gives its buffer back, and is stored from a copy.
func TestCancelBeforeDecisionKeepsBatch(t *testing.T) {
	for _, transfer := range []bool{false, true} {
		c, l := fullISR(t, 2)
		client := newClaimer(l)
		if to, _ := c.others(l); transfer {
			to.Stopped = true
			l.p.TransferLeadership(to.ReplicaID())
			defer func() { to.Stopped = false }()
		}
		s, p := client.submit(sequence(1), -1)
		if transfer {
			if c.Run(); len(l.p.loop.Held()) != 1 {
				t.Fatal("submission is not held for the transfer")
			}
		}
		if l.p.Cancel(s); transfer {
			c.Run()
		}
		if !p.ended() || !errors.Is(p.ack.Err, ErrCanceled) {
			t.Fatalf("transfer %v: ended = %v, ack = %+v; want ErrCanceled", transfer, p.ended(), p.ack)
		}
		client.want(ClaimBytes(len(sequence(1))), 0)
		c.Until("the claim to end", func() bool { return client.shares.Reserved() == 0 })
		if transfer {
			continue // Raft drops the proposal
		}
		client.want(0, 1)
		stored, err := l.p.Read(nil, 1, 1, true)
		if want := sequence(1); err != nil || !bytes.Equal(stored[batch.HeaderSize:], want[batch.HeaderSize:]) {
			t.Fatalf("read %x, %v; want the records of %x", stored, err, want)
		}
	}
}

// The batches behind one that was never submitted get a retriable error, also from a new producer.
func TestExpectRetryKeepsGapRetriable(t *testing.T) {
	c, l := fullISR(t, 2)
	c.Advance(time.Minute)
	for id, first := range []batch.Sequence{7: 1, 8: 0}[7:] {
		of := func(s batch.Sequence) []byte { return batchOf(batch.ProducerID(7+id), 0, s, 1, []byte("x")) }
		h, _ := batch.CheckProduce(of(first))
		l.p.ExpectRetry(h.Identity())
		if a := l.produce(of(first + 1)); !errors.Is(a.Err, raftgroup.ErrNotLeader) {
			t.Fatalf("batch behind the gap: ack = %+v, want a retriable error", a)
		}
		l.stored(of(first))
		l.stored(of(first + 1))
		wantRejected(t, l.produce(of(first+3)), dedupe.SequenceGap)
	}
}

// A canceled batch is still decided, so it must keep all that the decision depends on.
func TestDetachKeepsEveryFieldOfTheSubmission(t *testing.T) {
	var shares memlimit.Allowances
	shares.SetLimits(1<<30, 1<<30, 0)
	claim, _ := shares.TryClaim(memlimit.Partition{}, new(memlimit.Client), 1)
	defer claim.Release()
	s := &Submission{
		Batch: []byte{1}, Header: batch.Header{Size: 1}, MinTimestamp: 1, Acks: -1, Term: 1, Keyless: true, Invalid: true,
		Keys: &keyrules.Keys{}, KeySource: &wire.KeySource{By: "key"}, Claim: claim, StoredLate: func(batch.Header) {},
		AnySize: true, End: 1, Mirror: unsealed, Transaction: &txn.Writer{}, marker: &txn.Marker{}, reused: &dedupe.Decision{},
		KnownConflicts: wire.Outcomes{1}, Probes: struct{ keydedup.ProbeLimit }{},
	}
	detached := reflect.ValueOf(s.Detach()).Elem()
	for i := range detached.NumField() {
		if name := detached.Type().Field(i).Name; detached.Field(i).IsZero() {
			t.Errorf("the detached submission lacks %s", name)
		}
	}
}
