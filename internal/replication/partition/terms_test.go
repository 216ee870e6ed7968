package partition

import (
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// A replica can win an election while its disk still lacks its last entries, or holds others in
// their place. It stays online, and never sends a term that it read from such a disk.
func TestNewLeaderIgnoresTermsOfUnwrittenEntries(t *testing.T) {
	for name, staleBatches := range map[string]batch.Sequence{"missing": 0, "stale": 20} {
		t.Run(name, func(t *testing.T) {
			setSegmentBytes(t, 300)
			c := newCluster(t, 211, nil)
			slow := c.leader()
			slow.stored(sequence(0))
			c.isolate(slow, true)
			for i := range staleBatches {
				slow.submit(batchOf(9, 0, i, 1, nil), -1)
				c.run()
			}
			second := c.leader(slow.n)
			lagging, other := c.others(slow)
			if lagging == second {
				lagging = other
			}
			for i := range 5 {
				second.stored(sequence(1 + i))
			}

			var probes []*pb.Message
			c.lose = func(p packet) bool {
				if p.to == slow.n && len(p.m.GetEntries()) > 0 {
					slow.frozen = true
				}
				appends := p.to == lagging.n && p.m.GetType() == pb.MsgApp
				if appends && p.m.GetFrom() == uint64(replicaOf(slow.n)) {
					probes = append(probes, p.m)
					return slow.frozen && len(probes) > 1 // only the first probe is rejected
				}
				return appends
			}
			second.submit(sequence(6), -1)
			c.run()
			c.isolate(slow, false)
			c.until("the slow replica has all entries in memory", func() bool {
				return slow.p.sm.raft.LastIndex() == second.p.sm.raft.LastIndex() && slow.p.sm.raft.Term() == second.p.sm.raft.Term()
			})
			must(t, slow.p.sm.raft.TestHooks().Raft().Step(&pb.Message{Type: pb.MsgTimeoutNow.Enum()}))
			c.advance(300 * time.Millisecond)
			if s := slow.p.Status(); s.Leader != replicaOf(slow.n) || s.Offline != nil {
				t.Fatalf("status = %+v, want an online leader", s)
			}

			slow.frozen = false
			c.until("the follower catches up", func() bool { return lagging.p.Status().HighWatermark == 7 })
			for _, m := range probes {
				want, err := second.p.log.Term(seglog.Index(m.GetIndex()))
				if must(t, err); m.GetLogTerm() != uint64(want) {
					t.Errorf("append after entry %d has log term %d, want %d", m.GetIndex(), m.GetLogTerm(), want)
				}
			}
		})
	}
}

func TestBatchWithAnEndIsNotStoredAfterARejectedOne(t *testing.T) {
	c := newCluster(t, 1, nil)
	l := c.leader()
	submit := func(end batch.Offset) *pending {
		b, p := batchOf(-1, -1, -1, 2, nil), newPending()
		must(t, l.p.Submit(&Submission{Batch: b, Header: batch.SetMaxTimestamp(b, 0), Acks: -1, End: end, Done: p}))
		return p
	}
	l.full.Store(true)
	c.expect(submit(2), -1, ErrDiskFull)
	l.full.Store(false)
	c.expect(submit(4), -1, errOtherEnd)
	first, second := submit(2), submit(4)
	c.expect(first, 0, nil)
	c.expect(second, 2, nil)
}
