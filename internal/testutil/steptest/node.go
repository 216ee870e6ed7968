package steptest

import (
	"errors"
	"log/slog"
	"path/filepath"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// Dir is the Raft group's directory on each disk.
const Dir = "data/groups/7"

// Replica is a state machine that runs on a raftgroup.Loop.
type Replica interface {
	raftgroup.Member
	Close() error
}

// Node is a machine with a disk and at most one running replica.
type Node struct {
	ID      int // from 1
	FS      *memfs.FS
	Frozen  bool // the disk is stalled
	Stopped bool // the process is not running

	// Scheduler, if not nil, gets the ticks instead of the replica.
	Scheduler *raftgroup.Scheduler
	// Jobs are the background jobs, which run after the next turn and flush.
	Jobs []func()
	// OtherWork, if not nil, runs before Jobs, and reports whether it has done anything.
	OtherWork func() bool

	// Each start replaces these.
	Log      *raftlog.Log
	Flushers *raftlog.Flushers
	Backlog  *raftgroup.BacklogBudget
	Step     func() bool // runs a turn of the replica; a test may wrap it
	State    *statefile.File
	replica  Replica

	cluster *Cluster
	open    func(raftgroup.Config) Replica
	disks   int // how often the disk was replaced
}

// AddNode adds a stopped node with an empty disk. Each start of the node calls open.
func (c *Cluster) AddNode(open func(raftgroup.Config) Replica) *Node {
	n := &Node{ID: len(c.nodes) + 1, FS: memfs.New(), Stopped: true, cluster: c, open: open}
	c.nodes = append(c.nodes, n)
	return n
}

// ReplicaOf returns the ID of the replica on a node's first disk.
func ReplicaOf(node int) raftid.Replica { return raftid.Replica(node)<<32 | 1 }

// ReplicaID returns the ID of the replica on the node's current disk.
func (n *Node) ReplicaID() raftid.Replica { return ReplicaOf(n.ID) + raftid.Replica(n.disks) }

// Identity returns the identity of the node's log.
func (n *Node) Identity() seglog.Identity {
	return seglog.Identity{Cluster: [16]byte{1}, Group: 7, Replica: n.ReplicaID(), Topic: [16]byte{2}}
}

// Start opens the node's files, creating them if needed, and its replica. Node 1 campaigns first.
func (n *Node) Start() {
	c := n.cluster
	c.T.Helper()
	n.openFiles()

	n.Flushers = raftlog.NewFlushers(0, n.State, raftlog.Events{
		Fatal: func(err error) { c.T.Errorf("node %d: fatal: %v", n.ID, err) },
		Full:  func(error) {},
	})
	n.Backlog = &raftgroup.BacklogBudget{Limit: 1 << 30}
	n.replica = n.open(raftgroup.Config{
		Log:       n.Log,
		Flushers:  n.Flushers,
		Backlog:   n.Backlog,
		Clock:     c.Clock,
		After:     c.After,
		Logger:    slog.New(slog.DiscardHandler),
		Peers:     n,
		Preferred: n.ID == 1,
		Stepped:   func(step func() bool) { n.Step = step },
	})
	n.Stopped = false
}

func (n *Node) openFiles() {
	c := n.cluster
	c.T.Helper()
	identity := n.Identity()
	boot := [16]byte{1}

	c.must(n.FS.MkdirAll("data/groups"))
	state, _, err := statefile.Open(n.FS, "data", boot)
	if errors.Is(err, statefile.ErrNotExist) {
		node := statefile.NodeIdentity{Cluster: identity.Cluster, Node: uint32(n.ID)}
		state, err = statefile.Create(n.FS, "data", node, boot)
	}
	c.must(err)
	n.State = state

	cfg := raftlog.Config{
		FS:           n.FS,
		Dir:          Dir,
		Identity:     identity,
		State:        state,
		Sections:     sections.Schema,
		SameBoot:     true,
		SegmentBytes: c.SegmentBytes,
	}
	if c.Wrap != nil {
		cfg.FS = c.Wrap(n.ID, n.FS)
	}
	if _, exists := state.Group(identity.Group); !exists {
		base := snapshot.Snapshot{Cluster: identity.Cluster, Group: identity.Group, Index: 1, Term: 1}
		base.Body = c.InitialState
		for voter := 1; voter <= c.Founders; voter++ {
			base.Members.Voters = append(base.Members.Voters, uint64(ReplicaOf(voter)))
		}
		c.must(raftlog.CreateGroup(cfg, base))
	}

	n.Log, _, err = raftlog.OpenGroup(cfg)
	c.must(err)
	c.must(state.FinishRecovery())
}

// work runs a turn, a flush and the waiting jobs, and reports whether there was any of them.
func (n *Node) work() bool {
	some := n.Step()
	if !n.Frozen && !n.Stopped { // a fault may have struck in the turn
		some = n.Flushers.Step() || some
	}
	if n.OtherWork != nil {
		some = n.OtherWork() || some
	}

	jobs := n.Jobs
	n.Jobs = nil
	for _, job := range jobs {
		job()
	}
	return some || len(jobs) > 0
}

func (n *Node) tick() {
	n.Flushers.Tick()
	if n.Scheduler == nil {
		n.replica.Tick()
		return
	}

	var live []raftgroup.LivePeer
	for _, other := range n.cluster.nodes {
		if other != n && n.reaches(other) {
			live = append(live, raftgroup.LivePeer{Node: uint32(other.ID)})
		}
	}
	n.Scheduler.Tick(live, 0)
}

// TransferTo has the leader n transfer its leadership, and waits until the followers know of it.
func (n *Node) TransferTo(next *Node) {
	n.cluster.T.Helper()
	n.cluster.Until("the transfer", func() bool {
		n.replica.TransferLeadership(next.ReplicaID()) // a replica that has just returned may be passed over
		return next.replica.Leadership().Ready
	})
	n.cluster.Advance(500 * time.Millisecond)
}

// Kill ends the node's process; written data survives. With notify, the other nodes notice
// immediately.
func (n *Node) Kill(notify bool) {
	c := n.cluster
	n.Stopped = true
	n.FS = n.FS.KillClone()
	c.Net = slices.DeleteFunc(c.Net, func(p Packet) bool { return p.From == n.ID })

	for _, other := range c.nodes {
		if notify && !other.Stopped {
			other.replica.ReportNodeDown(uint32(n.ID))
		}
	}
}

// CutPower stops a running node, which loses what it has not synced.
func (n *Node) CutPower() {
	if n.Stopped {
		return
	}

	// A broker syncs these directories before it opens its node.
	fs := n.FS
	n.cluster.must(errors.Join(fs.SyncDir("."), fs.SyncDir("data")))

	n.Kill(false)
	n.FS = fs.CrashClone(0, nil)
	n.Jobs = nil
}

// ReplaceDisk stops the node and gives it an empty disk, and so a new replica ID.
func (n *Node) ReplaceDisk() {
	n.Kill(true)
	n.FS = memfs.New()
	n.Jobs = nil
	n.replica = nil
	n.disks++
}

// FlipByte changes one bit of a file in Dir. A second call restores it.
func (n *Node) FlipByte(name string, position int64) {
	file, err := n.FS.Open(filepath.Join(Dir, name))
	n.cluster.must(err)

	b := make([]byte, 1)
	_, readErr := file.ReadAt(b, position)
	b[0] ^= 1
	_, err = file.WriteAt(b, position)
	n.cluster.must(errors.Join(readErr, err, file.Close()))
}
