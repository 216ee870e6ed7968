//go:build integration

package partition

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyround"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/replicatest"
)

// Records are written as words, so "a=1 b=2" has the record keys a and b with the values 1 and 2.
//
// keyreply_test.go explains how queries and replies are written.

// With min.insync.replicas above the majority and a follower down, acks=1 keeps working.
func TestAcks1ReleasesMailboxWhileFollowerIsDown(t *testing.T) {
	c := newCluster(t, 102, func(c *cluster) { c.minInSync = 3; c.lagMax = 2 * time.Second })
	l := c.leader()
	c.Until("a full ISR", func() bool { return len(l.p.Status().InSync) == 3 })
	_, dead := c.others(l)
	dead.Kill(true)
	for i := range 2 * raftgroup.MaxHeldBytes / 100_000 {
		p := l.submit(batchOf(7, 0, batch.Sequence(i), 1, make([]byte, 100_000)), 1)
		c.Run()
		if !p.ended() || p.ack.Err != nil {
			t.Fatalf("%d: %v %+v", i, p.ended(), p.ack)
		}
	}
	if l.p.loop.HeldBytes() > 0 {
		t.Errorf("all batches are acknowledged and applied (high watermark %d, ISR %v), but %d bytes are held; Submit would block until the follower returns",
			l.p.Status().HighWatermark, l.p.Status().InSync, l.p.loop.HeldBytes())
	}
}

// More entries are in flight, and later in the log, than Raft hands out for applying at once.
func TestCommittedEntriesSpanningSeveralReadysAreApplied(t *testing.T) {
	fs := memfs.New()
	s := openStack(t, fs, 1)
	const batches = 2 * replicatest.MaxMessageBytes / (batch.HeaderSize + 10) // header stubs
	var all []*pending
	for range batches / 3 {
		all = append(all, s.submit(batchOf(-1, -1, -1, 3, nil)))
	}
	for i, p := range all {
		if a := p.wait(t); a.Err != nil || a.Base != batch.Offset(3*i) {
			t.Fatalf("unexpected response %d: %+v", i, a)
		}
	}
	for range 2 * batches / 3 {
		all = append(all, s.submit(batchOf(-1, -1, -1, 3, nil)))
	}
	for _, p := range all {
		must(t, p.wait(t).Err)
	}
	s.close()
	s = openStack(t, fs, 1)
	defer s.close()
	if st := s.partition.Status(); st.HighWatermark != batch.Offset(3*len(all)) || st.NextOffset != st.HighWatermark {
		t.Fatalf("status after restart = %+v, want high watermark %d", st, 3*len(all))
	}
	if a := s.produce(batchOf(7, 0, 0, 1, nil)); a.Err != nil || a.Base != batch.Offset(3*len(all)) {
		t.Fatalf("%+v", a)
	}
}

func TestHungLoopHoldsLimitedInquiries(t *testing.T) {
	c, l := topicCluster(t, nil)
	large, ended := keyround.Query{Keys: [][]byte{make([]byte, keyround.QueryBytesMax)}}, 0
	for range keydedup.MaxInquiryBytes/keyround.QueryBytesMax + 1 { // the loop runs only in c.run
		l.p.CheckKeys(large, func(keyround.Reply) { ended++ })
	}
	if ended == 0 {
		t.Error("no inquiry was rejected")
	}
	c.Run()
	wantReply(t, l.check(0, "b"), "ok")
}

func TestHungSearchHoldsProbesAndLimitedMemory(t *testing.T) {
	c, l := topicCluster(t, nil)
	l.send(numbered(0, 40)) // so that a is in a run
	l.keyJobsHeld[keydedup.JobInquiry] = true
	reply, probe := l.check(0, "a"), l.check(0, "")
	wantReply(t, probe, "waiting")
	wantAck(t, l.send("a=1"), 0, 1)
	large := keyround.Query{Keys: [][]byte{make([]byte, keyround.QueryBytesMax)}}
	for range keydedup.MaxInquiryBytes / keyround.QueryBytesMax {
		l.p.CheckKeys(large, func(keyround.Reply) {})
	}
	wantReply(t, l.check(0, "b"), "failed")
	l.keyJobsHeld[keydedup.JobInquiry] = false
	c.Run()
	wantReply(t, reply, "ok a:0")
	wantReply(t, probe, "ok")
}

