//go:build integration

package node_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/admission"
	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// nodesOf returns the confirmed nodes of n's cluster as text.
func nodesOf(t *testing.T, n *nodetest.Node) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := n.Metadata().ConfirmRetrying(ctx); err != nil {
		t.Fatal(err)
	}
	return fmt.Sprint(n.Topics().Nodes())
}

// Nodes that join at once get different IDs. A node keeps its ID over a restart without any list.
func TestJoinAddsNodes(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		c.Create(1, nodetest.NewTopic("payments", 1, 3))
		disk := memfs.New()
		fourth := c.Launch(disk, node.Config{PeerAddress: "node4:9192", Join: []string{"nobody:9192", c.Address(2)}, ClusterID: c.Node(1).ClusterID()})
		defer fourth.Stop()
		if _, ok := fourth.WantNode(4).Topics().ByName("payments"); !ok {
			t.Error("the new node does not know the topic")
		}
		unlisted := c.Launch(memfs.New(), node.Config{PeerAddress: "node5:9192", Founders: c.Founders(), Join: []string{"node4:9192"}})
		defer unlisted.Stop()
		other := c.Launch(memfs.New(), node.Config{PeerAddress: "node6:9192", Join: c.Founders()[2:]})
		defer other.Stop()
		if !unlisted.Ended() || !other.Ended() || errors.Join(unlisted.Err, other.Err) != nil || unlisted.Node.NodeID()+other.Node.NodeID() != 5+6 {
			t.Fatalf("nodes = %s, want 1 to 6", nodesOf(t, c.Node(1)))
		}
		named := c.Launch(memfs.New(), node.Config{PeerAddress: "node9:9192", Join: c.Founders(), NodeID: 9})
		defer named.Stop()
		named.WantNode(9)

		fourth.Stop()
		c.Launch(disk, node.Config{}).WantError(bootstrap.ErrFounders, "must be started with --peer-listen")
		c.Launch(disk, node.Config{PeerAddress: "node4:9192", NodeID: 5}).WantError(bootstrap.ErrJoin, "belongs to node 4")
		again := c.Launch(disk, node.Config{PeerAddress: "node4:9192"})
		defer again.Stop()
		again.WantNode(4)
	})
}

// A rejected node changes nothing in the cluster, and a used directory stays usable.
func TestJoinIsRejected(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		before := nodesOf(t, c.Node(1))
		const address = "node4:9192"
		foreignDisk := memfs.New()
		foreign := c.Launch(foreignDisk, node.Config{PeerAddress: "foreign:9192", Founders: []string{"foreign:9192"}})
		defer foreign.Stop()
		foreignID := foreign.WantNode(1).ClusterID()

		empty := memfs.New()
		c.Launch(empty, node.Config{PeerAddress: address}).WantError(bootstrap.ErrFounders, "needs --founders or --join")
		c.Launch(empty, node.Config{PeerAddress: address, Join: []string{address}}).WantError(bootstrap.ErrJoin, "another node")
		c.Launch(empty, node.Config{PeerAddress: address, Join: c.Founders(), ClusterID: foreignID}).WantError(bootstrap.ErrJoin, "--cluster-id is")
		c.Launch(empty, node.Config{PeerAddress: address, Join: []string{c.Address(1), "foreign:9192"}}).WantError(bootstrap.ErrJoin, "one cluster")
		if !bootstrap.IsEmpty(empty, nodetest.Config.Dir) {
			t.Error("a rejected node has left an identity")
		}
		c.Launch(empty, node.Config{PeerAddress: address, Join: c.Founders(), NodeID: 2}).WantError(bootstrap.ErrJoin, "node 2 (node2:9192) is connected")
		c.Launch(empty, node.Config{}).WantError(bootstrap.ErrJoin, "was started with --join")
		c.Launch(empty, node.Config{PeerAddress: address, Founders: []string{address, c.Address(1)}}).WantError(bootstrap.ErrJoin, "add a node with --join")

		foreign.Stop()
		c.Launch(foreignDisk, node.Config{PeerAddress: address, Join: c.Founders()}).WantError(bootstrap.ErrJoin, "join with an empty directory")
		again := c.Launch(foreignDisk, node.Config{})
		defer again.Stop()
		again.WantNode(1)

		c.Kill(3)
		c.Launch(memfs.New(), node.Config{PeerAddress: c.Address(3), Join: c.Founders(), NodeID: 7}).WantError(bootstrap.ErrJoin, "node 3 has the peer address")
		if after := nodesOf(t, c.Node(1)); after != before {
			t.Errorf("nodes = %s, want %s", after, before)
		}
	})
}

