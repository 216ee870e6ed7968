package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/admission"
	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
)

// starting is a call of Open in the background.
type starting struct {
	t       *testing.T
	cancel  context.CancelFunc
	waiting atomic.Value // the last reason given to OnWaiting
	done    chan struct{}
	node    *Node
	err     error
}

// launch opens a node that the testCluster does not manage. Of flags, it uses the cluster's fields.
// The test must call stop.
func (c *testCluster) launch(fs vfs.FS, flags Config) *starting {
	ctx, cancel := context.WithCancel(c.t.Context())
	s := &starting{t: c.t, cancel: cancel, done: make(chan struct{})}
	s.waiting.Store("")
	cfg, e := config, env(c.t, fs, 0)
	cfg.PeerAddress, cfg.Founders, cfg.Join, cfg.NodeID, cfg.ClusterID = flags.PeerAddress, flags.Founders, flags.Join, flags.NodeID, flags.ClusterID
	if flags.Settings.Retention != 0 {
		cfg.Settings.Retention = flags.Settings.Retention
	}
	cfg.OnWaiting = func(reason string) { s.waiting.Store(reason) }
	if cfg.PeerAddress != "" {
		c.net.Reconnect(cfg.PeerAddress)
		cfg.PeerListener, e.Dial = c.net.Listen(cfg.PeerAddress), c.net.Dialer(cfg.PeerAddress)
	}
	if os.Getenv("NODE_TEST_LOG") != "" {
		e.Logger = slog.New(slog.NewTextHandler(os.Stderr, nil)).With("on", cfg.PeerAddress)
	}
	go func() {
		defer close(s.done)
		s.node, s.err = openWithMover(ctx, e, cfg)
	}()
	return s
}

// ended waits for Open to return, and reports whether it did within a minute.
func (s *starting) ended() bool { return s.endsWithin(time.Minute) }

func (s *starting) endsWithin(d time.Duration) bool {
	select {
	case <-s.done:
		return true
	case <-time.After(d):
		return false
	}
}

func (s *starting) wantNode(id int32) *Node {
	s.t.Helper()
	if !s.ended() {
		s.t.Fatalf("node %d has not started: %s", id, s.waiting.Load())
	}
	if s.err != nil {
		s.t.Fatalf("node %d: %v", id, s.err)
	}
	if s.node.NodeID() != id {
		s.t.Fatalf("node ID = %d, want %d", s.node.NodeID(), id)
	}
	return s.node
}

func (s *starting) wantError(kind error, text string) {
	s.t.Helper()
	s.ended()
	s.stop()
	if !errors.Is(s.err, kind) || !strings.Contains(s.err.Error(), text) {
		s.t.Errorf("Open = %v, want %q with %q", s.err, kind, text)
	}
}

// wantWaiting checks that Open outlasts every timeout of an admission, and says why.
func (s *starting) wantWaiting(text string) {
	s.t.Helper()
	if s.endsWithin(20 * time.Second) {
		s.t.Fatalf("Open = %v, want a wait for %q", s.err, text)
	}
	if reason := s.waiting.Load().(string); !strings.Contains(reason, text) {
		s.t.Errorf("reason for the wait = %q, want %q", reason, text)
	}
}

func (s *starting) stop() {
	s.cancel()
	if <-s.done; s.node != nil {
		closeNode(s.t, s.node)
		s.node = nil
	}
}

// nodesOf returns the confirmed nodes of n's cluster as text.
func nodesOf(t *testing.T, n *Node) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := n.client.ConfirmRetrying(ctx); err != nil {
		t.Fatal(err)
	}
	return fmt.Sprint(n.Topics().Nodes())
}

func inBubble(t *testing.T, test func(*testing.T)) {
	t.Parallel()
	synctest.Test(t, test)
}

// Nodes that join at once get different IDs. A node keeps its ID over a restart without any list.
func TestJoinAddsNodes(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		c.create(0, newTopic("payments", 1, 3))
		disk := memfs.New()
		fourth := c.launch(disk, Config{PeerAddress: "node4:9192", Join: []string{"nobody:9192", c.founders[1]}, ClusterID: c.nodes[0].ClusterID()})
		defer fourth.stop()
		if _, ok := fourth.wantNode(4).Topics().ByName("payments"); !ok {
			t.Error("the new node does not know the topic")
		}
		unlisted := c.launch(memfs.New(), Config{PeerAddress: "node5:9192", Founders: c.founders, Join: []string{"node4:9192"}})
		defer unlisted.stop()
		other := c.launch(memfs.New(), Config{PeerAddress: "node6:9192", Join: c.founders[2:]})
		defer other.stop()
		if !unlisted.ended() || !other.ended() || errors.Join(unlisted.err, other.err) != nil || unlisted.node.NodeID()+other.node.NodeID() != 5+6 {
			t.Fatalf("nodes = %s, want 1 to 6", nodesOf(t, c.nodes[0]))
		}
		named := c.launch(memfs.New(), Config{PeerAddress: "node9:9192", Join: c.founders, NodeID: 9})
		defer named.stop()
		named.wantNode(9)

		fourth.stop()
		c.launch(disk, Config{}).wantError(bootstrap.ErrFounders, "must be started with --peer-listen")
		c.launch(disk, Config{PeerAddress: "node4:9192", NodeID: 5}).wantError(bootstrap.ErrJoin, "belongs to node 4")
		again := c.launch(disk, Config{PeerAddress: "node4:9192"})
		defer again.stop()
		again.wantNode(4)
	})
}

