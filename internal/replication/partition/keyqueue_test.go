package partition

import (
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/replication/reorder"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/steptest"
)

// Records are written as words, so "a=1 b=2" has the record keys a and b with the values 1 and 2.
// In what a consumer reads, "3:a=1" is the record at offset 3.

// Batches that need no job wait behind one that does, and are decided with the settings of then.
func TestQueuedBatchesKeepTheirOrder(t *testing.T) {
	c, l := keysCluster(t, nil)
	wantAck(t, l.send("a=1"), 0, 0)
	l.keyJobsHeld[keydedup.JobRewrite] = true
	mixed, next := l.submitKeyed(recordsOf(7, 0, "a=1 b=1"), -1), l.submitKeyed(recordsOf(7, 2, "c=1"), -1)
	retry, same := l.submitKeyed(recordsOf(7, 0, "a=1 b=1"), -1), l.submitKeyed(recordsOf(8, 0, "b=1"), -1)
	c.Advance(time.Second)
	wantWaiting(t, mixed, next, retry, same)
	l.keyJobsHeld[keydedup.JobRewrite] = false
	c.Until("the responses", same.ended)
	wantAck(t, mixed.ack, 1, 1)
	wantAck(t, next.ack, 3, 0)
	wantAck(t, retry.ack, 1, 0)
	wantAck(t, same.ack, 2, 1)

	// The rewrite and the fingerprints are both out of date when the job ends.
	l.keyJobsHeld[keydedup.JobRewrite] = true
	stale := l.submitKeyed(recordsOf(7, 3, "a=1 d=1 d=2 d=1"), -1)
	c.Run()
	c.changeKeys(func(s *keyrules.Settings) { s.By = keyrules.ByContent }, c.nodes...)
	l.keyJobsHeld[keydedup.JobRewrite] = false
	c.Until("the response", stale.ended)
	wantAck(t, stale.ack, 4, 1)
	wantRecords(t, l.p, "0:a=1 2:b=1 3:c=1 4:a=1 5:d=1 6:d=2")
}

// Keys move from the head to a memtable and on to a run after a lookup has read the runs.
func TestKeysFlushedDuringALookupAreFound(t *testing.T) {
	c, l := keysCluster(t, nil)
	wantAck(t, l.send("a=1"), 0, 0)
	l.keyJobsHeld[keydedup.JobRewrite] = true
	original, again := l.submitKeyed(recordsOf(7, 0, numbered(0, 10)), -1), l.submit(recordsOf(8, 0, numbered(0, 10)), -1)
	if c.Until("the original", original.ended); l.p.KeyBytes() == 0 || l.keyJobs[keydedup.JobRewrite] == nil {
		t.Fatal("no run was written during a lookup")
	}
	l.keyJobsHeld[keydedup.JobRewrite] = false
	c.Until("the response", again.ended)
	wantAck(t, again.ack, 1, 10)
}

// A canceled batch gives up its buffer during its job, stays charged, and is stored in its turn.
func TestCancelWhileQueued(t *testing.T) {
	c, l := keysCluster(t, nil)
	wantAck(t, l.send("a=1"), 0, 0)
	l.keyJobsHeld[keydedup.JobRewrite] = true
	client, mixed, duplicates := newClaimer(l), recordsOf(7, 0, "a=1 b=1"), recordsOf(7, 2, "b=1")
	client.timeOut(mixed)
	client.timeOut(duplicates)
	client.want(ClaimBytes(len(mixed))+ClaimBytes(len(duplicates)), 0)
	l.keyJobsHeld[keydedup.JobRewrite] = false
	c.Advance(time.Second)
	client.want(0, 1)
	wantRecords(t, l.p, "0:a=1 2:b=1")
	wantAck(t, l.produce(duplicates), 2, 0)
}

func TestStepDownRejectsQueuedBatchesAndExpectsTheirRetries(t *testing.T) {
	c, l := keysCluster(t, nil)
	wantAck(t, l.produce(recordsOf(7, 0, "a=1")), 0, 0)
	l.keyJobsHeld[keydedup.JobRewrite] = true
	queued := l.submit(recordsOf(7, 1, "b=1"), -1)
	c.Run()
	next, _ := c.others(l)
	l.TransferTo(next.Node)
	wantAckError(t, queued, raftgroup.ErrNotLeader)
	next.TransferTo(l.Node)
	wantGapAfterRejection(t, l.produce(recordsOf(7, 2, "c=1")))
	retry := l.submit(recordsOf(7, 1, "b=1"), -1) // while the job of the earlier term still runs
	c.Run()
	l.keyJobsHeld[keydedup.JobRewrite] = false
	c.Until("the response", retry.ended)
	wantAck(t, retry.ack, 1, 0)
}