// A node that only the asked member cannot reach is not silent.
func TestNodeConnectedToAnyPeerIsNotReplaced(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		defer c.Net.Hold(c.Address(1), c.Address(3))()
		defer c.Net.Hold(c.Address(3), c.Address(1))()
		nodetest.Eventually(t, "node 1 loses node 3", func() bool { return !c.Node(1).Up(3) })
		c.Launch(memfs.New(), node.Config{PeerAddress: "node4:9192", Join: c.Addresses(1), NodeID: 3}).WantError(bootstrap.ErrNodeRunning, "node 3")
	})
}

func TestJoinWithoutMemberWaits(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 0)
		both := []string{"a:9192", "b:9192", "c:9192"}
		a, b := c.Launch(memfs.New(), node.Config{PeerAddress: both[0], Join: both}), c.Launch(memfs.New(), node.Config{PeerAddress: both[1], Join: both})
		defer a.Stop()
		defer b.Stop()
		a.WantWaiting("b:9192: this node has not joined a cluster yet; c:9192: no response")
	})
}

// awaitVoters waits until a topic's first partition and the metadata group have finished moving,
// and each has the given number of voters.
func awaitVoters(t *testing.T, n *nodetest.Node, topic *metadata.Topic, partitionVoters, metadataVoters int) {
	t.Helper()
	for id, want := range map[metadata.PartitionID]int{{Topic: topic.ID}: partitionVoters, metadata.MetadataGroup: metadataVoters} {
		nodetest.Eventually(t, fmt.Sprintf("%d voters of %v", want, id), func() bool {
			p, _ := n.Topics().Placement(id)
			return p.Settled() && len(p.Voters) == want
		})
	}
}

// Each disk in turn is replaced with the same flags, and the last at another address. The producer
// state survives, although no original disk is left.
func TestEmptiedDisksAreReplaced(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		topic := c.Create(1, nodetest.NewTopic("payments", 1, 3))
		id := nodetest.ProducerID(t, c.Node(1))
		for _, nodeID := range nodetest.IDs(1, 3) {
			if a := nodetest.ProduceAt(t, c.Node(c.Leader(topic, 0)), topic, 0, id, nodeID-1); a.Err != nil {
				t.Fatal(a.Err)
			}
			old := c.Node(nodeID).Parts().Dir.Identity.Disk()
			c.Kill(nodeID)
			flags := node.Config{PeerAddress: c.Address(nodeID), Founders: c.Founders()}
			if nodeID == 3 {
				flags = node.Config{PeerAddress: "moved:9192", Join: c.Founders(), NodeID: 3}
			}
			s := c.Launch(memfs.New(), flags)
			defer s.Cancel()
			n := s.WantNode(nodeID)
			c.Set(nodeID, n)
			if !n.Topics().DiskRetired(old) || len(n.Topics().Nodes()) != 3 {
				t.Fatalf("nodes = %s, want three without disk %x", nodesOf(t, n), old)
			}
			awaitVoters(t, n, topic, 3, 3)
		}
		for i := range int32(3) {
			if a := nodetest.ProduceAt(t, c.Node(c.Leader(topic, 0)), topic, 0, id, i); a.Err != nil || int32(a.Base) != i {
				t.Errorf("retry of batch %d: %+v", i, a)
			}
		}
	})
}

// The only replica of a partition is not given up without an operator.
func TestDiskWithOnlyReplicaIsNotReplaced(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		c.Create(1, nodetest.NewTopic("scratch", 3, 1))
		c.Kill(3)
		s := c.Launch(memfs.New(), node.Config{PeerAddress: c.Address(3), Founders: c.Founders()})
		defer s.Stop()
		s.WantWaiting("scratch")
		if err := c.Node(1).DeleteTopic(t.Context(), c.AwaitTopic(1, "scratch")); err != nil {
			t.Fatal(err)
		}
		s.WantNode(3)
	})
}

// Neither of two emptied disks is admitted, and they create no cluster. Putting one back is enough.
func TestTwoEmptiedDisksWait(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		c.Kill(1)
		c.Kill(2)
		first := c.Launch(memfs.New(), node.Config{PeerAddress: c.Address(1), Founders: c.Founders()})
		defer first.Stop()
		second := c.Launch(memfs.New(), node.Config{PeerAddress: c.Address(2), Founders: c.Founders()})
		defer second.Stop()
		first.WantWaiting("put one back or run `oncemq cluster recover`")
		second.WantWaiting("put one back or run `oncemq cluster recover`")
		second.Stop()
		if err := c.Start(2); err != nil {
			t.Fatal(err)
		}
		if got := first.WantNode(1).ClusterID(); got != c.Node(3).ClusterID() {
			t.Errorf("cluster = %s, want %s", got, c.Node(3).ClusterID())
		}
	})
}

