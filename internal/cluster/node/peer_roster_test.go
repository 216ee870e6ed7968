package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/standing"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// startAt starts node i, which may be the next new one, at a peer address and with seeds instead of
// the founder list. It returns what the node passes to Env.Fatal.
func (c *testCluster) startAt(i int, address string, seeds ...string) (fatal <-chan error, err error) {
	c.mu.Lock()
	if i == len(c.nodes) {
		c.nodes, c.fs, c.boots = append(c.nodes, nil), append(c.fs, memfs.New()), append(c.boots, 0)
	}
	e := env(c.t, c.fs[i], c.boots[i])
	c.mu.Unlock()
	failed := make(chan error, 1)
	e.Dial, e.Clock, e.Fatal = c.net.Dialer(address), &c.clocks[i], func(err error) { failed <- err }
	if os.Getenv("NODE_TEST_LOG") != "" {
		e.Logger = slog.New(slog.NewTextHandler(os.Stderr, nil)).With("on", i+1)
	}
	c.net.Reconnect(address)
	cfg := config
	cfg.Host, cfg.Join, cfg.PeerAddress, cfg.PeerListener = fmt.Sprintf("kafka%d", i+1), seeds, address, c.net.Listen(address)
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	n, err := openWithMover(ctx, e, cfg)
	c.set(i, n)
	return failed, err
}

func (c *testCluster) mustStartAt(i int, address string, seeds ...string) (fatal <-chan error) {
	c.t.Helper()
	fatal, err := c.startAt(i, address, seeds...)
	if err != nil {
		c.t.Fatalf("node %d: %v", i+1, err)
	}
	return fatal
}

func (c *testCluster) mustRestart(nodes ...int) {
	c.t.Helper()
	var all sync.WaitGroup
	for _, i := range nodes {
		all.Go(func() {
			if err := c.start(i); err != nil {
				c.t.Errorf("node %d: %v", i+1, err)
			}
		})
	}
	if all.Wait(); c.t.Failed() {
		c.t.FailNow()
	}
}

func (c *testCluster) copyOf(i int) vfs.FS { return c.fs[i].(*memfs.FS).KillClone() }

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
	file, err := fsys.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	size, err := file.Size()
	content := make([]byte, size)
	if err == nil && size > 0 {
		_, err = file.ReadAt(content, 0)
	}
	if err = errors.Join(err, file.Close()); err != nil {
		t.Fatal(err)
	}
	return map[string]string{dir: string(content)}
}

func awaitFatal(t *testing.T, fatal <-chan error) error {
	t.Helper()
	eventually(t, "the node stops", func() bool { return len(fatal) > 0 })
	return <-fatal
}

func wantRejected(t *testing.T, err, reason error, remedy string) {
	t.Helper()
	if !errors.Is(err, ErrRejected) || !errors.Is(err, reason) || !strings.Contains(err.Error(), remedy) {
		t.Fatalf("error = %v, want ErrRejected for %q that says %q", err, reason, remedy)
	}
}

// wantRejectedStart starts node i, which must fail and change no file but those named.
func (c *testCluster) wantRejectedStart(i int, address string, reason error, remedy string, changed ...string) {
	c.t.Helper()
	before := contentsOf(c.t, c.fs[i], config.Dir)
	_, err := c.startAt(i, address)
	wantRejected(c.t, err, reason, remedy)
	for name, content := range contentsOf(c.t, c.fs[i], config.Dir) {
		if was, existed := before[name]; (!existed || was != content) && !slices.Contains(changed, path.Base(name)) {
			c.t.Errorf("the rejected start has changed %s", name)
		}
	}
}

func peerIDs(n *Node) (ids []transport.NodeID) {
	for _, p := range n.Peers() {
		ids = append(ids, p.ID)
	}
	return ids
}

// A directory is recognized as older if the node has since started or only appended, also after its
// peers have restarted. The current directory still starts.
func TestRestoredDirectoryIsRejected(t *testing.T) {
	t.Parallel()
	for name, age := range map[string]func(c *testCluster, topic *metadata.Topic) (older vfs.FS){
		"restarted": func(c *testCluster, _ *metadata.Topic) vfs.FS {
			c.stop(2)
			older := c.copyOf(2)
			c.mustRestart(2)
			synctest.Wait()
			c.kill(0) // the peers have saved the start already
			c.kill(1)
			return older
		},
		"appended": func(c *testCluster, topic *metadata.Topic) vfs.FS {
			older, leader := c.copyOf(2), c.nodes[c.leader(topic, 0)]
			if a := produceAt(c.t, leader, topic, 0, producerID(c.t, leader), 0); a.Err != nil {
				c.t.Fatal(a.Err)
			}
			advance(3 * time.Second)
			return older
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startCluster(t, 3)
				defer c.stopAll()
				topic := c.create(0, newTopic("payments", 1, 3))
				time.Sleep(15 * time.Second) // leadership has settled
				older := age(c, topic)
				c.stopAll()
				current := c.fs[2]
				c.fs[2] = older
				c.mustRestart(0, 1)
				c.wantRejectedStart(2, c.founders[2], standing.ErrRestored, "empty this one", peersName, "synced")

				c.stopAll() // the directory remembers the verdict
				c.wantRejectedStart(2, c.founders[2], standing.ErrRestored, "empty this one")
				c.fs[2] = current
				c.startAll()
			})
		})
	}
}

