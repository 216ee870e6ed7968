package partition

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/replicatest"
)

// mover is a cluster of six nodes whose membership a test changes, as the nodes would. One producer
// writes a batch at a time, and retries it until it is acknowledged.
type mover struct {
	*cluster
	target  raftgroup.Target
	calling map[*Replica]bool // those with a call of Reconcile in progress
	proven  raftgroup.Membership

	acked   batch.Sequence
	request *pending
	askedAt time.Time
}

// newMover starts the first founders nodes as the voters.
func newMover(t *testing.T, founders int, change func(*cluster)) *mover {
	t.Helper()
	c := &cluster{t: t, rng: rand.New(rand.NewPCG(1, 6)), clock: replicatest.NewClock(), cut: map[[2]int]bool{}, founders: founders}
	if change != nil {
		change(c)
	}
	for n := 1; n <= 6; n++ {
		c.nodes = append(c.nodes, &clusterNode{testHost: &testHost{}, c: c, n: n, fs: memfs.New(), stopped: true})
	}
	for _, n := range c.nodes[:founders] {
		n.start()
	}
	c.leader()
	return &mover{cluster: c, calling: map[*Replica]bool{}}
}

func (m *mover) node(n int) *clusterNode { return m.nodes[n-1] }

func (m *mover) ids(nodes ...int) (ids []seglog.ReplicaID) {
	for _, n := range nodes {
		ids = append(ids, m.node(n).id())
	}
	return ids
}

// want sets the wanted voters, and creates the replicas that do not exist yet.
func (m *mover) want(nodes ...int) {
	m.target, m.proven = raftgroup.Target{Voters: m.ids(nodes...)}, raftgroup.Membership{}
	for _, n := range nodes {
		if m.node(n).p == nil {
			m.node(n).start()
		}
	}
}

// replaceDisk stops a node and gives it an empty disk, and so a new replica ID.
func (m *mover) replaceDisk(n int) {
	node := m.node(n)
	node.kill(true)
	node.fs, node.p, node.jobs = memfs.New(), nil, nil
	node.disks++
}

// cutPower stops a running node, which loses what it has not synced.
func (n *clusterNode) cutPower() {
	if fs := n.fs; !n.stopped {
		must(n.c.t, errors.Join(fs.SyncDir("."), fs.SyncDir("data")))
		n.kill(false)
		n.fs, n.jobs = fs.CrashClone(0, nil), nil
	}
}

// heal reconnects all nodes, thaws their disks, and restarts those that have a replica.
func (m *mover) heal() {
	clear(m.cut)
	for _, n := range m.nodes {
		if n.frozen = false; n.stopped && n.p != nil {
			n.start()
		}
	}
}

// reconcile makes each ready leader take a step, unless it is busy with one.
func (m *mover) reconcile() {
	for _, n := range m.nodes {
		p := n.p
		if n.stopped || !p.Status().Ready || m.calling[p] {
			continue
		}
		m.calling[p] = true
		term, target := p.Status().Term, m.target
		p.loop.Post(func(now time.Time) {
			p.sm.raft.TestHooks().Reconcile(now, term, target, true, func(r raftgroup.Reconciled, _ error) {
				if m.calling[p] = false; r.Proven && r.Membership.Index > m.proven.Index {
					m.proven = r.Membership
				}
			})
		})
	}
}

// write checks the response to the producer's batch, and sends the next one or a retry.
func (m *mover) write() {
	m.t.Helper()
	switch r := m.request; {
	case r == nil:
	case !r.ended() && m.clock.Now().Sub(m.askedAt) < time.Second:
		return
	case r.ended() && r.ack.Err == nil:
		if r.ack.Base != batch.Offset(m.acked) {
			m.t.Fatalf("batch %d was stored at offset %d", m.acked, r.ack.Base)
		}
		m.acked++
	}
	m.request = nil
	for _, n := range m.nodes {
		if !n.stopped && n.p.Status().Ready {
			m.request, m.askedAt = n.submit(batchOf(7, 0, m.acked, 1, make([]byte, 100)), -1), m.clock.Now()
		}
	}
}

// turn lets the producer and the leaders act, and checks every replica's membership.
func (m *mover) turn() {
	m.t.Helper()
	m.write()
	m.reconcile()
	m.run()
	for _, n := range m.nodes {
		if n.stopped {
			continue
		}
		if err := n.p.Status().Offline; err != nil {
			m.t.Fatalf("node %d is offline: %v", n.n, err)
		}
		members := n.p.Membership()
		for _, ids := range [][]seglog.ReplicaID{members.Voters, members.Outgoing, n.p.Status().InSync} {
			if len(slices.CompactFunc(slices.Clone(ids), func(a, b seglog.ReplicaID) bool { return a>>32 == b>>32 })) < len(ids) {
				m.t.Fatalf("node %d has two replicas of one node in %x", n.n, ids)
			}
		}
	}
}

// during takes turns for a time.
func (m *mover) during(d time.Duration) {
	m.t.Helper()
	for ; d > 0; d -= 100 * time.Millisecond {
		m.turn()
		m.advance(100 * time.Millisecond)
	}
}

// turnsUntil takes turns until so returns true.
func (m *mover) turnsUntil(what string, so func() bool) {
	m.t.Helper()
	m.until(what, func() bool {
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
	m.t.Helper()
	m.turnsUntil("the target membership", m.reached)
	for _, n := range m.nodes {
		if n.cutPower(); slices.Contains(m.target.Voters, n.id()) {
			n.start()
		}
	}
	m.net, m.request = nil, nil
	before := m.acked
	m.turnsUntil("a batch on the wanted voters", func() bool { return m.acked > before })
	l := m.leader()
	for _, id := range m.target.Voters {
		n := m.node(int(id >> 32))
		m.until("a voter to catch up", func() bool { return n.hasAllOf(l) })
		if got := n.p.Membership(); !slices.Equal(got.Voters, m.target.Voters) || got.Joint() {
			m.t.Fatalf("node %d has membership %x", n.n, got)
		}
		if !bytes.Equal(n.p.sm.table.AppendTo(nil), l.p.sm.table.AppendTo(nil)) || n.p.sm.highWatermark < batch.Offset(m.acked) {
			m.t.Fatalf("node %d has another producer state than the leader, or lacks batches", n.n)
		}
		if first := n.log.Segments().FirstOffset(); first > l.p.sm.logStart {
			m.t.Fatalf("node %d has records from offset %d, but the log starts at %d", n.n, first, l.p.sm.logStart)
		}
	}
}

// fill stores count batches of the producer.
func (m *mover) fill(count int) {
	m.t.Helper()
	for l := m.leader(); count > 0; count-- {
		l.stored(batchOf(7, 0, m.acked, 1, make([]byte, 1000)))
		m.acked++
	}
}

// trim deletes the segments below an offset on all replicas, so that a new one needs a snapshot.
func (m *mover) trim(start batch.Offset) {
	m.t.Helper()
	l := m.leader()
	l.p.loop.Post(func(time.Time) { l.p.sm.proposeLogStart(start, reasonDeleteRecords) })
	m.until("the first segment to be deleted", func() bool { return l.log.Segments().FirstOffset() > 0 })
}