func TestEmptiedSoleFounderCreatesNoSecondCluster(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 0)
		flags := node.Config{PeerAddress: "a:9192", Founders: []string{"a:9192"}}
		founder := c.Launch(memfs.New(), flags)
		defer founder.Stop()
		n := founder.WantNode(1)
		for i, address := range []string{"b:9192", "c:9192"} {
			joiner := c.Launch(memfs.New(), node.Config{PeerAddress: address, Join: flags.Founders})
			defer joiner.Stop()
			joiner.WantNode(int32(i) + 2)
		}
		nodetest.Eventually(t, "three voters", func() bool { return len(n.MetadataVoters()) == 3 })
		cluster, disk := n.ClusterID(), memfs.New()
		founder.Stop()
		nodetest.Advance(time.Minute) // the others dial at their lowest rate
		c.Launch(disk, flags).WantError(bootstrap.ErrJoin, "add --join")
		flags.Join = []string{"b:9192"}
		replaced := c.Launch(disk, flags)
		defer replaced.Stop()
		if got := replaced.WantNode(1).ClusterID(); got != cluster {
			t.Errorf("cluster ID = %s, want %s", got, cluster)
		}
	})
}

// One command line creates a cluster and adds a node. When all founders are emptied, they find that
// node and create no second cluster, even after it has stopped.
func TestEmptiedFoundersAskTheJoinAddresses(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 0)
		all := []string{"a:9192", "b:9192", "c:9192", "d:9192", "e:9192"}
		launch := func(i int) *nodetest.Starting {
			return c.Launch(memfs.New(), node.Config{PeerAddress: all[i], Founders: all[:3], Join: all})
		}
		nodes := []*nodetest.Starting{launch(0), launch(1), launch(2), launch(3)}
		defer func() {
			for _, s := range nodes {
				s.Stop()
			}
		}()
		for i, s := range nodes {
			s.WantNode(int32(i) + 1)
		}
		for _, s := range nodes[:3] {
			s.Stop()
		}
		nodes[0], nodes[1], nodes[2] = launch(0), launch(1), launch(2)
		nodes[0].WantWaiting("oncemq cluster recover")
		nodes[3].Stop()
		nodes[0].WantWaiting("no member found")
	})
}

func TestSingleNodeGrowsToThree(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 0)
		disk := memfs.New()
		alone := nodetest.Open(t, disk, 0)
		topic := nodetest.Create(t, alone, "payments", 1)
		nodetest.Close(t, alone)

		first := c.Launch(disk, node.Config{PeerAddress: "a:9192"})
		defer first.Stop()
		first.WantNode(1)
		second := c.Launch(memfs.New(), node.Config{PeerAddress: "b:9192", Join: []string{"a:9192"}})
		defer second.Stop()
		second.WantNode(2)
		third := c.Launch(memfs.New(), node.Config{PeerAddress: "c:9192", Join: []string{"b:9192"}})
		defer third.Stop()
		awaitVoters(t, third.WantNode(3), topic, 1, 3)

		first.Stop()
		nodesOf(t, second.Node) // the two others are a majority
		c.Launch(disk, node.Config{}).WantError(bootstrap.ErrFounders, "must be started with --peer-listen")
	})
}

// failFrom fails a disk operation and all later ones.
type failFrom struct {
	op   int64
	seen atomic.Int64
}

func (f *failFrom) Inject(op errfs.Op) error {
	if f.seen.Add(1) > f.op {
		return errfs.EIO.Inject(op)
	}
	return nil
}

func (f *failFrom) String() string { return fmt.Sprint("from ", f.op) }

