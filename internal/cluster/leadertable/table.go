package leadertable

import (
	"slices"
	"sync"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Leadership is a node's view of a partition's leader and ISR.
type Leadership struct {
	// Leader is the node that serves the partition, or -1 if none is known.
	Leader int32
	// Epoch is the highest known term, at least 1. It never decreases while the node runs.
	Epoch int32
	// InSync is the ISR as the leader reported it, ascending. Without a known leader it lists all
	// replicas in assignment order. Callers must not modify it.
	InSync []int32
	// Ready reports whether there is a Leader.
	Ready bool
	// Offline and Corrupt are the running nodes that report their replica as such, in assignment
	// order. A corrupt replica that is not offline follows and votes.
	Offline, Corrupt []int32
}

// metadataGroup is the Raft group of the cluster metadata, which has no row.
const metadataGroup = 0

// rowsMax limits the table, since peers may report Raft groups that this node does not know yet.
const rowsMax = 2 * metadata.PartitionsMax

// Table maps every partition of the cluster to its leader. It is safe for concurrent use.
type Table struct {
	self uint32 // this node

	mu      sync.Mutex
	rows    map[raftid.Group]Row
	changed chan struct{} // closed at the next change; nil if nobody waits
	// local has the latest row of each Raft group that this node has led since it started.
	local        map[raftid.Group]Row
	electionsWon int64                     // times a local replica became a ready leader
	unsent       map[raftid.Group]struct{} // keys of local to send to all peers
	needFullSync map[uint32]bool           // peers that need all of local
	pending      chan struct{}             // capacity 1: there are rows to send
	// draining are the nodes that have announced their shutdown.
	draining map[uint32]bool
	faults   map[uint32]Faults // by node, including this one; no empty values
}

// Row is the known leadership of one Raft group.
type Row struct {
	Leader raftid.Replica // 0 if unknown
	Term   batch.Term
	Ready  bool
	InSync []raftid.Replica // ascending
}

// New returns an empty table for the node with ID self.
func New(self uint32) *Table {
	return &Table{
		self:         self,
		rows:         make(map[raftid.Group]Row),
		local:        make(map[raftid.Group]Row),
		unsent:       make(map[raftid.Group]struct{}),
		needFullSync: make(map[uint32]bool),
		pending:      make(chan struct{}, 1),
		draining:     make(map[uint32]bool),
		faults:       make(map[uint32]Faults),
	}
}

// ApplyLocal records the leadership that a local replica reports. It does not block, so the
// replica's loop can call it.
func (t *Table) ApplyLocal(g raftid.Group, r Row) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if g == metadataGroup { // every node has a replica of it, so only watchers need to know
		t.wakeWatchersLocked()
		return
	}
	t.merge(t.self, g, r)
	if _, led := t.local[g]; led || uint32(r.Leader.Node()) == t.self {
		if was := t.local[g]; r.Ready && uint32(r.Leader.Node()) == t.self && (!was.Ready || was.Term != r.Term) {
			t.electionsWon++
		}
		t.local[g] = r
		if uint32(r.Leader.Node()) != t.self {
			t.local[g] = Row{Term: r.Term} // the new leader announces itself
		}
		t.unsent[g] = struct{}{}
		workqueue.Signal(t.pending)
	}
}

// ApplyRemote records the rows that a peer sent for the Raft groups that it leads or has led.
func (t *Table) ApplyRemote(from uint32, rows []GroupRow) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, r := range rows {
		t.merge(from, r.Group, r.Row)
	}
}

// merge stores a row unless it is outdated or the table is full.
func (t *Table) merge(from uint32, g raftid.Group, r Row) {
	known, ok := t.rows[g]
	if !ok && len(t.rows) >= rowsMax || ok && !r.supersedes(known, from) {
		return
	}
	t.rows[g] = r
	t.wakeWatchersLocked()
}

// supersedes reports whether r, reported by node from, replaces the known row.
func (r Row) supersedes(known Row, from uint32) bool {
	switch {
	case r.Term != known.Term:
		return r.Term > known.Term
	case uint32(r.Leader.Node()) == from || uint32(known.Leader.Node()) == from:
		return true
	}
	return known.Leader == 0 && r.Leader != 0
}

// NodeDown marks the partitions led by a node as leaderless, and drops its faults. If the node was
// only partitioned, it resends both when it reconnects.
func (t *Table) NodeDown(node uint32) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.faults, node)
	for g, r := range t.rows {
		if r.Ready && uint32(r.Leader.Node()) == node {
			r.Ready = false
			t.rows[g] = r
		}
	}
	t.wakeWatchersLocked()
}

