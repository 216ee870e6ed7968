//go:build integration

package partition

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/replicatest"
)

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