// An applicant loses power at each of its disk operations in turn, until it has stored its
// admission. The cluster admits its directory once.
func TestAdmissionSurvivesCrashes(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		c.Kill(3)
		rng := rand.New(rand.NewPCG(1, 2))
		for i, flags := range []node.Config{{PeerAddress: c.Address(3), Founders: c.Founders()}, {PeerAddress: "node4:9192", Join: c.Founders()}} {
			disk := memfs.New()
			for op := int64(0); ; op++ {
				if identity, err := bootstrap.ReadIdentity(disk, nodetest.Config.Dir); err == nil && identity.Bootstrapped() {
					break
				}
				s := c.Launch(errfs.Wrap(disk, &failFrom{op: op}), flags)
				s.Ended()
				s.Stop()
				disk = disk.CrashClone(50, rng)
			}
			s := c.Launch(disk, flags)
			defer s.Stop()
			// Each admission takes one incarnation, since there are no partitions.
			if got, want := s.WantNode(int32(i)+3).Parts().Dir.Identity.Admitted(), uint32(i)+2; got != want {
				t.Errorf("admitted at incarnation %d, want %d", got, want)
			}
		}
	})
}

// A replica whose node runs does not stand in for an unmounted volume while it is offline or
// corrupt.
func TestDiskIsNotReplacedBesideFaultyReplica(t *testing.T) {
	t.Parallel()
	for _, offline := range []bool{true, false} {
		nodetest.RunCorruptible(t, func(t *testing.T, c *nodetest.Corruptible) {
			c.StopAll()
			disk := c.Disk(2)
			if logs := nodetest.FilesOf(t, disk, 1, ".log"); offline {
				nodetest.RewriteFile(t, disk, logs[len(logs)-1], func(b []byte) []byte { b[len(b)-1] ^= 1; return b })
			} else {
				c.FailPatches(2)
			}
			first := c.Launch(c.Disk(1), node.Config{PeerAddress: c.Address(1), Founders: c.Founders()})
			defer first.Cancel()
			if err := c.Start(2); err != nil {
				t.Fatal(err)
			}
			c.Set(1, first.WantNode(1))
			if !offline {
				c.AwaitLeader(1)
				_ = nodetest.ReadAt(c.Node(2), c.Topic, nodetest.FlipFirstRecord(t, disk, 0))
				c.AwaitFaults(nil, []int32{2})
			}
			empty := c.Launch(memfs.New(), node.Config{PeerAddress: c.Address(3), Founders: c.Founders()})
			defer empty.Stop()
			empty.WantWaiting("its replica on node 2 is online and intact")
			empty.Stop()
			if err := c.Start(3); err != nil {
				t.Fatalf("start on the old disk: %v", err)
			}
			if offline {
				c.AwaitRebuilt(2)
			}
			c.Produce(1)
		})
	}
}

// A node has moved to the address of a dead one, so that address names neither.
func TestSharedAddressNeedsNodeID(t *testing.T) {
	nodetest.InCluster(t, 5, func(t *testing.T, c *nodetest.Cluster) {
		c.Kill(4)
		c.Stop(5)
		flags := node.Config{PeerAddress: c.Address(4), Join: c.Addresses(1, 2, 3)}
		moved := c.Launch(c.Disk(5), flags)
		moved.WantNode(5)
		moved.Stop()
		c.Launch(memfs.New(), flags).WantError(bootstrap.ErrJoin, "nodes 4,5 have the peer address")
		flags.NodeID = 5
		replaced := c.Launch(memfs.New(), flags)
		defer replaced.Stop()
		replaced.WantNode(5)
	})
}

// Two applications overlap. The slower one has judged the old disk when the other's is admitted.
func TestOvertakenApplicationRetiresNoNewDisk(t *testing.T) {
	t.Parallel()
	nodetest.WithMovingPartition(t, []int32{1}, func(t *testing.T, m *nodetest.MovingPartition) {
		n := m.Node(1)
		m.Stop(2)
		m.MoveTo(2)
		old := n.Topics()
		m.MoveTo()
		m.ReturnEmpty(2)
		admitted, _ := n.Topics().Node(2)
		slower := n.NewAdmitter()
		slower.Metadata = &firstView{Metadata: slower.Metadata, first: old}
		slower.RunningNodes = func(context.Context) (map[int32]bool, error) { return nil, nil }
		_, err := slower.Admit(t.Context(), bootstrap.Application{Disk: [16]byte{1}, Address: admitted.Address})
		if n.Topics().DiskRetired(admitted.Disk) || err == nil || err.Error() != "another disk was admitted at the same time" {
			t.Errorf("Admit on outdated metadata = %v, want a refusal that leaves the new disk alone", err)
		}
	})
}

// firstView returns an outdated view once.
type firstView struct {
	admission.Metadata
	first *metadata.View
}

func (m *firstView) View() *metadata.View {
	view := cmp.Or(m.first, m.Metadata.View())
	m.first = nil
	return view
}
