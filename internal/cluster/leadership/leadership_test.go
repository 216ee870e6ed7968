package leadership

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/leadertable"
	"github.com/oncemq/oncemq/internal/cluster/localreplicas"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peers"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

// fakeReplica is node 1's replica of a partition on the nodes 2, 3 and 1, which are all in sync.
type fakeReplica struct {
	raftgroup.Member
	leader  atomic.Int32
	stalled int32 // a node that never takes over
}

func replicaOn(node int32) raftid.Replica {
	return metadata.ReplicaID(node, metadata.FirstIncarnation)
}

func (r *fakeReplica) Leadership() raftgroup.Leadership {
	return raftgroup.Leadership{
		Leader: replicaOn(r.leader.Load()),
		InSync: []raftid.Replica{replicaOn(1), replicaOn(2), replicaOn(3)},
	}
}

func (r *fakeReplica) TransferLeadership(to raftid.Replica) <-chan struct{} {
	done := make(chan struct{})
	if to.Node() != r.stalled {
		r.leader.Store(to.Node())
		close(done)
	}
	return done
}

func newLeader(t *testing.T) (*Transfers, *fakeReplica) {
	r := new(fakeReplica)
	r.leader.Store(1)
	members := localreplicas.NewMembers(0)
	members.Add(1, replicaOn(1), r)
	p := localreplicas.New(1, metadata.FirstIncarnation, localreplicas.NewLimit(1), members)
	p.Add(&metadata.Topic{Partitions: []metadata.Partition{{Group: 1, Replicas: []int32{2, 3, 1}}}}, nil)

	return &Transfers{
		Self:           1,
		Leaders:        leadertable.New(1),
		LocalReplicas:  p,
		Members:        members,
		Connected:      func(transport.NodeID) bool { return true },
		Drained:        func(int32) bool { return false },
		MetadataVoters: func() []int32 { return nil },
		Running:        t.Context(),
	}, r
}

func TestDrainChoosesTheFirstNodeThatCanLead(t *testing.T) {
	for state, want := range map[string]int32{"healthy": 2, "stalled": 3, "draining": 3, "corrupt": 3, "down": 3} {
		synctest.Test(t, func(t *testing.T) {
			transfers, r := newLeader(t)
			switch state {
			case "stalled":
				r.stalled = 2
			case "draining":
				transfers.Leaders.SetDraining(2, true)
			case "corrupt":
				transfers.Leaders.SetFaults(2, leadertable.Faults{1: leadertable.Corrupt})
			case "down":
				transfers.Connected = func(node transport.NodeID) bool { return node != 2 }
			}

			transfers.Drain(t.Context())
			if got := r.leader.Load(); got != want {
				t.Errorf("node 2 is %s: leader = %d, want %d", state, got, want)
			}
		})
	}
}

func TestBalancerWaitsForStableLinksAndFastFlushes(t *testing.T) {
	for _, c := range []struct {
		connections int
		flush       raftlog.Ticks
		want        time.Duration
	}{
		{connections: 2, want: RebalanceDelay},
		{connections: 4, want: 4 * RebalanceDelay},
		{connections: 20, want: settleMax},
		{connections: 1, flush: slowFlush, want: (PostponementsMax + 1) * RebalanceDelay},
	} {
		synctest.Test(t, func(t *testing.T) {
			transfers, r := newLeader(t)
			var b Balancer
			b.Init(BalancerConfig{
				Transfers:      transfers,
				Interval:       time.Hour,
				Draining:       func() bool { return false },
				FlushDelay:     func() raftlog.Ticks { return c.flush },
				NameMayBeStale: func(transport.NodeID) bool { return false },
				Fetch: func(context.Context, transport.NodeID, raftid.Index) (peers.Status, error) {
					return peers.Status{}, nil
				},
			})
			for range c.connections {
				b.Connected(2, 1)
			}
			go b.Run(t.Context())

			time.Sleep(c.want - time.Second)
			before := r.leader.Load()
			time.Sleep(2 * time.Second)
			if after := r.leader.Load(); before != 1 || after != 2 {
				t.Errorf("%+v: leaders around that time = %d and %d, want 1 and 2", c, before, after)
			}
		})
	}
}
