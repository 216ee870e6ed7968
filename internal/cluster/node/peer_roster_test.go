//go:build integration

package node_test

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/identityrules"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// contentsOf returns the files below a directory.
func contentsOf(t *testing.T, fsys vfs.FS, dir string) map[string]string {
	t.Helper()
	names, err := fsys.List(dir)
	if err == nil {
		files := map[string]string{}
		for _, name := range names {
			maps.Copy(files, contentsOf(t, fsys, path.Join(dir, name)))
		}
		return files
	}
	return map[string]string{dir: string(vfstest.Read(t, fsys, dir))}
}

func awaitFatal(t *testing.T, fatal <-chan error) error {
	t.Helper()
	nodetest.Eventually(t, "the node stops", func() bool { return len(fatal) > 0 })
	return <-fatal
}

func wantRejected(t *testing.T, err, reason error, remedy string) {
	t.Helper()
	if !errors.Is(err, node.ErrRejected) || !errors.Is(err, reason) || !strings.Contains(err.Error(), remedy) {
		t.Fatalf("error = %v, want ErrRejected for %q that says %q", err, reason, remedy)
	}
}

// wantRejectedStart starts a node, which must fail and change no file but those named.
func wantRejectedStart(c *nodetest.Cluster, id int32, address string, reason error, remedy string, changed ...string) {
	c.T.Helper()
	before := contentsOf(c.T, c.Disk(id), nodetest.Config.Dir)
	_, err := c.StartAt(id, address)
	wantRejected(c.T, err, reason, remedy)
	for name, content := range contentsOf(c.T, c.Disk(id), nodetest.Config.Dir) {
		if was, existed := before[name]; (!existed || was != content) && !slices.Contains(changed, path.Base(name)) {
			c.T.Errorf("the rejected start has changed %s", name)
		}
	}
}

func peerIDs(n *nodetest.Node) (ids []transport.NodeID) {
	for _, p := range n.Peers() {
		ids = append(ids, p.ID)
	}
	return ids
}

// A directory is recognized as older if the node has since started or only appended, also after its
// peers have restarted. The current directory still starts.
func TestRestoredDirectoryIsRejected(t *testing.T) {
	t.Parallel()
	for name, age := range map[string]func(c *nodetest.Cluster, topic *metadata.Topic) (older vfs.FS){
		"restarted": func(c *nodetest.Cluster, _ *metadata.Topic) vfs.FS {
			c.Stop(3)
			older := c.CopyOf(3)
			c.MustRestart(3)
			synctest.Wait()
			c.Kill(1) // the peers have saved the start already
			c.Kill(2)
			return older
		},
		"appended": func(c *nodetest.Cluster, topic *metadata.Topic) vfs.FS {
			older, leader := c.CopyOf(3), c.Node(c.Leader(topic, 0))
			if a := nodetest.ProduceAt(c.T, leader, topic, 0, nodetest.ProducerID(c.T, leader), 0); a.Err != nil {
				c.T.Fatal(a.Err)
			}
			nodetest.Advance(3 * time.Second)
			return older
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := nodetest.StartCluster(t, 3)
				defer c.StopAll()
				topic := c.Create(1, nodetest.NewTopic("payments", 1, 3))
				time.Sleep(15 * time.Second) // leadership has settled
				older := age(c, topic)
				c.StopAll()
				current := c.Disk(3)
				c.SetDisk(3, older)
				c.MustRestart(1, 2)
				wantRejectedStart(c, 3, c.Address(3), identityrules.ErrRestored, "empty this one", nodetest.PeersName, "synced")

				c.StopAll() // the directory remembers the verdict
				wantRejectedStart(c, 3, c.Address(3), identityrules.ErrRestored, "empty this one")
				c.SetDisk(3, current)
				c.StartAll()
			})
		})
	}
}

// Every start raises the state sequence, even one that finds no peer.
func TestFailedStartsDoNotHideRestoredDirectory(t *testing.T) {
	nodetest.WithMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *nodetest.MovingPartition) {
		older := m.CopyOf(3)
		m.Write()
		nodetest.Advance(3 * time.Second)
		m.StopAll()
		startAlone := func(fs vfs.FS) {
			m.SetDisk(3, fs)
			for range 10 {
				alone := m.LaunchFounder(3)
				nodetest.Advance(5 * time.Second)
				alone.Stop()
			}
		}
		current := m.Disk(3)
		startAlone(current)
		startAlone(older)
		m.MustRestart(1, 2)
		_, err := m.StartAt(3, m.Address(3))
		wantRejected(t, err, identityrules.ErrRestored, "empty this one")
		m.SetDisk(3, current)
		m.MustRestart(3)
		m.Write()
	})
}