// A rejected node changes nothing in the cluster, and a used directory stays usable.
func TestJoinIsRejected(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		before := nodesOf(t, c.nodes[0])
		const address = "node4:9192"
		foreignDisk := memfs.New()
		foreign := c.launch(foreignDisk, Config{PeerAddress: "foreign:9192", Founders: []string{"foreign:9192"}})
		defer foreign.stop()
		foreignID := foreign.wantNode(1).ClusterID()

		empty := memfs.New()
		c.launch(empty, Config{PeerAddress: address}).wantError(bootstrap.ErrFounders, "needs --founders or --join")
		c.launch(empty, Config{PeerAddress: address, Join: []string{address}}).wantError(bootstrap.ErrJoin, "another node")
		c.launch(empty, Config{PeerAddress: address, Join: c.founders, ClusterID: foreignID}).wantError(bootstrap.ErrJoin, "--cluster-id is")
		c.launch(empty, Config{PeerAddress: address, Join: []string{c.founders[0], "foreign:9192"}}).wantError(bootstrap.ErrJoin, "one cluster")
		if !bootstrap.IsEmpty(empty, config.Dir) {
			t.Error("a rejected node has left an identity")
		}
		c.launch(empty, Config{PeerAddress: address, Join: c.founders, NodeID: 2}).wantError(bootstrap.ErrJoin, "node 2 (node2:9192) is connected")
		c.launch(empty, Config{}).wantError(bootstrap.ErrJoin, "was started with --join")
		c.launch(empty, Config{PeerAddress: address, Founders: []string{address, c.founders[0]}}).wantError(bootstrap.ErrJoin, "add a node with --join")

		foreign.stop()
		c.launch(foreignDisk, Config{PeerAddress: address, Join: c.founders}).wantError(bootstrap.ErrJoin, "join with an empty directory")
		again := c.launch(foreignDisk, Config{})
		defer again.stop()
		again.wantNode(1)

		c.kill(2)
		c.launch(memfs.New(), Config{PeerAddress: c.founders[2], Join: c.founders, NodeID: 7}).wantError(bootstrap.ErrJoin, "node 3 has the peer address")
		if after := nodesOf(t, c.nodes[0]); after != before {
			t.Errorf("nodes = %s, want %s", after, before)
		}
	})
}

// A node that only the asked member cannot reach is not silent.
func TestNodeConnectedToAnyPeerIsNotReplaced(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		defer c.net.Hold(c.founders[0], c.founders[2])()
		defer c.net.Hold(c.founders[2], c.founders[0])()
		eventually(t, "node 1 loses node 3", func() bool { return !c.nodes[0].Up(3) })
		c.launch(memfs.New(), Config{PeerAddress: "node4:9192", Join: c.founders[:1], NodeID: 3}).wantError(bootstrap.ErrNodeRunning, "node 3")
	})
}

func TestJoinWithoutMemberWaits(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := &testCluster{t: t, net: memnet.New()}
		both := []string{"a:9192", "b:9192", "c:9192"}
		a, b := c.launch(memfs.New(), Config{PeerAddress: both[0], Join: both}), c.launch(memfs.New(), Config{PeerAddress: both[1], Join: both})
		defer a.stop()
		defer b.stop()
		a.wantWaiting("b:9192: this node has not joined a cluster yet; c:9192: no response")
	})
}

// awaitVoters waits until a topic's first partition and the metadata group have finished moving,
// and each has the given number of voters.
func awaitVoters(t *testing.T, n *Node, topic *metadata.Topic, partitionVoters, metadataVoters int) {
	t.Helper()
	for id, want := range map[metadata.PartitionID]int{{Topic: topic.ID}: partitionVoters, metadata.MetadataGroup: metadataVoters} {
		eventually(t, fmt.Sprintf("%d voters of %v", want, id), func() bool {
			p, _ := n.Topics().Placement(id)
			return p.Settled() && len(p.Voters) == want
		})
	}
}