// Raft drops proposals during a leadership transfer, which here fails.
func TestKeysOfAWithdrawnProposalAreNew(t *testing.T) {
	c, l := keysCluster(t, nil)
	wantAck(t, l.send("a=1"), 0, 0)
	l.keyJobsHeld[keydedup.JobRewrite] = true
	dropped, behind := l.submit(recordsOf(7, 0, "b=1"), -1), l.submit(recordsOf(7, 1, "a=1 c=1"), -1)
	c.Run()
	next, _ := c.others(l)
	next.Isolate(true)
	l.p.TransferLeadership(next.ReplicaID())
	c.Run()
	l.keyJobsHeld[keydedup.JobRewrite] = false
	c.Run()
	wantAckError(t, dropped, raftgroup.ErrNotLeader)
	wantAckError(t, behind, raftgroup.ErrNotLeader)
	c.Advance(3 * time.Second)
	wantAck(t, l.produce(recordsOf(8, 0, "b=1")), 1, 0)
}

// A batch must not wait for fingerprints whose secret was dropped with the first settings entry.
func TestWithdrawnSettingsEntryRejectsTheQueue(t *testing.T) {
	c, l := keysCluster(t, nil)
	next, _ := c.others(l)
	next.Isolate(true)
	l.p.TransferLeadership(next.ReplicaID())
	c.Run()
	p := l.submit(recordsOf(7, 0, "a=1"), -1)
	c.Until("the response", p.ended)
	wantAckError(t, p, raftgroup.ErrNotLeader)
}

// The first of two batches with one key is applied, and a settings entry between them voids its
// key.
func TestHeadKeepsAKeyThatWasAddedAgain(t *testing.T) {
	c, l := keysCluster(t, nil)
	wantAck(t, l.send("a=1"), 0, 0)
	limit := uint64(l.p.sm.raft.LastIndex()) + 2
	c.replicateUpTo(l, limit)
	first := l.submit(recordsOf(7, 0, "b=1"), -1)
	a, b := c.others(l)
	a.Frozen, b.Frozen = true, true
	for i, by := range []keyrules.By{keyrules.ByNone, keyrules.ByKey} {
		c.Run()
		c.changeKeys(func(s *keyrules.Settings) { s.By = by }, c.nodes...)
		l.submit(recordsOf(7, batch.Sequence(i+1), "b=1"), -1)
	}
	c.Run()
	a.Frozen = false
	c.Until("the first batch", first.ended)
	again := l.submit(recordsOf(8, 0, "b=1"), -1)
	c.Run()
	if l.p.sm.keys.Load().Queued > 0 {
		t.Fatal("the batch was not decided while the second one was in flight")
	}
	c.Lose = nil
	c.Until("the response", again.ended)
	wantAck(t, again.ack, 3, 1)
}

// replicateUpTo keeps the entries of l after limit from its followers.
func (c *cluster) replicateUpTo(l *clusterNode, limit uint64) {
	c.Lose = func(p steptest.Packet) bool {
		entries := p.Message.GetEntries()
		if p.From != l.ID || len(entries) == 0 {
			return false
		}
		p.Message.Entries = entries[:min(uint64(len(entries)), limit-min(limit, p.Message.GetIndex()))]
		return len(p.Message.GetEntries()) == 0
	}
}

func TestCloseRejectsQueuedBatches(t *testing.T) {
	c, l := keysCluster(t, nil)
	wantAck(t, l.send(numbered(0, 10)), 0, 0)
	l.keyJobsHeld[keydedup.JobRewrite] = true
	queued := l.submit(recordsOf(7, 0, "k0=v"), -1)
	c.Run()
	must(t, l.p.Close())
	wantAckError(t, queued, raftgroup.ErrStopped)
	l.keyJobs[keydedup.JobRewrite]() // a late job does no harm
	if used := l.KeyBudget().Stats().Bytes; used != 0 {
		t.Errorf("a closed replica holds %d bytes of the budget", used)
	}
	l.Kill(true)
}

// Keys that the submitter has not paid for are bounded while nothing commits.
func TestUnchargedKeysAreBounded(t *testing.T) {
	c, l := keysCluster(t, nil)
	wantAck(t, l.send("a=1"), 0, 0)
	l.Isolate(true)
	first := l.submit(recordsOf(7, 0, "b=1 c=1"), -1)
	if c.Run(); l.p.sm.keys.Load().Uncharged != 2*keyBytes {
		t.Fatalf("%d uncharged bytes, want %d", l.p.sm.keys.Load().Uncharged, 2*keyBytes)
	}
	const rest = maxUnchargedBytes - 2*keyBytes
	l.p.sm.keys.AddLoad(rest, 0)
	second := l.submit(recordsOf(7, 2, "d=1"), -1)
	c.Run()
	l.p.sm.keys.AddLoad(-rest, 0)
	wantWaiting(t, first)
	wantAckError(t, second, keydedup.ErrKeysBehind)
}