// A restored node that only a peer without memory of it could judge stops when another one returns.
// That one keeps the metadata that the two others have outvoted, and says so instead of starting.
func TestRestoredNodeStopsWhenAWitnessReturns(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		c.Stop(2)
		c.Stop(3)
		older := c.CopyOf(3)
		c.MustRestart(3)
		synctest.Wait()
		c.StopAll()
		c.SetDisk(3, older)
		var second sync.WaitGroup
		second.Go(func() { c.MustRestart(2) })
		fatal := c.MustStartAt(3, c.Address(3))
		second.Wait()
		witness := c.LaunchFounder(1)
		defer witness.Stop()
		wantRejected(t, awaitFatal(t, fatal), identityrules.ErrRestored, "empty this one")
		c.Stop(3)
		witness.WantWaiting(raftgroup.ErrContradicted.Error())
		witness.WantWaiting("`oncemq cluster recover --data`")

		witness.Stop()
		c.Stop(2)
		c.MustRecoverMetadata(1, 2, 3)
		c.MustRestart(1)
	})
}

// Whatever a crash or power loss takes from a node, it is never mistaken for a restored one.
func TestPowerLossIsNotARestore(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, rng := nodetest.StartCluster(t, 3), rand.New(rand.NewPCG(3, 4))
		defer c.StopAll()
		topic := c.Create(1, nodetest.NewTopic("payments", 1, 3))
		for range 12 {
			leader := c.Node(c.Leader(topic, 0))
			if a := nodetest.ProduceAt(t, leader, topic, 0, nodetest.ProducerID(t, leader), 0); a.Err != nil {
				t.Fatal(a.Err)
			}
			time.Sleep(time.Duration(rng.IntN(2500)) * time.Millisecond)
			victim := int32(1 + rng.IntN(3))
			c.PowerOff(victim, rng)
			c.MustRestart(victim)
		}
	})
}

// All nodes move at once, one of them to the old address of another, and get one seed.
func TestAllAddressesChange(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		topic := c.Create(1, nodetest.NewTopic("payments", 1, 3))
		addresses := []string{"new1:9192", c.Address(1), "new3:9192"}
		for _, seeds := range [][]string{addresses[2:], nil} { // the second start needs no seed
			c.StopAll()
			var all sync.WaitGroup
			for _, id := range c.IDs() {
				address := addresses[id-1]
				all.Go(func() {
					if _, err := c.StartAt(id, address, seeds...); err != nil {
						t.Errorf("node %d: %v", id, err)
					}
				})
			}
			if all.Wait(); t.Failed() {
				return
			}
			nodetest.Eventually(t, "all are connected and have recorded their addresses", func() bool {
				return !slices.ContainsFunc(c.Nodes(), func(n *nodetest.Node) bool {
					same := func(node metadata.Node, address string) bool { return node.Address == address && n.Up(node.ID) }
					return !slices.EqualFunc(n.Topics().Nodes(), addresses, same)
				})
			})
			leader := c.Node(c.Leader(topic, 0))
			if a := nodetest.ProduceAt(t, leader, topic, 0, nodetest.ProducerID(t, leader), 0); a.Err != nil {
				t.Error(a.Err)
			}
		}
		c.Stop(1)
		if _, err := c.RecoverMetadata(1, 2, 3); err == nil || !strings.Contains(err.Error(), "node 2 is running at "+addresses[1]) {
			t.Errorf("recovery without the running nodes = %v, want it to find them at their new addresses", err)
		}
	})
}

// The old disk of a node is rejected untouched, even by a peer that was down when it was replaced
// and has only met the new one.
func TestRetiredDiskIsRejected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.StartCluster(t, 5)
		defer c.StopAll()
		c.Stop(4)
		c.Stop(5)
		retired := c.Disk(5)
		c.SetDisk(5, memfs.New())
		c.MustStartAt(5, c.Address(5), c.Address(1))
		c.MustRestart(4)
		nodetest.Eventually(t, "node 4 meets the new disk", func() bool { return c.Node(4).Up(5) })
		c.StopAll()

		c.SetDisk(5, retired)
		ctx, stop := context.WithCancel(t.Context())
		var alone sync.WaitGroup
		alone.Go(func() { // without a majority, it does not get beyond replaying its metadata
			e, cfg := nodetest.Env(t, c.Disk(4), 0), nodetest.Config
			e.Dial, cfg.PeerAddress, cfg.PeerListener = c.Net.Dialer(c.Address(4)), c.Address(4), c.Net.Listen(c.Address(4))
			if _, err := nodetest.OpenWithMover(ctx, e, cfg); !errors.Is(err, context.Canceled) {
				t.Errorf("node 4 without a majority: %v", err)
			}
		})
		defer alone.Wait()
		defer stop()
		time.Sleep(5 * time.Second)
		wantRejectedStart(c, 5, c.Address(5), identityrules.ErrRetired, "stop using this directory", "synced")
	})
}