// Every start raises the state sequence, even one that finds no peer.
func TestFailedStartsDoNotHideRestoredDirectory(t *testing.T) {
	withMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *movingPartition) {
		older := m.copyOf(2)
		m.write()
		advance(3 * time.Second)
		m.stopAll()
		startAlone := func(fs vfs.FS) {
			m.fs[2] = fs
			for range 10 {
				alone := m.launchFounder(2)
				advance(5 * time.Second)
				alone.stop()
			}
		}
		current := m.fs[2]
		startAlone(current)
		startAlone(older)
		m.mustRestart(0, 1)
		_, err := m.startAt(2, m.founders[2])
		wantRejected(t, err, standing.ErrRestored, "empty this one")
		m.fs[2] = current
		m.mustRestart(2)
		m.write()
	})
}

// A restored node that only a peer without memory of it could judge stops when another one returns.
// That one keeps the metadata that the two others have outvoted, and says so instead of starting.
func TestRestoredNodeStopsWhenAWitnessReturns(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		c.stop(1)
		c.stop(2)
		older := c.copyOf(2)
		c.mustRestart(2)
		synctest.Wait()
		c.stopAll()
		c.fs[2] = older
		var second sync.WaitGroup
		second.Go(func() { c.mustRestart(1) })
		fatal := c.mustStartAt(2, c.founders[2])
		second.Wait()
		witness := c.launchFounder(0)
		defer witness.stop()
		wantRejected(t, awaitFatal(t, fatal), standing.ErrRestored, "empty this one")
		c.stop(2)
		witness.wantWaiting(raftgroup.ErrContradicted.Error())
		witness.wantWaiting("`oncemq cluster recover --data`")

		witness.stop()
		c.stop(1)
		c.mustRecoverMetadata(0, 2, 3)
		c.mustRestart(0)
	})
}

// Whatever a crash or power loss takes from a node, it is never mistaken for a restored one.
func TestPowerLossIsNotARestore(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, rng := startCluster(t, 3), rand.New(rand.NewPCG(3, 4))
		defer c.stopAll()
		topic := c.create(0, newTopic("payments", 1, 3))
		for range 12 {
			leader := c.nodes[c.leader(topic, 0)]
			if a := produceAt(t, leader, topic, 0, producerID(t, leader), 0); a.Err != nil {
				t.Fatal(a.Err)
			}
			time.Sleep(time.Duration(rng.IntN(2500)) * time.Millisecond)
			victim := rng.IntN(3)
			c.powerOff(victim, rng)
			c.mustRestart(victim)
		}
	})
}

// All nodes move at once, one of them to the old address of another, and get one seed.
func TestAllAddressesChange(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		topic := c.create(0, newTopic("payments", 1, 3))
		addresses := []string{"new1:9192", c.founders[0], "new3:9192"}
		for _, seeds := range [][]string{addresses[2:], nil} { // the second start needs no seed
			c.stopAll()
			var all sync.WaitGroup
			for i, address := range addresses {
				all.Go(func() {
					if _, err := c.startAt(i, address, seeds...); err != nil {
						t.Errorf("node %d: %v", i+1, err)
					}
				})
			}
			if all.Wait(); t.Failed() {
				return
			}
			eventually(t, "all are connected and have recorded their addresses", func() bool {
				return !slices.ContainsFunc(c.nodes, func(n *Node) bool {
					same := func(node metadata.Node, address string) bool { return node.Address == address && n.Up(node.ID) }
					return !slices.EqualFunc(n.Topics().Nodes(), addresses, same)
				})
			})
			leader := c.nodes[c.leader(topic, 0)]
			if a := produceAt(t, leader, topic, 0, producerID(t, leader), 0); a.Err != nil {
				t.Error(a.Err)
			}
		}
		c.stop(0)
		if _, err := c.recoverMetadata(0, 2, 3); err == nil || !strings.Contains(err.Error(), "node 2 is running at "+addresses[1]) {
			t.Errorf("recovery without the running nodes = %v, want it to find them at their new addresses", err)
		}
	})
}

