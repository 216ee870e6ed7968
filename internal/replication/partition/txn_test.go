package partition

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/replication/txnstate"
)

// submitTransactional submits a transactional batch with one record, and acks=1.
func (n *clusterNode) submitTransactional(id batch.ProducerID, epoch batch.Epoch, sequence batch.Sequence) *pending {
	n.c.T.Helper()
	b := batchOf(id, epoch, sequence, 1, []byte("record"))
	b[22] |= 1 << 4
	p := newPending()
	p.batch, p.size = b, len(b)
	s := &Submission{Batch: b, Header: batch.SetMaxTimestamp(b, 0), Acks: 1, Transaction: &txn.Writer{TransactionalID: "app"}, Done: p}
	must(n.c.T, n.p.Submit(s))
	n.c.open = append(n.c.open, p)
	n.c.Run()
	return p
}

// onlyJoin returns the one join that the replica has started since the last call.
func (n *clusterNode) onlyJoin() testJoin {
	n.c.T.Helper()
	joins := n.takeJoins()
	if len(joins) != 1 {
		n.c.T.Fatalf("node %d started %d joins, want 1", n.ID, len(joins))
	}
	return joins[0]
}

func (n *clusterNode) submitMarker(id batch.ProducerID, number txn.Number, commit bool) *pending {
	p := newPending()
	must(n.c.T, n.p.Submit(NewMarkerSubmission(txn.Marker{ProducerID: id, Number: number, Commit: commit}, p)))
	n.c.open = append(n.c.open, p)
	return p
}

// expect waits for a response, which must have the error want, or else the base offset.
func (c *cluster) expect(p *pending, base batch.Offset, want error) {
	c.T.Helper()
	c.Until("a response", p.ended)
	if !errors.Is(p.ack.Err, want) || p.ack.Base != base {
		c.T.Fatalf("response = offset %d, error %v; want offset %d, error %v", p.ack.Base, p.ack.Err, base, want)
	}
}

// beginTransaction stores the first batch of a transaction, and returns its offset.
func (n *clusterNode) beginTransaction(id batch.ProducerID, epoch batch.Epoch, sequence batch.Sequence, number txn.Number) batch.Offset {
	n.c.T.Helper()
	next := n.p.Status().NextOffset
	p := n.submitTransactional(id, epoch, sequence)
	n.onlyJoin().done(txn.Ref{Number: number}, nil)
	n.c.expect(p, next, nil)
	return next
}

func (n *clusterNode) expectOffsets(lastStable, highWatermark batch.Offset) {
	n.c.T.Helper()
	if s := n.p.Status(); s.LastStable != lastStable || s.HighWatermark != highWatermark {
		n.c.T.Fatalf("node %d: last stable offset %d, high watermark %d; want %d and %d", n.ID, s.LastStable, s.HighWatermark, lastStable, highWatermark)
	}
}

func TestOpenTransactionHoldsBackCommittedReads(t *testing.T) {
	c := newCluster(t, 1, nil)
	l := c.leader()
	l.stored(batchOf(9, 0, 0, 1, nil))
	first, second := l.submitTransactional(1, 0, 0), l.submitTransactional(1, 0, 1)
	l.stored(batchOf(9, 0, 1, 1, nil)) // another producer does not wait for the join
	l.onlyJoin().done(txn.Ref{Number: 7}, nil)
	c.expect(first, 2, nil)
	c.expect(second, 3, nil)
	c.expect(l.submitTransactional(1, 0, 1), 3, nil) // a retry, which needs no join
	l.stored(batchOf(9, 0, 2, 1, nil))
	l.expectOffsets(2, 5)
	if data, _, err := l.p.Stable().Read(nil, 0, 1<<20, true); err != nil || nextOffset(data) != 2 {
		t.Fatalf("read up to offset %d, %v; want 2", nextOffset(data), err)
	}
	c.expect(l.submit(batchOf(1, 0, 2, 1, nil), -1), -1, txn.ErrInvalidState)

	c.expect(l.submitMarker(1, 8, true), -1, nil) // of another transaction
	c.expect(l.submitMarker(1, 7, false), 5, nil)
	c.expect(l.submitMarker(1, 7, true), -1, nil) // repeated
	l.expectOffsets(6, 6)
	c.settle() // stores one more batch
	for _, n := range c.nodes {
		data, aborted, err := n.p.Stable().Read(nil, 3, 1<<20, true)
		if want := []txnstate.Listed{{ProducerID: 1, FirstOffset: 3}}; err != nil || nextOffset(data) != 7 || !slices.Equal(aborted, want) {
			t.Errorf("node %d: read up to offset %d with %v, %v; want 7 with %v", n.ID, nextOffset(data), aborted, err, want)
		}
	}
}