// SetDraining records whether a node is shutting down.
func (t *Table) SetDraining(node uint32, draining bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if draining {
		t.draining[node] = true
	} else {
		delete(t.draining, node)
	}
}

// Draining reports whether a node has announced its shutdown.
func (t *Table) Draining(node uint32) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.draining[node]
}

// DropDeleted removes the rows of the Raft groups for which deleted returns true.
func (t *Table) DropDeleted(deleted func(group uint64) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, rows := range []map[raftid.Group]Row{t.rows, t.local} {
		for g := range rows {
			if deleted(uint64(g)) {
				delete(rows, g)
				delete(t.unsent, g)
			}
		}
	}
}

// ElectionsWon returns how often a local replica has become the ready leader of a partition.
func (t *Table) ElectionsWon() int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.electionsWon
}

// Pending returns a channel that receives a value when TakeUnsent has something to return. Only one
// goroutine may read it.
func (t *Table) Pending() <-chan struct{} { return t.pending }

// TakeUnsent returns and clears the rows to send to all peers, and the set of peers that need
// LocalRows instead.
func (t *Table) TakeUnsent() ([]GroupRow, map[uint32]bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	rows := make([]GroupRow, 0, len(t.unsent))
	for g := range t.unsent {
		rows = append(rows, GroupRow{g, t.local[g]})
	}
	clear(t.unsent)
	needFullSync := t.needFullSync
	t.needFullSync = make(map[uint32]bool)
	return rows, needFullSync
}

// LocalRows returns a row for every Raft group that this node has led since it started.
func (t *Table) LocalRows() []GroupRow {
	t.mu.Lock()
	defer t.mu.Unlock()
	rows := make([]GroupRow, 0, len(t.local))
	for g, r := range t.local {
		rows = append(rows, GroupRow{g, r})
	}
	return rows
}

// RequestFullSync makes the next TakeUnsent report that a peer needs all LocalRows.
func (t *Table) RequestFullSync(node uint32) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.needFullSync[node] = true
	workqueue.Signal(t.pending)
}

// WakeWatchers closes the channel from Changed, for related changes outside the table such as a
// topic deletion.
func (t *Table) WakeWatchers() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.wakeWatchersLocked()
}

func (t *Table) wakeWatchersLocked() {
	if t.changed != nil {
		close(t.changed)
		t.changed = nil
	}
}

// Changed returns a channel that is closed at the next change.
func (t *Table) Changed() <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.changed == nil {
		t.changed = make(chan struct{})
	}
	return t.changed
}

// Leadership returns the leader and ISR of a partition, as the local replica or the leader last
// reported them.
func (t *Table) Leadership(p *metadata.Partition) Leadership {
	t.mu.Lock()
	defer t.mu.Unlock()

	r := t.rows[raftid.Group(p.Group)]
	known := Leadership{Leader: -1, Epoch: int32(min(max(r.Term, 1), maxTerm)), InSync: p.Replicas}
	known.Offline, known.Corrupt = t.faultyLocked(p, Offline), t.faultyLocked(p, Corrupt)

	// Never send clients to a node without a replica, whatever it claims.
	if leader := r.Leader.Node(); r.Ready && slices.Contains(p.Replicas, leader) {
		known.Leader, known.Ready = leader, true
		// During a move, the leader's members may be ahead of or behind this node's metadata.
		known.InSync = slices.DeleteFunc(metadata.NodesOf(r.runningISR(p)), func(node int32) bool { return !slices.Contains(p.Replicas, node) })
	}
	return known
}

// Leader returns the node that leads a Raft group in its highest known term, or 0. Unlike Leadership,
// it includes a leader that is not known to be ready, such as one behind a broken link.
func (t *Table) Leader(g raftid.Group) (node int32, term batch.Term) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.rows[g]
	return r.Leader.Node(), r.Term
}

// maxTerm is the highest term that fits into Kafka's leader epoch.
const maxTerm = 1<<31 - 1

// runningISR returns the ISR without the followers that the metadata has given up. Their node is
// still up, so the leader counts them until they have lagged for replica.lag.time.max.ms.
func (r Row) runningISR(p *metadata.Partition) []raftid.Replica {
	if p.Settled() {
		return r.InSync
	}

	lost := p.Placement().Lost
	return slices.DeleteFunc(slices.Clone(r.InSync), func(id raftid.Replica) bool { return id != r.Leader && slices.Contains(lost, id) })
}