// The old disk of a node is rejected untouched, even by a peer that was down when it was replaced
// and has only met the new one.
func TestRetiredDiskIsRejected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 5)
		defer c.stopAll()
		c.stop(3)
		c.stop(4)
		retired := c.fs[4]
		c.fs[4] = memfs.New()
		c.mustStartAt(4, c.founders[4], c.founders[0])
		c.mustRestart(3)
		eventually(t, "node 4 meets the new disk", func() bool { return c.nodes[3].Up(5) })
		c.stopAll()

		c.fs[4] = retired
		ctx, stop := context.WithCancel(t.Context())
		var alone sync.WaitGroup
		alone.Go(func() { // without a majority, it does not get beyond replaying its metadata
			e, cfg := env(t, c.fs[3], 0), config
			e.Dial, cfg.PeerAddress, cfg.PeerListener = c.net.Dialer(c.founders[3]), c.founders[3], c.net.Listen(c.founders[3])
			if _, err := openWithMover(ctx, e, cfg); !errors.Is(err, context.Canceled) {
				t.Errorf("node 4 without a majority: %v", err)
			}
		})
		defer alone.Wait()
		defer stop()
		time.Sleep(5 * time.Second)
		c.wantRejectedStart(4, c.founders[4], standing.ErrRetired, "stop using this directory", "synced")
	})
}

// A node that does not vote is a peer of all, also of one that missed its join, but counts for no
// majority.
func TestNonVotingNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		c.stop(2)
		c.mustStartAt(3, "node4:9192", c.founders[0])
		c.mustRestart(2)
		if got := peerIDs(c.nodes[2]); !slices.Equal(got, []transport.NodeID{1, 2, 4}) {
			t.Errorf("peers of node 3 = %v, want 1, 2, 4", got)
		}
		topic := c.create(3, newTopic("payments", 4, 1))
		for partition := range int32(4) {
			c.leader(topic, partition) // gossip reaches all
		}

		c.stop(2)
		c.stop(3)
		eventually(t, "two of three voters can expire offsets", func() bool {
			_, _, err := c.nodes[0].OffsetExpiryCutoff(t.Context())
			return err == nil
		})
		if missing := c.nodes[0].MissingMajority(); missing != "" {
			t.Errorf("with two of three voters: %s", missing)
		}
		c.mustStartAt(3, "node4:9192")
		c.stop(1)
		synctest.Wait()
		for _, n := range []*Node{c.nodes[0], c.nodes[3]} {
			if got, want := n.MissingMajority(), waitingForFounders+"; not connected: node2:9192, node3:9192"; got != want {
				t.Errorf("node %d with one of three voters: %q, want %q", n.NodeID(), got, want)
			}
		}
	})
}

func TestRemovedNodeStops(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		fatal := c.mustStartAt(3, "node4:9192", c.founders[0])
		for _, state := range []metadata.NodeState{metadata.NodeDecommissioning, metadata.NodeRemoved} {
			eventually(t, "node 4 is "+string(state), func() bool {
				result, err := c.nodes[0].client.Propose(t.Context(), &metadata.SetNodeState{Node: 4, State: state})
				return err == nil && result.Rejected == nil
			})
		}
		wantRejected(t, awaitFatal(t, fatal), standing.ErrRemoved, "shut down for good")
		if got := peerIDs(c.nodes[0]); !slices.Equal(got, []transport.NodeID{2, 3}) {
			t.Errorf("peers of node 1 = %v, want 2, 3", got)
		}
		c.stopAll()
		c.mustRestart(0, 1, 2)
		c.wantRejectedStart(3, "node4:9192", standing.ErrRemoved, "shut down for good", "synced")
	})
}

// A node returns when the only running voters are nodes that joined while it was down.
func TestLaggingNodeMeetsOnlyNewNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		c.stop(2)
		c.mustStartAt(3, "node4:9192", c.founders[0])
		c.mustStartAt(4, "node5:9192", c.founders[0])
		eventually(t, "all five nodes vote", func() bool {
			return !slices.ContainsFunc(c.nodes[3:], func(n *Node) bool {
				members := n.metadata.Membership()
				return len(members.Voters) != 5 || members.Joint()
			})
		})
		c.stop(0)
		c.stop(1)
		synctest.Wait()
		want := waitingForVoters + "; not connected: node1:9192, node2:9192, node3:9192"
		if got := c.nodes[3].MissingMajority(); got != want {
			t.Errorf("with two of five voters: %q, want %q", got, want)
		}
		c.mustRestart(2)
		if got := peerIDs(c.nodes[2]); !slices.Equal(got, []transport.NodeID{1, 2, 4, 5}) {
			t.Errorf("peers of node 3 = %v, want 1, 2, 4, 5", got)
		}
	})
}

// A peers file that is corrupt, or is another node's, does not keep a node from starting.
func TestUnusablePeersFileIsIgnored(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 2)
		defer c.stopAll()
		c.stopAll()
		name := path.Join(config.Dir, peersName)
		dir := dirOn(c.fs[1], c.boots[1])
		mustSucceed(t, errors.Join(dir.ReadIdentity(), dir.ReadState()))
		foreign, err := dir.ReadPeers()
		foreign.Restored = true
		file, openErr := c.fs[1].Open(name)
		if err = errors.Join(err, openErr, dirOn(c.fs[0], c.boots[0]).WritePeers(foreign)); err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(file.Truncate(20), file.Close()); err != nil {
			t.Fatal(err)
		}
		c.startAll()
	})
}