// A replica applies only the header of other batches, but a marker's outcome is in its record.
func TestCommitMarkerIsNotAppliedAsAnAbort(t *testing.T) {
	c := newCluster(t, 1, nil)
	l := c.leader()
	first := l.beginTransaction(1, 0, 0, 7)
	c.expect(l.submitMarker(1, 7, true), first+1, nil)
	check := func(when string) {
		c.settle()
		for _, n := range c.nodes {
			if data, aborted, err := n.p.Stable().Read(nil, first, 1<<20, true); err != nil || len(data) == 0 || len(aborted) > 0 {
				t.Errorf("%s: node %d read %d bytes with the aborted transactions %v, %v; want none", when, n.ID, len(data), aborted, err)
			}
		}
	}
	check("after the commit")
	for _, n := range c.nodes {
		n.Kill(false)
		n.Start()
	}
	check("after a restart")
}

// No response to a join may open a transaction that will get no marker.
func TestOutdatedJoinOpensNothing(t *testing.T) {
	for name, meanwhile := range map[string]func(*clusterNode){
		"marker": func(l *clusterNode) { l.c.expect(l.submitMarker(1, 7, false), -1, nil) },
		"new term": func(l *clusterNode) {
			other, _ := l.c.others(l)
			for _, step := range [][2]*clusterNode{{l, other}, {other, l}} {
				step[0].p.TransferLeadership(step[1].ReplicaID())
				l.c.Until("the transfer", func() bool { return step[1].p.Status().Ready })
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, 1, nil)
			l := c.leader()
			p := l.submitTransactional(1, 0, 0)
			j := l.onlyJoin()
			meanwhile(l)
			j.done(txn.Ref{Number: 7}, nil)
			c.Until("a response", p.ended)
			c.settle()
			if err := p.ack.Err; !errors.Is(err, ErrNotJoined) && !errors.Is(err, raftgroup.ErrNotLeader) || l.p.Status().OpenTransactions != 0 {
				t.Errorf("error %v with %d open transactions, want a retriable error and none", err, l.p.Status().OpenTransactions)
			}
		})
	}
}

func TestNextTransactionJoinsWhileTheLastOneIsOpen(t *testing.T) {
	c := newCluster(t, 1, nil)
	l := c.leader()
	l.beginTransaction(1, 0, 0, 7)
	p := l.submitTransactional(1, 1, 0)
	c.expect(l.submitMarker(1, 7, true), 1, nil)
	l.onlyJoin().done(txn.Ref{Number: 8}, nil)
	c.expect(p, 2, nil)

	// A coordinator that has lost transaction 8 does not wait for its marker.
	p = l.submitTransactional(1, 2, 0)
	l.onlyJoin().done(txn.Ref{Number: 9}, nil)
	c.expect(p, -1, ErrNotJoined)
	if n := l.checks.Load(); n != 1 {
		t.Errorf("%d checks of the open transactions, want 1", n)
	}
}

func TestFailedJoin(t *testing.T) {
	c := newCluster(t, 1, nil)
	l := c.leader()
	first, second := l.submitTransactional(1, 0, 0), l.submitTransactional(1, 0, 1)
	l.onlyJoin().done(txn.Ref{}, raftgroup.ErrOffline)
	c.expect(first, -1, ErrNotJoined)
	c.expect(second, -1, ErrNotJoined)
	if errors.Is(first.ack.Err, raftgroup.ErrOffline) {
		t.Error("the coordinator's error decides the partition's error code")
	}
	gap := l.submitTransactional(1, 0, 2)
	l.onlyJoin().done(txn.Ref{Number: 7}, nil)
	c.expect(gap, -1, errGapAfterRejection)
	if n := l.p.Status().OpenTransactions; n != 0 {
		t.Fatalf("%d open transactions without a stored batch", n)
	}

	// The client may have added the partition between the call and its second batch.
	first, second = l.submitTransactional(2, 0, 0), l.submitTransactional(2, 0, 0)
	l.onlyJoin().done(txn.Ref{}, txn.ErrInvalidState)
	c.expect(first, -1, txn.ErrInvalidState)
	l.onlyJoin().done(txn.Ref{Number: 8}, nil)
	c.expect(second, 0, nil)
}

// The first batch of the new epoch may have gone to the previous leader.
func TestGapAtTheStartOfATransactionIsRetriableAfterAFailover(t *testing.T) {
	c := newCluster(t, 1, nil)
	old := c.leader()
	old.beginTransaction(1, 0, 0, 7)
	c.expect(old.submitMarker(1, 7, true), 1, nil)
	old.Kill(true)
	l := c.leader(old.ID)
	p := l.submitTransactional(1, 1, 1)
	l.onlyJoin().done(txn.Ref{Number: 8}, nil)
	c.expect(p, -1, errGapAfterFailover)
	l.beginTransaction(1, 1, 0, 8)
	old.Start()
}

