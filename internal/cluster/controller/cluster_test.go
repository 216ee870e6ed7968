package controller

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/replicatest"
)

// metadataCluster is three replicas of the metadata group, stepped by the test.
type metadataCluster struct {
	t     *testing.T
	clock *replicatest.Clock
	nodes []*metadataNode
	off   int // the partitioned node, or 0
}

type metadataNode struct {
	testHost
	c        *metadataCluster
	n        int
	m        *Controller
	log      *raftlog.Log
	state    *statefile.File
	flushers *raftlog.Flushers
	step     func() bool
	jobs     []func()
	notified []string
}

func newMetadataCluster(t *testing.T) *metadataCluster {
	c := &metadataCluster{t: t, clock: replicatest.NewClock()}
	for n := 1; n <= 3; n++ {
		node := &metadataNode{c: c, n: n}
		fs := memfs.New()
		must(t, fs.MkdirAll("data/groups"))
		var err error
		node.state, err = statefile.Create(fs, "data", statefile.NodeIdentity{Cluster: testCluster, Node: uint32(n)}, [16]byte{1})
		must(t, err)
		cfg := raftlog.Config{
			FS: fs, Dir: "data/groups/0", State: node.state, SameBoot: true, SegmentBytes: segmentBytes,
			Identity: seglog.Identity{Cluster: testCluster, Replica: replicaOf(n), Partition: -1},
		}
		voters := []uint64{uint64(replicaOf(1)), uint64(replicaOf(2)), uint64(replicaOf(3))}
		must(t, raftlog.CreateGroup(cfg, snapshot.Snapshot{
			Cluster: testCluster, Index: 1, Term: 1, Members: snapshot.Members{Voters: voters}, Body: metadata.New().AppendTo(nil),
		}))
		node.log, _, err = raftlog.OpenGroup(cfg)
		must(t, err)
		node.flushers = raftlog.NewFlushers(0, node.state, raftlog.Events{Fatal: func(err error) { t.Error(err) }, Full: func(error) {}})
		node.m, err = Open(replicaOf(n), raftgroup.Config{
			Log: node.log, Flushers: node.flushers, Clock: c.clock, Logger: quiet(), Host: node, Peers: node,
			Preferred: n == 1, Stepped: func(step func() bool) { node.step = step },
		}, Listener{
			Topic:   func(topic *metadata.Topic) { node.notified = append(node.notified, topic.Name) },
			Deleted: func(topic *metadata.Topic) { node.notified = append(node.notified, "deleted "+topic.Name) },
			Nodes:   func(*metadata.View) {},
		})
		must(t, err)
		c.nodes = append(c.nodes, node)
	}
	return c
}

// Send implements raftgroup.Peers.
func (n *metadataNode) Send(_ raftid.Group, messages []*pb.Message) {
	for _, m := range messages {
		to := int(m.GetTo() >> 32)
		arrives := n.c.off != to && n.c.off != n.n
		if arrives {
			n.c.nodes[to-1].m.Receive(proto.Clone(m).(*pb.Message))
		}
		if m.GetType() == pb.MsgSnap {
			n.m.ReportSnapshot(raftid.Replica(m.GetTo()), arrives)
		}
	}
}

// Background implements raftgroup.Host.
func (n *metadataNode) Background(job func()) { n.jobs = append(n.jobs, job) }

func (c *metadataCluster) until(what string, so func() bool) {
	c.t.Helper()
	for range 8000 {
		for some := true; some; {
			some = false
			for _, n := range c.nodes {
				some = n.step() || some
				some = n.flushers.Step() || some
				for _, job := range n.jobs {
					job()
				}
				some = some || len(n.jobs) > 0
				n.jobs = nil
			}
		}
		if so() {
			return
		}
		c.clock.Advance(100 * time.Millisecond)
		for _, n := range c.nodes {
			n.flushers.Tick()
			n.m.Tick()
		}
	}
	c.t.Fatalf("timed out waiting for %s", what)
}

func (c *metadataCluster) leader() (leader *metadataNode) {
	c.t.Helper()
	c.until("a leader", func() bool {
		for _, n := range c.nodes {
			if n.n != c.off && n.m.Leadership().Ready {
				leader = n
			}
		}
		return leader != nil
	})
	return leader
}

// apply applies a command through the leader.
func (c *metadataCluster) apply(command metadata.Command) {
	c.t.Helper()
	p, err := c.leader().m.submit(command, 0)
	must(c.t, err)
	c.until("the outcome", func() bool { return len(p.done) > 0 })
	if o := <-p.done; o.err != nil || o.result.Rejected != nil {
		c.t.Fatalf("%+v: %+v", command, o)
	}
}

// A deposed leader's truncated proposal fails with ErrLeadershipLost. After a long partition the
// replica gets a snapshot, and its Listener gets the topics created and deleted in the meantime.
func TestDeposedLeaderCatchesUpBySnapshot(t *testing.T) {
	c := newMetadataCluster(t)
	c.apply(&metadata.CreateCluster{ID: testCluster, FirstProducerIDBlock: 100})
	c.apply(registerCommand(0))
	c.apply(topicCommand(0))
	old := c.leader()
	c.off = old.n
	lost, err := old.m.submit(topicCommand(1), 0)
	must(t, err)
	next := c.leader()
	c.apply(&metadata.DeleteTopic{Name: "topic-0", ID: topicCommand(0).ID})
	for i := range 5 {
		c.apply(topicCommand(i + 2))
	}
	for range 2 {
		next.m.loop.Post(func(time.Time) { next.m.sm.raft.RequestRoll() })
		c.apply(registerCommand(uint32(next.m.Applied())))
	}
	next.m.ScheduleMaintenance(raftgroup.TaskRetrySnapshots)
	deletable := c.clock.Now()
	c.until("the catch-up timeout", func() bool { return c.clock.Now().Sub(deletable) > replicatest.CatchUpTimeout })
	c.until("old segments to be deleted", func() bool { return next.log.Segments().FirstIndex() > old.m.sm.raft.LastIndex() })
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := old.m.WaitApplied(ctx, next.m.Applied()); !errors.Is(err, context.Canceled) {
		t.Fatalf("WaitApplied = %v, want context.Canceled", err)
	}
	c.off = 0
	c.until("the replica to catch up", func() bool { return old.m.Applied() == next.m.Applied() })
	must(t, old.m.WaitApplied(t.Context(), next.m.Applied()))
	if o := <-lost.done; !errors.Is(o.err, raftgroup.ErrLeadershipLost) {
		t.Fatalf("truncated proposal = %+v, want ErrLeadershipLost", o)
	}
	want := []string{"topic-0", "deleted topic-0"}
	for i := range 5 {
		want = append(want, fmt.Sprint("topic-", i+2))
	}
	for _, n := range c.nodes {
		if !slices.Equal(n.notified, want) || !bytes.Equal(n.m.sm.state.AppendTo(nil), next.m.sm.state.AppendTo(nil)) {
			t.Errorf("node %d: unexpected state or notifications %v", n.n, n.notified)
		}
	}
	for _, n := range c.nodes {
		for n.flushers.Step() {
		}
		must(t, n.m.Close())
		n.flushers.Close()
		must(t, n.state.Close())
	}
}