// While nothing commits, Raft's copies stay charged, whether their waiters were canceled or
// still wait. Retries and held rejections add nothing.
func TestUncommittedBatchesStayCharged(t *testing.T) {
	for _, truncated := range []bool{false, true} {
		c, l := fullISR(t, 2)
		l.Isolate(true)
		client := newClaimer(l)
		other := batchOf(8, 0, 0, 1, []byte("acks=1"))
		client.submit(other, 1)
		for range 20 {
			client.timeOut(sequence(1))
			client.timeOut(batchOf(9, 0, 0, 1, make([]byte, testMaxMessageBytes)))
		}
		client.want(ClaimBytes(len(other))+ClaimBytes(len(sequence(1))), 0)
		last := l.p.sm.flight.queue[len(l.p.sm.flight.queue)-1]
		if len(last.retries)+len(l.p.sm.rejections) > 0 {
			t.Fatalf("%d retries and %d rejections still wait", len(last.retries), len(l.p.sm.rejections))
		}
		late := 1
		if truncated {
			c.leader(l.ID).stored(batchOf(10, 0, 0, 1, []byte("x")))
			late = 0
		}
		l.Isolate(false)
		c.Until("the entries to end", l.p.sm.flight.empty)
		client.want(0, late)
	}
}

// At the limit, only the first rejection scans the producers.
func TestRejectionsAtProducerLimitDoNotRescan(t *testing.T) {
	const many, clock = 50_000, 10_000_000
	lastUsedAt := func(ms int64) *dedupe.Table {
		table := dedupe.New(dedupe.Rules2, 0)
		table.SetClock(ms)
		for id := range batch.ProducerID(many) {
			table.Record(batch.Identity{ID: id}, batch.Offset(id), 0)
		}
		table.SetClock(clock)
		return table
	}
	table := lastUsedAt(clock)
	p := &stateMachine{
		raft: &raftgroup.Core{}, table: table, pending: dedupe.NewPendingState(table), settings: testSettings(), host: &testHost{}, counted: many,
	}
	p.settings.ProducersMax = many
	now := time.Now()
	p.clockApplied = now.Add(-time.Minute)
	for i := range 1000 {
		if err := p.admitProducer(now); !errors.Is(err, ErrTooManyProducers) {
			t.Fatalf("attempt %d: admitProducer = %v, want ErrTooManyProducers", i, err)
		}
		if i == 0 {
			// Age the producers without telling the pending state. Another scan would evict them.
			*table = *lastUsedAt(0)
		}
	}
	if got := p.pending.OldestClock(); got != clock {
		t.Errorf("OldestClock = %d, want %d from the first scan", got, clock)
	}
	// Once eviction is possible, one new producer makes room for many.
	now = now.Add(time.Hour)
	must(t, p.admitProducer(now))
	if got, want := p.pending.Producers(), many-many/evictionDivisor; got != want || len(p.entries) != 1 {
		t.Fatalf("%d producers, want %d; %d entries, want 1", got, want, len(p.entries))
	}
	for range many / evictionDivisor {
		must(t, p.admitProducer(now))
		p.pending.Record(batch.Identity{ID: batch.ProducerID(p.pending.Producers() + 1<<40)}, batch.Offset(p.pending.Producers()), 0)
	}
	if len(p.entries) != 1 {
		t.Fatalf("%d evict entries after filling the freed slots, want 1", len(p.entries))
	}
}

func TestLargeBatchTakesSeveralQueries(t *testing.T) {
	var long strings.Builder
	for i := range keyround.QueryBytesMax / keyrules.TopicKeyBytesMax {
		fmt.Fprintf(&long, "%0*d=v ", keyrules.TopicKeyBytesMax, i)
	}
	for _, records := range []string{numbered(0, keyround.QueryKeysMax), long.String()} {
		_, l := topicCluster(t, func(s *Settings) { s.MaxMessageBytes, s.KeyIndex.MemtableRows = 1<<20, 0 })
		wantAck(t, l.send(records+"x=1"), 1, 1)
		l.asked = l.asked[1:]
		l.wantAsked("[x]")
		wantAckError(t, l.begin("b=1 0"+long.String()), keyrules.ErrKeyTooLong)
	}
}
