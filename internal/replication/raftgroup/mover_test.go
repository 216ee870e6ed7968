package raftgroup_test

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// mover is a cluster of six nodes whose membership a test changes, as the nodes would. One producer
// writes a batch at a time, and retries it until it is acknowledged.
type mover struct {
	*cluster
	target  raftgroup.Target
	calling map[*partition.Replica]bool // those with a call of Reconcile in progress
	proven  raftgroup.Membership

	acked   batch.Sequence
	request *pending
	askedAt time.Time
}

// newMover starts the first founders nodes as the voters.
func newMover(t *testing.T, founders int, options ...func(*cluster)) *mover {
	t.Helper()
	c := newStoppedCluster(t, 1, 6, options)
	c.Founders = founders
	for _, n := range c.nodes[:founders] {
		n.Start()
	}
	c.leader()
	return &mover{cluster: c, calling: map[*partition.Replica]bool{}}
}

func (m *mover) node(n int) *clusterNode { return m.nodes[n-1] }

func (m *mover) ids(nodes ...int) (ids []raftid.Replica) {
	for _, n := range nodes {
		ids = append(ids, m.node(n).ReplicaID())
	}
	return ids
}

// want sets the wanted voters, and creates the replicas that do not exist yet.
func (m *mover) want(nodes ...int) {
	m.target, m.proven = raftgroup.Target{Voters: m.ids(nodes...)}, raftgroup.Membership{}
	for _, n := range nodes {
		if m.node(n).p == nil {
			m.node(n).Start()
		}
	}
}

// replaceDisk stops a node and gives it an empty disk, and so a new replica ID.
func (m *mover) replaceDisk(n int) {
	m.node(n).ReplaceDisk()
	m.node(n).p = nil
}

// heal reconnects all nodes, thaws their disks, and restarts those that have a replica.
func (m *mover) heal() {
	clear(m.Cut)
	for _, n := range m.nodes {
		if n.Frozen = false; n.Stopped && n.p != nil {
			n.Start()
		}
	}
}

// reconcile makes each ready leader take a step, unless it is busy with one.
func (m *mover) reconcile() {
	for _, n := range m.nodes {
		p, core := n.p, n.core
		if n.Stopped || !p.Status().Ready || m.calling[p] {
			continue
		}
		m.calling[p] = true
		term, target := p.Status().Term, m.target
		n.loop.Post(func(now time.Time) {
			core.Reconcile(now, term, target, true, func(r raftgroup.Reconciled, _ error) {
				if m.calling[p] = false; r.Proven && r.Membership.Index > m.proven.Index {
					m.proven = r.Membership
				}
			})
		})
	}
}

// write checks the response to the producer's batch, and sends the next one or a retry.
func (m *mover) write() {
	m.T.Helper()
	switch r := m.request; {
	case r == nil:
	case !r.ended() && m.Clock.Now().Sub(m.askedAt) < time.Second:
		return
	case r.ended() && r.ack.Err == nil:
		if r.ack.Base != batch.Offset(m.acked) {
			m.T.Fatalf("batch %d was stored at offset %d", m.acked, r.ack.Base)
		}
		m.acked++
	}
	m.request = nil
	for _, n := range m.nodes {
		if !n.Stopped && n.p.Status().Ready {
			m.request, m.askedAt = n.submit(batchOf(7, 0, m.acked, 1, make([]byte, 100)), -1), m.Clock.Now()
		}
	}
}

// turn lets the producer and the leaders act, and checks every replica's membership.
func (m *mover) turn() {
	m.T.Helper()
	m.write()
	m.reconcile()
	m.Run()
	for _, n := range m.nodes {
		if n.Stopped {
			continue
		}
		if err := n.p.Status().Offline; err != nil {
			m.T.Fatalf("node %d is offline: %v", n.ID, err)
		}
		members := n.p.Membership()
		for _, ids := range [][]raftid.Replica{members.Voters, members.Outgoing, n.p.Status().InSync} {
			if len(slices.CompactFunc(slices.Clone(ids), func(a, b raftid.Replica) bool { return a>>32 == b>>32 })) < len(ids) {
				m.T.Fatalf("node %d has two replicas of one node in %x", n.ID, ids)
			}
		}
	}
}

// during takes turns for a time.
func (m *mover) during(d time.Duration) {
	m.T.Helper()
	for ; d > 0; d -= 100 * time.Millisecond {
		m.turn()
		m.Advance(100 * time.Millisecond)
	}
}

// turnsUntil takes turns until so returns true.
func (m *mover) turnsUntil(what string, so func() bool) {
	m.T.Helper()
	m.Until(what, func() bool {
		m.turn()
		return so()
	})
}

func (m *mover) reached() bool {
	return slices.Equal(m.proven.Voters, m.target.Voters) && slices.Equal(m.proven.Learners, m.target.Learners) && !m.proven.Joint()
}

// finish completes the move. It then checks that the wanted voters alone, after a power cut, hold
// all acknowledged batches and the same producer state.
func (m *mover) finish() {
	m.T.Helper()
	m.turnsUntil("the target membership", m.reached)
	for _, n := range m.nodes {
		if n.CutPower(); slices.Contains(m.target.Voters, n.ReplicaID()) {
			n.Start()
		}
	}
	m.Net, m.request = nil, nil
	before := m.acked
	m.turnsUntil("a batch on the wanted voters", func() bool { return m.acked > before })
	l := m.leader()
	for _, id := range m.target.Voters {
		n := m.node(int(id >> 32))
		m.Until("a voter to catch up", func() bool { return n.hasAllOf(l) })
		if got := n.p.Membership(); !slices.Equal(got.Voters, m.target.Voters) || got.Joint() {
			m.T.Fatalf("node %d has membership %x", n.ID, got)
		}
		if !bytes.Equal(n.core.State(), l.core.State()) || n.p.Status().HighWatermark < batch.Offset(m.acked) {
			m.T.Fatalf("node %d has another producer state than the leader, or lacks batches", n.ID)
		}
		if first := n.Log.Segments().FirstOffset(); first > l.p.Status().LogStart {
			m.T.Fatalf("node %d has records from offset %d, but the log starts at %d", n.ID, first, l.p.Status().LogStart)
		}
	}
}

// fill stores count batches of the producer.
func (m *mover) fill(count int) {
	m.T.Helper()
	for l := m.leader(); count > 0; count-- {
		l.stored(batchOf(7, 0, m.acked, 1, make([]byte, 1000)))
		m.acked++
	}
}

// trim deletes the segments below an offset on all replicas, so that a new one needs a snapshot.
func (m *mover) trim(start batch.Offset) {
	m.T.Helper()
	l := m.leader()
	l.requestDeletion(start)
	m.Until("the first segment to be deleted", func() bool { return l.Log.Segments().FirstOffset() > 0 })
}