// A node that does not vote is a peer of all, also of one that missed its join, but counts for no
// majority.
func TestNonVotingNode(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		c.Stop(3)
		c.MustStartAt(4, "node4:9192", c.Address(1))
		c.MustRestart(3)
		if got := peerIDs(c.Node(3)); !slices.Equal(got, []transport.NodeID{1, 2, 4}) {
			t.Errorf("peers of node 3 = %v, want 1, 2, 4", got)
		}
		topic := c.Create(4, nodetest.NewTopic("payments", 4, 1))
		for partition := range int32(4) {
			c.Leader(topic, partition) // gossip reaches all
		}

		c.Stop(3)
		c.Stop(4)
		nodetest.Eventually(t, "two of three voters can expire offsets", func() bool {
			_, _, err := c.Node(1).OffsetExpiryCutoff(t.Context())
			return err == nil
		})
		if missing := c.Node(1).MissingMajority(); missing != "" {
			t.Errorf("with two of three voters: %s", missing)
		}
		c.MustStartAt(4, "node4:9192")
		c.Stop(2)
		synctest.Wait()
		for _, n := range []*nodetest.Node{c.Node(1), c.Node(4)} {
			if got, want := n.MissingMajority(), node.WaitingForFounders+"; not connected: node2:9192, node3:9192"; got != want {
				t.Errorf("node %d with one of three voters: %q, want %q", n.NodeID(), got, want)
			}
		}
	})
}

func TestRemovedNodeStops(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		fatal := c.MustStartAt(4, "node4:9192", c.Address(1))
		for _, state := range []metadata.NodeState{metadata.NodeDecommissioning, metadata.NodeRemoved} {
			nodetest.Eventually(t, "node 4 is "+string(state), func() bool {
				result, err := c.Node(1).Metadata().Propose(t.Context(), &metadata.SetNodeState{Node: 4, State: state})
				return err == nil && result.Rejected == nil
			})
		}
		wantRejected(t, awaitFatal(t, fatal), identityrules.ErrRemoved, "shut down for good")
		if got := peerIDs(c.Node(1)); !slices.Equal(got, []transport.NodeID{2, 3}) {
			t.Errorf("peers of node 1 = %v, want 2, 3", got)
		}
		c.StopAll()
		c.MustRestart(1, 2, 3)
		wantRejectedStart(c, 4, "node4:9192", identityrules.ErrRemoved, "shut down for good", "synced")
	})
}

// A node returns when the only running voters are nodes that joined while it was down.
func TestLaggingNodeMeetsOnlyNewNodes(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		c.Stop(3)
		c.MustStartAt(4, "node4:9192", c.Address(1))
		c.MustStartAt(5, "node5:9192", c.Address(1))
		nodetest.Eventually(t, "all five nodes vote", func() bool {
			return !slices.ContainsFunc(c.Nodes(nodetest.IDs(4, c.Size())...), func(n *nodetest.Node) bool {
				members := n.Parts().Controller.Membership()
				return len(members.Voters) != 5 || members.Joint()
			})
		})
		c.Stop(1)
		c.Stop(2)
		synctest.Wait()
		want := node.WaitingForVoters + "; not connected: node1:9192, node2:9192, node3:9192"
		if got := c.Node(4).MissingMajority(); got != want {
			t.Errorf("with two of five voters: %q, want %q", got, want)
		}
		c.MustRestart(3)
		if got := peerIDs(c.Node(3)); !slices.Equal(got, []transport.NodeID{1, 2, 4, 5}) {
			t.Errorf("peers of node 3 = %v, want 1, 2, 4, 5", got)
		}
	})
}

// A peers file that is corrupt, or is another node's, does not keep a node from starting.
func TestUnusablePeersFileIsIgnored(t *testing.T) {
	nodetest.InCluster(t, 2, func(t *testing.T, c *nodetest.Cluster) {
		c.StopAll()
		name := path.Join(nodetest.Config.Dir, nodetest.PeersName)
		dir := nodetest.DirOn(c.Disk(2), c.Boot(2))
		nodetest.MustSucceed(t, errors.Join(dir.ReadIdentity(), dir.ReadState()))
		foreign, err := dir.ReadPeers()
		foreign.Restored = true
		file, openErr := c.Disk(2).Open(name)
		if err = errors.Join(err, openErr, nodetest.DirOn(c.Disk(1), c.Boot(1)).WritePeers(foreign)); err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(file.Truncate(20), file.Close()); err != nil {
			t.Fatal(err)
		}
		c.StartAll()
	})
}