// Each disk in turn is replaced with the same flags, and the last at another address. The producer
// state survives, although no original disk is left.
func TestEmptiedDisksAreReplaced(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		topic := c.create(0, newTopic("payments", 1, 3))
		id := producerID(t, c.nodes[0])
		for i := range 3 {
			if a := produceAt(t, c.nodes[c.leader(topic, 0)], topic, 0, id, int32(i)); a.Err != nil {
				t.Fatal(a.Err)
			}
			old := c.nodes[i].dir.Identity.Disk()
			c.kill(i)
			flags := Config{PeerAddress: c.founders[i], Founders: c.founders}
			if i == 2 {
				flags = Config{PeerAddress: "moved:9192", Join: c.founders, NodeID: 3}
			}
			s := c.launch(memfs.New(), flags)
			defer s.cancel()
			n := s.wantNode(int32(i) + 1)
			c.set(i, n)
			if !n.Topics().DiskRetired(old) || len(n.Topics().Nodes()) != 3 {
				t.Fatalf("nodes = %s, want three without disk %x", nodesOf(t, n), old)
			}
			awaitVoters(t, n, topic, 3, 3)
		}
		for i := range int32(3) {
			if a := produceAt(t, c.nodes[c.leader(topic, 0)], topic, 0, id, i); a.Err != nil || int32(a.Base) != i {
				t.Errorf("retry of batch %d: %+v", i, a)
			}
		}
	})
}

// The only replica of a partition is not given up without an operator.
func TestDiskWithOnlyReplicaIsNotReplaced(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		c.create(0, newTopic("scratch", 3, 1))
		c.kill(2)
		s := c.launch(memfs.New(), Config{PeerAddress: c.founders[2], Founders: c.founders})
		defer s.stop()
		s.wantWaiting("scratch")
		if err := c.nodes[0].DeleteTopic(t.Context(), c.awaitTopic(0, "scratch")); err != nil {
			t.Fatal(err)
		}
		s.wantNode(3)
	})
}

// Neither of two emptied disks is admitted, and they create no cluster. Putting one back is enough.
func TestTwoEmptiedDisksWait(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		c.kill(0)
		c.kill(1)
		first := c.launch(memfs.New(), Config{PeerAddress: c.founders[0], Founders: c.founders})
		defer first.stop()
		second := c.launch(memfs.New(), Config{PeerAddress: c.founders[1], Founders: c.founders})
		defer second.stop()
		first.wantWaiting("put one back or run `oncemq cluster recover`")
		second.wantWaiting("put one back or run `oncemq cluster recover`")
		second.stop()
		if err := c.start(1); err != nil {
			t.Fatal(err)
		}
		if got := first.wantNode(1).ClusterID(); got != c.nodes[2].ClusterID() {
			t.Errorf("cluster = %s, want %s", got, c.nodes[2].ClusterID())
		}
	})
}

func TestEmptiedSoleFounderCreatesNoSecondCluster(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := &testCluster{t: t, net: memnet.New()}
		flags := Config{PeerAddress: "a:9192", Founders: []string{"a:9192"}}
		founder := c.launch(memfs.New(), flags)
		defer founder.stop()
		n := founder.wantNode(1)
		for i, address := range []string{"b:9192", "c:9192"} {
			joiner := c.launch(memfs.New(), Config{PeerAddress: address, Join: flags.Founders})
			defer joiner.stop()
			joiner.wantNode(int32(i) + 2)
		}
		eventually(t, "three voters", func() bool { return len(n.moves.metadataVoters()) == 3 })
		cluster, disk := n.ClusterID(), memfs.New()
		founder.stop()
		advance(time.Minute) // the others dial at their lowest rate
		c.launch(disk, flags).wantError(bootstrap.ErrJoin, "add --join")
		flags.Join = []string{"b:9192"}
		replaced := c.launch(disk, flags)
		defer replaced.stop()
		if got := replaced.wantNode(1).ClusterID(); got != cluster {
			t.Errorf("cluster ID = %s, want %s", got, cluster)
		}
	})
}

// One command line creates a cluster and adds a node. When all founders are emptied, they find that
// node and create no second cluster, even after it has stopped.
func TestEmptiedFoundersAskTheJoinAddresses(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := &testCluster{t: t, net: memnet.New()}
		all := []string{"a:9192", "b:9192", "c:9192", "d:9192", "e:9192"}
		launch := func(i int) *starting {
			return c.launch(memfs.New(), Config{PeerAddress: all[i], Founders: all[:3], Join: all})
		}
		nodes := []*starting{launch(0), launch(1), launch(2), launch(3)}
		defer func() {
			for _, s := range nodes {
				s.stop()
			}
		}()
		for i, s := range nodes {
			s.wantNode(int32(i) + 1)
		}
		for _, s := range nodes[:3] {
			s.stop()
		}
		nodes[0], nodes[1], nodes[2] = launch(0), launch(1), launch(2)
		nodes[0].wantWaiting("oncemq cluster recover")
		nodes[3].stop()
		nodes[0].wantWaiting("no member found")
	})
}

