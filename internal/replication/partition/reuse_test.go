package partition

import (
	"bytes"
	"compress/gzip"
	"errors"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// Records are written as words, so "a=1 b=2" has the record keys a and b with the values 1 and 2.
// "x/a=1" also has the header id=x, and "x,y/a=1" has that header twice. In what a consumer reads,
// "3:a=1" is the record at offset 3.

func rejectReuse(s *Settings) { s.RejectReuse, s.Keys.Header = true, "id" }

// rejectingCluster returns a cluster without idempotency keys that has RejectReuse, and its leader.
func rejectingCluster(t *testing.T) (*cluster, *clusterNode) {
	t.Helper()
	c := newCluster(t, 1, func(c *cluster) { c.configure = rejectReuse })
	return c, c.leader()
}

// restamped returns a batch of recordsOf as kafkajs retries it: with other timestamps.
func restamped(b []byte) []byte {
	b = bytes.Clone(b)
	h, _ := batch.ParseHeader(b)
	for r := range record.All(b[batch.HeaderSize:], h) {
		r.Encoded[2] = 2 // after the length and the attributes, the timestamp delta 1
	}
	batch.SetMaxTimestamp(b, h.BaseTimestamp+1)
	return b
}

func gzipped(t *testing.T, b []byte) []byte {
	out := bytes.NewBuffer(bytes.Clone(b[:batch.HeaderSize]))
	w := gzip.NewWriter(out)
	_, err := w.Write(b[batch.HeaderSize:])
	must(t, errors.Join(err, w.Close()))
	batch.SetCodec(out.Bytes(), 1)
	return out.Bytes()
}

func wantReuse(t testing.TB, a Ack, base batch.Offset, reuse Reuse) {
	t.Helper()
	if a.Err != nil || a.Base != base || a.Reuse != reuse {
		t.Fatalf("ack = %+v, want base %d and Reuse %d", a, base, reuse)
	}
}

func wantReuseRejected(t testing.TB, a Ack) {
	t.Helper()
	if !errors.Is(a.Err, ErrSequenceReused) {
		t.Fatalf("ack = %+v, want ErrSequenceReused", a)
	}
}

// leaderChanges returns the events after which a leader must still tell a retry from another batch.
// Each returns the leader.
func leaderChanges() map[string]func(*cluster, *clusterNode) *clusterNode {
	return map[string]func(*cluster, *clusterNode) *clusterNode{
		"same leader": func(_ *cluster, l *clusterNode) *clusterNode { return l },
		"failover": func(c *cluster, l *clusterNode) *clusterNode {
			l.Kill(true)
			next := c.leader(l.ID)
			l.Start()
			return next
		},
		"power loss": func(c *cluster, _ *clusterNode) *clusterNode {
			for _, n := range c.nodes {
				n.CutPower()
			}
			for _, n := range c.nodes {
				if n.Stopped {
					n.Start()
				}
			}
			return c.leader()
		},
	}
}

func TestRetriesAreToldFromOtherBatches(t *testing.T) {
	const records = "x/a=1 b=2"
	others := []string{"x/a=1 b=3", "x/a=1 c=2", "y/a=1 b=2", "a=1 b=2", "b=2 x/a=1", "a=1 x/b=2", "x/a=1 b2="}

	for name, change := range leaderChanges() {
		t.Run(name, func(t *testing.T) {
			c, l := rejectingCluster(t)
			wantReuse(t, l.produce(recordsOf(7, 0, records)), 0, NotReused)
			wantReuse(t, l.produce(gzipped(t, recordsOf(8, 0, records))), 2, NotReused)
			l = change(c, l)

			for i, base := range []batch.Offset{0, 2} {
				id := batch.ProducerID(7 + i)
				for _, other := range others {
					wantReuseRejected(t, l.produce(recordsOf(id, 0, other)))
					wantReuseRejected(t, l.produce(gzipped(t, recordsOf(id, 0, other))))
				}

				b := recordsOf(id, 0, records)
				for _, retry := range [][]byte{b, restamped(b), gzipped(t, b), gzipped(t, restamped(b))} {
					wantReuse(t, l.produce(retry), base, NotReused)
				}
			}
			wantReuse(t, l.produce(recordsOf(7, 2, "next=1")), 4, NotReused)
		})
	}
}

// Old versions of sarama run their interceptors and encoders again for a retry. Whatever the keys
// have left of the original, the retry gets its response, and is neither stored nor a conflict.
func TestChangedRetryGetsTheOriginalsResponse(t *testing.T) {
	for _, k := range []struct {
		name, original, retry string
		by                    keyrules.By
		base                  batch.Offset
		reuse                 Reuse
		stored                string
	}{
		{"no keys, second key", "a/k=1", "a,b/k=1", keyrules.ByNone, 1, RetryChanged, " 1:k=1"},
		{"no keys, other value", "a/k=1", "a/k=2", keyrules.ByNone, 1, RetryChanged, " 1:k=1"},
		{"second key", "a/k=1", "a,b/k=1", keyrules.ByHeader, 1, RetryChanged, " 1:k=1"},
		{"delayed first attempt", "a,b/k=1", "a/k=1", keyrules.ByHeader, 1, RetryChanged, " 1:k=1"},
		{"other value", "a/k=1", "a/k=2", keyrules.ByHeader, 1, RetryChanged, " 1:k=1"},
		{"record key, other value", "k=1", "k=2", keyrules.ByKey, 1, RetryChanged, " 1:k=1"},
		{"content, other value", "a/k=1", "a/k=2", keyrules.ByContent, 1, RetryChanged, " 1:k=1"},
		{"rewritten, other values", "x/x=1 a/k=1", "x/x=2 a/k=2", keyrules.ByHeader, 1, RetryChanged, " 2:k=1"},
		{"rewritten, second keys", "x/x=1 a/k=1", "x,y/x=1 a,b/k=1", keyrules.ByHeader, 1, RetryChanged, " 2:k=1"},
		{"rewritten, delayed first attempt", "x/x=1 a,b/k=1", "x/x=1 a/k=1", keyrules.ByHeader, 1, ReuseUnknown, " 2:k=1"},
		{"rewritten by content, other values", "x/x=1 a/k=1", "x/x=2 a/k=2", keyrules.ByContent, 1, ReuseUnknown, " 2:k=1"},
		{"dropped, other value", "x/x=1", "x/x=2", keyrules.ByHeader, 0, NotReused, ""},
		{"dropped, same key twice", "x/x=1", "x,x/x=1", keyrules.ByHeader, 0, NotReused, ""},
		{"dropped, second key", "x/x=1", "x,y/x=1", keyrules.ByHeader, 0, RetryChanged, ""},
		{"dropped, later attempts", "w,x/x=1", "w,x,y,z/x=2", keyrules.ByHeader, 0, RetryChanged, ""},
	} {
		for name, change := range leaderChanges() {
			t.Run(k.name+"/"+name, func(t *testing.T) {
				c, l := keysCluster(t, func(s *Settings) {
					rejectReuse(s)
					s.Keys.By, s.Keys.Conflict = k.by, keyrules.ConflictReject
				})
				wantAck(t, l.send("x/x=1"), 0, 0)
				wantReuse(t, l.produce(recordsOf(7, 0, k.original)), k.base, NotReused)

				l = change(c, l)
				wantReuse(t, l.produce(recordsOf(7, 0, k.retry)), k.base, k.reuse)
				wantRecords(t, l.p, "0:x=1"+k.stored)
			})
		}
	}
}

// Several occurrences of the header do not make a batch a retry.
func TestNewRecordWithSeveralKeysIsStoredAfterADroppedOriginal(t *testing.T) {
	for _, by := range []keyrules.By{keyrules.ByHeader, keyrules.ByKey, keyrules.ByContent} {
		_, l := keysCluster(t, func(s *Settings) { s.Keys.By = by })
		wantAck(t, l.send("x/x=1"), 0, 0)
		wantAck(t, l.produce(recordsOf(7, 0, "p,x/x=1")), 0, 1)
		wantReuse(t, l.produce(recordsOf(7, 0, "p,q/n=5")), 1, ReuseDecidedByKeys)
	}
}

// The digests of cluster version 4 cover the payloads, and stay valid afterward.
func TestDigestsOfVersion4AreComparedAfterFinalizing(t *testing.T) {
	_, l := keysCluster(t, nil)
	l.version4.Store(true)
	wantAck(t, l.send("x=1"), 0, 0)
	wantAck(t, l.produce(recordsOf(7, 0, "x=1")), 0, 1)
	wantAck(t, l.produce(recordsOf(8, 0, "x=1 a=1")), 1, 1)

	l.version4.Store(false)
	wantReuse(t, l.produce(recordsOf(8, 0, "x=2 a=2")), 1, ReuseUnknown)
	wantReuse(t, l.produce(recordsOf(7, 0, "x=1")), 0, NotReused)
	wantReuse(t, l.produce(recordsOf(7, 0, "x=2")), 0, ReuseDecidedByKeys)
	wantReuse(t, l.produce(recordsOf(7, 0, "y=1")), 3, ReuseDecidedByKeys)
}

func TestReusedSequenceIsAcknowledgedByDefault(t *testing.T) {
	c := newCluster(t, 1, nil)
	l := c.leader()
	wantReuse(t, l.produce(recordsOf(7, 0, "a=1")), 0, NotReused)
	wantReuse(t, l.produce(recordsOf(7, 0, "b=2")), 0, ReuseAcknowledged)
	wantRecords(t, l.p, "0:a=1")
}

// Values that end in their own CRC give batches with the same CRC.
func TestBatchesWithEqualCRCsAreToldApart(t *testing.T) {
	_, l := rejectingCluster(t)
	first, second := selfChecking(7, 0, "a", 1), selfChecking(7, 0, "a", 2)
	a, _ := batch.ParseHeader(first)
	b, _ := batch.ParseHeader(second)
	if a.CRC != b.CRC {
		t.Fatalf("the test's batches have the CRCs %x and %x, want equal ones", a.CRC, b.CRC)
	}

	wantReuse(t, l.produce(first), 0, NotReused)
	wantReuseRejected(t, l.produce(second))
}

// Whatever the keys have left of the original, they decide on another batch and on its resends.
func TestKeysDecideOnReusedSequences(t *testing.T) {
	for _, k := range []struct {
		name, original, other string
		originalBase          batch.Offset
		base, resendBase      batch.Offset
		stored                string
	}{
		{"stored whole", "a=1 b=1", "c=1 d=1", 2, 4, 4, " 2:a=1 3:b=1 4:c=1 5:d=1"},
		{"partly the same", "a=1 b=1", "b=1 c=1", 2, 4, keydedup.NoOffset, " 2:a=1 3:b=1 5:c=1"},
		{"only known keys", "a=1 b=1", "x=1 y=1", 2, 0, 0, " 2:a=1 3:b=1"},
		{"original rewritten", "x=1 a=1", "x=1 b=1", 2, 4, keydedup.NoOffset, " 3:a=1 5:b=1"},
		{"differs only where the original was rewritten", "x=1 a=1", "b=1 a=1", 2, 4, keydedup.NoOffset, " 3:a=1 4:b=1"},
		{"conflicts with what was stored", "x=1 a=1", "b=1 a=2", 2, 4, keydedup.NoOffset, " 3:a=1 4:b=1"},
		{"original dropped", "x=1 y=1", "a=1 b=1", 0, 2, 2, " 2:a=1 3:b=1"},
		{"original dropped without an offset", "y=1 x=1", "y=1 a=1", keydedup.NoOffset, 2, keydedup.NoOffset, " 3:a=1"},
		{"conflicts with a known key", "y=1 x=1", "x=1 y=2", keydedup.NoOffset, 0, 0, ""},
	} {
		for name, change := range leaderChanges() {
			t.Run(k.name+"/"+name, func(t *testing.T) {
				c, l := keysCluster(t, rejectReuse)
				wantAck(t, l.send("x=1 y=1"), 0, 0)
				original, other := recordsOf(7, 0, k.original), recordsOf(7, 0, k.other)
				wantReuse(t, l.produce(original), k.originalBase, NotReused)

				l = change(c, l)
				wantReuse(t, l.produce(other), k.base, ReuseDecidedByKeys)

				l = change(c, l)
				wantReuse(t, l.produce(restamped(other)), k.resendBase, ReuseDecidedByKeys)
				wantReuse(t, l.produce(gzipped(t, restamped(original))), k.originalBase, NotReused)

				// kafkajs sends the original again with the next sequences.
				if a := l.produce(recordsOf(7, 2, k.original)); a.Err != nil || a.Duplicates != 2 {
					t.Fatalf("original with the next sequences: ack = %+v, want 2 duplicates", a)
				}
				wantRecords(t, l.p, "0:x=1 1:y=1"+k.stored)
			})
		}
	}
}

// A record without a key would be stored again with each resend.
func TestReusedSequenceNeedsAKeyInEveryRecord(t *testing.T) {
	for _, reject := range []bool{false, true} {
		_, l := keysCluster(t, func(s *Settings) { s.RejectReuse = reject })
		wantReuse(t, l.produce(recordsOf(7, 0, "a=1 b=1")), 0, NotReused)

		if a := l.produce(recordsOf(7, 0, "c=1 =1")); reject {
			wantReuseRejected(t, a)
		} else {
			wantReuse(t, a, 0, ReuseAcknowledged)
		}
		wantRecords(t, l.p, "0:a=1 1:b=1")
	}
}

func TestReusedSequenceIsNotStoredAfterKeysAreTurnedOff(t *testing.T) {
	c, l := keysCluster(t, rejectReuse)
	wantReuse(t, l.produce(recordsOf(7, 0, "a=1")), 0, NotReused)

	l.keyJobsHeld[keydedup.JobCompare] = true
	other := l.submitKeyed(recordsOf(7, 0, "b=1"), -1)
	c.Run()
	c.changeKeys(func(s *keyrules.Settings) { *s = keyrules.Settings{} }, l)
	c.Run()
	l.keyJobsHeld[keydedup.JobCompare] = false

	c.expect(other, -1, ErrSequenceReused)
	wantRecords(t, l.p, "0:a=1")
}

// Such a batch would leave the client and the partition with different next sequences.
func TestReusedSequenceWithAnotherCountIsOutOfOrder(t *testing.T) {
	_, l := keysCluster(t, nil)
	wantReuse(t, l.produce(recordsOf(7, 0, "a=1 b=1")), 0, NotReused)
	for _, other := range []string{"c=1", "c=1 d=1 e=1"} {
		wantRejected(t, l.produce(recordsOf(7, 0, other)), dedupe.Stale)
	}
	wantRecords(t, l.p, "0:a=1 1:b=1")
}

// The original is first queued for its keys and then unwritten, and the producer's order is kept.
func TestReusedSequenceBehindAnUndecidedOriginal(t *testing.T) {
	c, l := keysCluster(t, rejectReuse)
	wantAck(t, l.send("x=1"), 0, 0)
	l.keyJobsHeld[keydedup.JobRewrite], l.Frozen = true, true

	original := recordsOf(7, 0, "x=1 a=1")
	all := []*pending{
		l.submitKeyed(original, -1),
		l.submitKeyed(recordsOf(7, 0, "b=1 c=1"), -1),
		l.submitKeyed(restamped(original), -1),
		l.submitKeyed(recordsOf(7, 0, "d=1 e=1"), -1),
		l.submitKeyed(recordsOf(7, 2, "f=1"), -1),
	}
	c.Run()
	l.keyJobsHeld[keydedup.JobRewrite] = false
	c.Run()
	wantWaiting(t, all...)

	l.Frozen = false
	for i, base := range []batch.Offset{1, 3, 1, 5, 7} {
		c.expect(all[i], base, nil)
	}
	wantRecords(t, l.p, "0:x=1 2:a=1 3:b=1 4:c=1 5:d=1 6:e=1 7:f=1")
}

// If the original is lost, the batch that reused its sequences is simply new.
func TestRejectionWaitsForTheOriginal(t *testing.T) {
	c, l := rejectingCluster(t)
	l.Isolate(true)
	l.submit(recordsOf(7, 0, "a=1"), -1)
	other := l.submit(recordsOf(7, 0, "b=1"), -1)

	c.expect(other, -1, raftgroup.ErrNotLeader)
	wantReuse(t, c.leader(l.ID).produce(recordsOf(7, 0, "b=1")), 0, NotReused)
}

// A slow read delays only the retry, which succeeds although the window has moved on meanwhile.
func TestSlowComparisonDelaysNoOtherBatch(t *testing.T) {
	c, l := rejectingCluster(t)
	l.keyJobsHeld[keydedup.JobCompare] = true
	wantReuse(t, l.produce(recordsOf(7, 0, "a=1")), 0, NotReused)
	if l.keyJobs[keydedup.JobCompare] != nil || l.p.sm.retryComparisons != nil {
		t.Fatal("a new batch has caused work for a comparison")
	}

	retry := l.submit(restamped(recordsOf(7, 0, "a=1")), -1)
	for first := batch.Sequence(1); first < 10; first++ {
		wantReuse(t, l.produce(recordsOf(7, first, "b=1")), batch.Offset(first), NotReused)
	}
	wantWaiting(t, retry)

	l.keyJobsHeld[keydedup.JobCompare] = false
	c.expect(retry, 0, nil)
}

func TestComparisonEndsWithItsWait(t *testing.T) {
	c, l := rejectingCluster(t)
	b := recordsOf(7, 0, "a=1")
	wantReuse(t, l.produce(b), 0, NotReused)
	l.keyJobsHeld[keydedup.JobCompare] = true

	client := newClaimer(l)
	client.timeOut(b)
	client.want(0, 0)

	_, retry := client.submit(b, -1)
	c.Run()
	next, _ := c.others(l)
	l.TransferTo(next.Node)
	wantAckError(t, retry, raftgroup.ErrLeadershipLost)
	client.want(0, 0)
}

// The batches that wait behind a comparison go on when it is canceled before its job has started.
func TestCanceledComparisonReleasesTheQueue(t *testing.T) {
	c, l := keysCluster(t, nil)
	wantAck(t, l.send("x=1"), 0, 0)
	l.Frozen = true
	original := recordsOf(7, 0, "a=1")
	l.submitKeyed(original, -1)
	s, retry := newClaimer(l).submit(original, -1)
	next, other := l.submitKeyed(recordsOf(7, 1, "b=1"), -1), l.submitKeyed(recordsOf(8, 0, "c=1"), -1)
	c.Run()

	l.p.Cancel(s)
	c.expect(retry, -1, ErrCanceled)
	l.Frozen = false
	c.expect(next, 2, nil)
	c.expect(other, 3, nil)
}

// failReads fails all reads while it is on.
type failReads struct{ on *atomic.Bool }

func (f failReads) Inject(op errfs.Op) error {
	if op.Kind == errfs.OpRead && f.on.Load() {
		return syscall.EIO
	}
	return nil
}

func (failReads) String() string { return "failing reads" }

// A late retry has left the window, but the new leader has saved where its original is.
func TestLateRetryIsCompared(t *testing.T) {
	c, l := rejectingCluster(t)
	wantReuse(t, l.produce(recordsOf(7, 0, "a=1")), 0, NotReused)
	next, _ := c.others(l)
	l.TransferTo(next.Node)
	for first := batch.Sequence(1); first < 10; first++ {
		next.stored(recordsOf(7, first, "b=1"))
	}

	wantReuseRejected(t, next.produce(recordsOf(7, 0, "a=2")))
	wantReuse(t, next.produce(restamped(recordsOf(7, 0, "a=1"))), 0, NotReused)
}

func TestReusedSequenceWithinATransaction(t *testing.T) {
	c, l := rejectingCluster(t)
	submit := func(b []byte) *pending {
		b[22] |= 1 << 4
		h, _ := batch.ParseHeader(b)
		p := newPending()
		must(t, l.p.Submit(&Submission{Batch: b, Header: batch.SetMaxTimestamp(b, h.MaxTimestamp), Transaction: &txn.Writer{TransactionalID: "app"}, Done: p}))
		c.Run()
		return p
	}
	first := submit(recordsOf(7, 0, "debit=1"))
	l.onlyJoin().done(txn.Ref{Number: 1}, nil)
	c.expect(first, 0, nil)

	c.expect(submit(recordsOf(7, 0, "credit=1")), -1, ErrSequenceReused)
	c.expect(submit(restamped(recordsOf(7, 0, "debit=1"))), 0, nil)
}

// An original is compared after a snapshot, and after compaction has removed some or all of it.
func TestComparisonWithAnOldOriginal(t *testing.T) {
	settings := func(s *Settings) {
		compacted(s)
		rejectReuse(s)
	}
	s := openWith(t, memfs.New(), 1, settings)
	defer func() { s.close() }()
	send := func(id batch.ProducerID, records string) Ack { return s.produce(keyed(id, 0, s.clock.Now(), records)) }

	wantReuse(t, send(7, "a=1 b=1 c=1"), 0, NotReused)
	wantReuse(t, send(8, "d=1"), 3, NotReused)
	wantReuse(t, send(9, "e=1"), 4, NotReused)
	s.roll()
	s = s.reopen(settings)
	wantReuseRejected(t, send(7, "a=2 b=1 c=1"))
	wantReuse(t, send(7, "a=1 b=1 c=1"), 0, NotReused)

	s.put("a=3 c=3 d=3")
	s.compact()
	wantReuseRejected(t, send(7, "a=1 b=2 c=1"))
	wantReuseRejected(t, send(7, "a=2 b=1 c=1"))
	wantReuse(t, send(7, "a=1 b=1 c=1"), 0, NotReused)
	wantReuseRejected(t, send(8, "d=2"))
	wantReuse(t, send(8, "d=1"), 3, NotReused)
	wantReuseRejected(t, send(9, "e=2"))
	wantReuse(t, send(9, "e=1"), 4, NotReused)
}

// A retry of a batch of duplicates is not stored, even when its keys would now be new.
func TestRetryOfDuplicatesOutlastsTheirKeys(t *testing.T) {
	for name, k := range map[string]struct {
		forget func(*cluster, *clusterNode)
		want   Reuse
	}{
		"expired": {func(c *cluster, _ *clusterNode) { c.Skip(70 * time.Minute) }, NotReused},
		"other source": {func(c *cluster, l *clusterNode) {
			c.changeKeys(func(s *keyrules.Settings) { s.By = keyrules.ByContent }, l)
		}, ReuseUnknown},
	} {
		t.Run(name, func(t *testing.T) {
			c, l := keysCluster(t, func(s *Settings) { s.RejectReuse, s.ProducerExpiration = true, 24*time.Hour })
			wantAck(t, l.send("a=1"), 0, 0)
			wantAck(t, l.produce(recordsOf(7, 0, "a=1")), 0, 1)

			k.forget(c, l)
			wantAck(t, l.send("b=1"), 1, 0)
			if held := l.p.Status().KeysHeld; held != 1 {
				t.Fatalf("%d keys are held, want only the new one", held)
			}
			wantReuse(t, l.produce(recordsOf(7, 0, "a=1")), 0, k.want)
			wantRecords(t, l.p, "0:a=1 1:b=1")
		})
	}
}

// Any number of frames can follow that of the original at the same offset.
func TestOriginalIsFoundAmongManyFrames(t *testing.T) {
	_, l := keysCluster(t, nil)
	wantAck(t, l.send("a=1"), 0, 0)
	for id := range batch.ProducerID(200) {
		wantAck(t, l.produce(recordsOf(id+1, 0, "a=1")), 0, 1)
	}

	wantReuse(t, l.produce(recordsOf(1, 0, "b=1")), 1, ReuseDecidedByKeys)
	wantReuse(t, l.produce(recordsOf(100, 0, "c=1")), 2, ReuseDecidedByKeys)
	wantReuse(t, l.produce(recordsOf(200, 0, "a=1")), 0, NotReused)
}

// Before cluster version 4, frames have no digest, and only stored records can be compared.
func TestReusedSequencesBeforeVersion4(t *testing.T) {
	c, l := keysCluster(t, nil)
	c.setVersion3(true)
	wantReuse(t, l.produce(recordsOf(7, 0, "a=1")), 0, NotReused)
	wantReuse(t, l.produce(recordsOf(7, 0, "b=1")), 1, ReuseDecidedByKeys)

	wantAck(t, l.produce(recordsOf(7, 1, "a=1")), 0, 1)
	wantReuse(t, l.produce(recordsOf(7, 1, "a=1")), 0, ReuseUnknown)
	wantVersion3Entries(t, l)
}