func TestSequencesOfAnEndedTransactionAreNotAcknowledged(t *testing.T) {
	c := newCluster(t, 1, nil)
	l := c.leader()
	l.beginTransaction(1, 0, 0, 7)
	c.expect(l.submitMarker(1, 7, false), 1, nil)
	p := l.submitTransactional(1, 0, 0)
	l.onlyJoin().done(txn.Ref{Number: 8}, nil)
	c.expect(p, -1, ErrEndedTransaction)
	l.beginTransaction(1, 0, 1, 8)
	c.expect(l.submitTransactional(1, 0, 0), -1, ErrEndedTransaction)
}

// A deposed leader has missed the marker, and takes the next transaction's batch for a retry.
func TestDeposedLeaderAcknowledgesNoReusedSequences(t *testing.T) {
	c := newCluster(t, 1, nil)
	old := c.leader()
	first := old.beginTransaction(1, 0, 0, 7)
	old.Isolate(true)
	reused := old.submitTransactional(1, 0, 0)
	c.expect(c.leader(old.ID).submitMarker(1, 7, false), first+1, nil)
	old.Isolate(false)
	c.expect(reused, -1, raftgroup.ErrLeadershipLost)
}

// A deposed leader knows nothing of a transaction that its successor has opened.
func TestDeposedLeaderConfirmsNoMarker(t *testing.T) {
	c := newCluster(t, 1, nil)
	old := c.leader()
	old.Isolate(true)
	marker, data := old.submitMarker(1, 7, true), old.submitTransactional(2, 0, 0)
	old.onlyJoin().done(txn.Ref{Number: 8}, nil)
	c.leader(old.ID).beginTransaction(1, 0, 0, 7)
	old.Isolate(false)
	c.expect(marker, -1, raftgroup.ErrNotLeader)
	c.expect(data, -1, raftgroup.ErrLeadershipLost)
}

func TestTransactionsSurviveFailoverAndRestart(t *testing.T) {
	setSegmentBytes(t, 1<<10) // so that the restart needs a snapshot
	c := newCluster(t, 1, func(c *cluster) { c.configure = func(s *Settings) { s.RangesPerFrame = 4 } })
	l := c.leader()
	var want []txnstate.Listed
	for i := range 30 {
		first := l.beginTransaction(1, batch.Epoch(i), 0, txn.Number(i+1))
		if c.expect(l.submitMarker(1, txn.Number(i+1), i%3 == 0), first+1, nil); i%3 != 0 {
			want = append(want, txnstate.Listed{ProducerID: 1, FirstOffset: first})
		}
	}
	open := l.beginTransaction(2, 0, 0, 99)
	for i := range batch.Sequence(30) {
		l.stored(batchOf(9, 0, i, 1, nil))
	}
	c.settle()
	for _, n := range c.nodes {
		n.Kill(false)
		n.Start()
	}
	c.settle()
	l = c.leader()
	end := l.p.Status().HighWatermark
	for _, n := range c.nodes {
		n.expectOffsets(open, end)
		if _, aborted, err := n.p.Stable().Read(nil, 0, 1<<20, true); err != nil || !slices.Equal(aborted, want) {
			t.Errorf("node %d lists %v, %v; want %v", n.ID, aborted, err, want)
		}
	}
	if l.checks.Load() == 0 {
		t.Error("the new leader did not check its open transaction")
	}
	c.expect(l.submitTransactional(2, 0, 1), end, nil)
}

func TestProducerWithAnOpenTransactionDoesNotExpire(t *testing.T) {
	c := newCluster(t, 1, func(c *cluster) { c.configure = func(s *Settings) { s.ProducerExpiration = time.Second } })
	l := c.leader()
	l.beginTransaction(1, 0, 0, 7)
	l.stored(batchOf(2, 0, 0, 1, nil))
	expireTo := func(producers int) {
		c.Until("the expiry", func() bool {
			l.p.ScheduleMaintenance(raftgroup.TaskExpireProducers)
			return l.p.Status().Producers <= producers
		})
	}
	expireTo(1)
	c.expect(l.submitTransactional(1, 0, 0), 0, nil)
	c.expect(l.submitMarker(1, 7, true), 2, nil)
	expireTo(0)
}

func TestIdempotencyKeysAndAFullDiskRejectBatchesButNotMarkers(t *testing.T) {
	for want, change := range map[error]func(*clusterNode){
		ErrDiskFull: func(l *clusterNode) { l.full.Store(true) },
		ErrKeyedTopic: func(l *clusterNode) {
			s := *l.p.latestSettings()
			s.Keys = keyrules.Settings{By: keyrules.ByContent, Window: time.Hour, WindowMin: time.Minute, KeysMax: 1000}
			l.p.ApplyConfig(func() *Settings { return &s })
		},
	} {
		c := newCluster(t, 1, nil)
		l := c.leader()
		l.beginTransaction(1, 0, 0, 7)
		change(l)
		c.expect(l.submitTransactional(1, 0, 0), 0, nil)
		c.expect(l.submitTransactional(1, 0, 1), -1, want)
		c.expect(l.submitMarker(1, 7, true), 1, nil)
		l.full.Store(false)
	}
}