// The leader fails when its followers have each number of the entries of three batches. The
// producer restarts and sends everything again.
func TestLeaderChangeAtEveryEntryStoresEachKeyOnce(t *testing.T) {
	batches := []string{"a=1 b=1", "b=1 c=1", "a=1"}
	for replicated, all := uint64(0), false; !all; replicated++ {
		c, l := keysCluster(t, nil)
		limit := uint64(l.p.sm.raft.LastIndex()) + replicated
		c.replicateUpTo(l, limit)
		var sent []*pending
		for i, first := range []batch.Sequence{0, 2, 4} {
			sent = append(sent, l.submit(recordsOf(7, first, batches[i]), -1))
		}
		c.Run()
		all = limit >= uint64(l.p.sm.raft.LastIndex())
		l.Isolate(true)
		next := c.leader(l.ID)
		c.Lose = nil
		l.Isolate(false)
		c.Until("the old leader to follow", func() bool { return sent[2].ended() && l.p.Status().Following })
		if replicated%2 == 0 { // the keys of its truncated proposals must be gone
			next.TransferTo(l.Node)
			next = l
		}
		for i, records := range batches {
			if err := sent[i].ack.Err; err != nil && (all || !errors.Is(err, raftgroup.ErrLeadershipLost)) {
				t.Fatalf("%d entries replicated: batch %d: %v", replicated, i, err)
			}
			must(t, next.send(records).Err)
		}
		wantRecords(t, next.p, "0:a=1 1:b=1 3:c=1")
		if applied, pending := next.p.Status().KeyTotals, next.p.sm.keys.Pending().Counts(); applied.Stored != 3 || pending != applied {
			t.Fatalf("%d entries replicated: totals = %+v, pending %+v, want 3 stored records", replicated, applied, pending)
		}
	}
}

// Producers race with the same keys in batches of different sizes, and cancel some of them.
func TestRacingProducersStoreEachKeyOnce(t *testing.T) {
	setSegmentBytes(t, 4000)
	s := openWith(t, memfs.New(), 1, byKey)
	defer s.close()
	const keys = 300
	var producers sync.WaitGroup
	for size := 2; size <= 5; size++ {
		producers.Go(func() {
			for from := 0; from < keys; from += size {
				p := newPending()
				p.batch = recordsOf(batch.ProducerID(size), batch.Sequence(from), numbered(from, from+size))
				submission := &Submission{Batch: p.batch, Acks: -1, Done: p}
				submission.Header, _ = batch.CheckProduce(p.batch)
				if err := s.partition.Submit(submission); err != nil {
					t.Error(err)
					return
				}
				cancel := from%7 == 1 && from+size < keys
				if cancel {
					s.partition.Cancel(submission)
				}
				if <-p.done; p.ack.Err != nil && (!cancel || !errors.Is(p.ack.Err, ErrCanceled)) {
					t.Errorf("producer %d, sequence %d: %v", size, from, p.ack.Err)
				}
			}
		})
	}
	producers.Wait()
	got, _, err := consume(s.partition, 0)
	if got = offsetPattern.ReplaceAllString(got, "") + " "; err != nil || got != numbered(0, keys) {
		t.Errorf("records = %q, %v; want each key once, in order", got, err)
	}
}

// The first lookup after a failover loads the tags, which can take longer than the grace period.
func TestTimeInTheQueueDoesNotMakeAGapFatal(t *testing.T) {
	c, old := keysCluster(t, nil)
	wantAck(t, old.produce(recordsOf(7, 0, numbered(0, 10))), 0, 0)
	l, _ := c.others(old)
	old.TransferTo(l.Node)
	first := l.submitKeyed(recordsOf(7, 11, "b=1"), -1)
	c.Run()
	wantAckError(t, first, errGapAfterFailover)
	l.keyJobsHeld[keydedup.JobLookup] = true
	l.submitKeyed(recordsOf(8, 0, "k0=v"), -1)
	inTime := l.submitKeyed(recordsOf(7, 12, "c=1"), -1)
	c.Run()
	c.Advance(2 * reorder.GracePeriod)
	late := l.submitKeyed(recordsOf(7, 13, "d=1"), -1)
	c.Run()
	wantWaiting(t, inTime, late)
	l.keyJobsHeld[keydedup.JobLookup] = false
	c.Until("the responses", late.ended)
	wantAckError(t, inTime, errGapAfterFailover)
	wantAckError(t, late, ErrRejected)
}
