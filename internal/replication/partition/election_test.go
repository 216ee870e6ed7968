package partition

import (
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// Two voters campaign at the same time. One leads in the next term without an election timeout,
// even if the other is slow to fsync its vote.
func TestSplitVoteResolvesWithoutElectionTimeout(t *testing.T) {
	for _, slowDisk := range []bool{false, true} {
		c := newCluster(t, 207, nil)
		withoutTicks := func(d time.Duration) {
			for range d / (10 * time.Millisecond) {
				c.advance(10 * time.Millisecond)
			}
		}
		old := c.leader()
		old.stored(sequence(0))
		old.kill(false)
		a, b := c.others(old)
		split := a.p.sm.Term() + 1
		for _, n := range []*clusterNode{a, b} {
			must(t, n.p.sm.TestHooks().Raft().ForgetLeader())
			must(t, n.p.sm.TestHooks().Campaign())
			n.p.Tick()
		}
		if c.run(); a.p.sm.Term() != split || b.p.sm.Term() != split || a.p.sm.Leader() != 0 {
			t.Fatalf("vote is not split: %+v, %+v", a.p.Status(), b.p.Status())
		}
		c.lose = func(p packet) bool {
			b.frozen = b.frozen || slowDisk && p.m.GetType() == pb.MsgVote
			return false
		}
		withoutTicks(3 * raftgroup.TestCampaignStagger)
		b.frozen, c.lose = false, nil
		if c.run(); !a.p.Status().Ready || a.p.sm.Term() != split+1 {
			t.Fatalf("slow disk %v: %+v, %+v", slowDisk, a.p.Status(), b.p.Status())
		}
	}
}