func TestSingleNodeGrowsToThree(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := &testCluster{t: t, net: memnet.New()}
		disk := memfs.New()
		alone := open(t, disk, 0)
		topic := create(t, alone, "payments", 1)
		closeNode(t, alone)

		first := c.launch(disk, Config{PeerAddress: "a:9192"})
		defer first.stop()
		first.wantNode(1)
		second := c.launch(memfs.New(), Config{PeerAddress: "b:9192", Join: []string{"a:9192"}})
		defer second.stop()
		second.wantNode(2)
		third := c.launch(memfs.New(), Config{PeerAddress: "c:9192", Join: []string{"b:9192"}})
		defer third.stop()
		awaitVoters(t, third.wantNode(3), topic, 1, 3)

		first.stop()
		nodesOf(t, second.node) // the two others are a majority
		c.launch(disk, Config{}).wantError(bootstrap.ErrFounders, "must be started with --peer-listen")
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
	inBubble(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		c.kill(2)
		rng := rand.New(rand.NewPCG(1, 2))
		for i, flags := range []Config{{PeerAddress: c.founders[2], Founders: c.founders}, {PeerAddress: "node4:9192", Join: c.founders}} {
			disk := memfs.New()
			for op := int64(0); ; op++ {
				if identity, err := bootstrap.ReadIdentity(disk, config.Dir); err == nil && identity.Bootstrapped() {
					break
				}
				s := c.launch(errfs.Wrap(disk, &failFrom{op: op}), flags)
				s.ended()
				s.stop()
				disk = disk.CrashClone(50, rng)
			}
			s := c.launch(disk, flags)
			defer s.stop()
			// Each admission takes one incarnation, since there are no partitions.
			if got, want := s.wantNode(int32(i)+3).dir.Identity.Admitted(), uint32(i)+2; got != want {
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
		runCorruptible(t, func(t *testing.T, c *corruptible) {
			c.stopAll()
			disk := c.fs[1]
			if logs := filesOf(t, disk, 1, ".log"); offline {
				rewriteFile(t, disk, logs[len(logs)-1], func(b []byte) []byte { b[len(b)-1] ^= 1; return b })
			} else {
				c.failPatches(1)
			}
			first := c.launch(c.fs[0], Config{PeerAddress: c.founders[0], Founders: c.founders})
			defer first.cancel()
			if err := c.start(1); err != nil {
				t.Fatal(err)
			}
			c.set(0, first.wantNode(1))
			if !offline {
				c.awaitLeader(0)
				_ = readAt(c.nodes[1], c.topic, flipFirstRecord(t, disk, 0))
				c.awaitFaults(nil, []int32{2})
			}
			empty := c.launch(memfs.New(), Config{PeerAddress: c.founders[2], Founders: c.founders})
			defer empty.stop()
			empty.wantWaiting("its replica on node 2 is online and intact")
			empty.stop()
			if err := c.start(2); err != nil {
				t.Fatalf("start on the old disk: %v", err)
			}
			if offline {
				c.awaitRebuilt(1)
			}
			c.produce(1)
		})
	}
}

// A node has moved to the address of a dead one, so that address names neither.
func TestSharedAddressNeedsNodeID(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := startCluster(t, 5)
		defer c.stopAll()
		c.kill(3)
		c.stop(4)
		flags := Config{PeerAddress: c.founders[3], Join: c.founders[:3]}
		moved := c.launch(c.fs[4], flags)
		moved.wantNode(5)
		moved.stop()
		c.launch(memfs.New(), flags).wantError(bootstrap.ErrJoin, "nodes 4,5 have the peer address")
		flags.NodeID = 5
		replaced := c.launch(memfs.New(), flags)
		defer replaced.stop()
		replaced.wantNode(5)
	})
}

// Two applications overlap. The slower one has judged the old disk when the other's is admitted.
func TestOvertakenApplicationRetiresNoNewDisk(t *testing.T) {
	t.Parallel()
	withMovingPartition(t, []int32{1}, func(t *testing.T, m *movingPartition) {
		n := m.nodes[0]
		m.stop(1)
		m.moveTo(2)
		old := n.Topics()
		m.moveTo()
		m.returnEmpty(1)
		admitted, _ := n.Topics().Node(2)
		slower := n.newAdmitter()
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
