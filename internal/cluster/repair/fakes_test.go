package repair

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/leadertable"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/pacing"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
	"github.com/oncemq/oncemq/internal/testutil/metatest"
	"github.com/oncemq/oncemq/internal/testutil/replicatest"
)

// fakeCluster has three nodes with a replica each of one partition. They have real files, but no
// Raft.
type fakeCluster struct {
	*metatest.Cluster
	t     *testing.T
	topic *metadata.Topic
	id    metadata.PartitionID
	nodes map[int32]*fakeNode
}

const group = raftid.Group(1)

// fakeNode implements Peers and Replicas, and has the parts that several others need.
type fakeNode struct {
	cluster *fakeCluster
	self    int32
	down    atomic.Bool
	replica raftid.Replica
	status  partition.Status

	disk    errfs.Faults
	cfg     raftlog.Config
	lines   logtest.Buffer
	leaders *leadertable.Table

	logs     Logs
	faults   *Faults
	reader   *Reader
	rebuilds *Rebuilder
	comparer *Comparer
}

func newFakeCluster(t *testing.T) *fakeCluster {
	c := &fakeCluster{Cluster: metatest.New(t, 3), t: t, nodes: map[int32]*fakeNode{}}
	c.topic = c.CreateTopic("payments", 1, 2, 3)
	c.id = metadata.PartitionID{Topic: c.topic.ID}
	for node := int32(1); node <= 3; node++ {
		c.nodes[node] = c.newNode(node)
	}
	return c
}

func (c *fakeCluster) newNode(self int32) *fakeNode {
	n := &fakeNode{cluster: c, self: self, leaders: leadertable.New(uint32(self))}
	n.cfg = c.CreateReplica(c.NewDir(errfs.Wrap(memfs.New(), &n.disk), self), c.topic)
	n.replica = n.cfg.Identity.Replica

	n.faults = NewFaults(FaultsConfig{
		Self: self, Logs: &n.logs, Replicas: n, Leaders: n.leaders, Peers: n.Peers, Notify: n.notify,
		Wake: func(raftid.Group) {}, Logger: n.lines.Logger(), Fatal: n.fatal,
	})
	n.reader = NewReader(&n.logs, n.faults, pacing.New(pacing.Config{Now: time.Now, After: time.After}), n.fatal)
	n.rebuilds = NewRebuilder(RebuilderConfig{
		Self: self, Replicas: n, Leaders: n.leaders, Up: n.Up, Execute: c.Execute, Logger: n.lines.Logger(),
		LatestView: func() (*metadata.View, error) { return c.View(), nil },
	})
	n.comparer = NewComparer(ComparerConfig{
		Self: self, Logs: &n.logs, Faults: n.faults, Rebuilds: n.rebuilds, Replicas: n, Peers: n, View: c.View,
	})

	log, _, err := n.logs.OpenVerified(c.t.Context(), n.cfg)
	c.check(err)
	c.t.Cleanup(func() { _ = log.Close() })
	n.logs.Opened(n.cfg, n.lines.Logger(), log, nil)
	n.faults.Watch(n.stored().suspect())

	for offset := range batch.Offset(5) {
		data := replicatest.Batch(7, 0, batch.Sequence(offset), 1, fmt.Append(nil, "record ", offset))
		binary.BigEndian.PutUint64(data, uint64(offset))
		binary.BigEndian.PutUint32(data[12:], 1) // the term
		c.check(log.Segments().Append([]seglog.Entry{{Kind: seglog.KindBatch, Term: 1, Data: data}}))
	}
	c.check(log.Segments().Sync())
	return n
}

func (c *fakeCluster) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (n *fakeNode) fatal(err error) { n.cluster.t.Error("fatal:", err) }

func (n *fakeNode) stored() *storedLog { return n.logs.get(group) }

// corrupt changes a byte of the record at an offset.
func (n *fakeNode) corrupt(offset int) {
	segment := n.stored().log.Segments().Segments()[0]
	file, err := n.cfg.FS.Open(filepath.Join(n.cfg.Dir, fmt.Sprintf("%020d.log", segment.First)))
	n.cluster.check(err)

	content := make([]byte, 4096)
	_, _ = file.ReadAt(content, 0) // the file may be shorter
	_, err = file.WriteAt([]byte("x"), int64(strings.Index(string(content), fmt.Sprint("record ", offset))))
	n.cluster.check(errors.Join(err, file.Close()))
}

// learnLeader records that the first of the nodes leads, and that all of them are in sync.
func (n *fakeNode) learnLeader(inSync ...int32) {
	row := leadertable.Row{Leader: n.cluster.nodes[inSync[0]].replica, Term: 1, Ready: true}
	for _, node := range inSync {
		row.InSync = append(row.InSync, n.cluster.nodes[node].replica)
	}
	n.leaders.ApplyRemote(uint32(inSync[0]), []leadertable.GroupRow{{Group: group, Row: row}})
}

func (n *fakeNode) ReplicaID(metadata.PartitionID) raftid.Replica { return n.replica }

func (n *fakeNode) Status(metadata.PartitionID) (partition.Status, bool) {
	return n.status, n.replica != 0
}

func (n *fakeNode) Up(node int32) bool { return !n.cluster.nodes[node].down.Load() }

func (n *fakeNode) Peers() (others []transport.Peer) {
	for node := range n.cluster.nodes {
		if node != n.self {
			others = append(others, transport.Peer{ID: transport.NodeID(node)})
		}
	}
	return others
}

func (n *fakeNode) notify(peer transport.NodeID, body []byte) bool {
	if !n.Up(int32(peer)) {
		return false
	}
	n.cluster.nodes[int32(peer)].faults.Receive(uint32(n.self), body)
	return true
}

func (n *fakeNode) Call(_ context.Context, node int32, method uint8, request []byte) ([]byte, error) {
	other := n.cluster.nodes[node]
	if !n.Up(node) {
		return nil, transport.ErrNotConnected
	}
	if method == peercall.CompareProducers {
		return other.comparer.Serve(request)
	}

	noAside := func(raftid.Group) (string, raftid.Replica, bool) { return "", 0, false }
	loan, err := Lender{Logs: &other.logs, FindAside: noAside}.Serve(method, request)
	if err != nil {
		return nil, &transport.RemoteError{}
	}
	return loan, nil
}

// runFor runs tasks for a while of virtual time, and waits for their end.
func runFor(t *testing.T, d time.Duration, tasks ...func(context.Context)) {
	ctx, cancel := context.WithTimeout(t.Context(), d+time.Millisecond) // not at the instant of a tick
	defer cancel()

	var running sync.WaitGroup
	for _, task := range tasks {
		running.Go(func() { task(ctx) })
	}
	running.Wait()
}
