//go:build integration

package node_test

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// wantVersion checks the confirmed cluster version, and that of the node's identity.
func wantVersion(t *testing.T, n *nodetest.Node, want, finalized metadata.Version) {
	t.Helper()
	nodesOf(t, n)
	if got, identity := n.Topics().Version(), n.Parts().Dir.Identity.Version(); got != want || identity != finalized {
		t.Errorf("node %d: version = %d, identity = %d, want %d and %d", n.NodeID(), got, identity, want, finalized)
	}
}

// One founder that supports only the oldest version keeps a new cluster at that version.
func TestNewClusterVersion(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		for old, want := range map[string]metadata.Version{"": metadata.VersionMax, "node1:9192": metadata.VersionMin, "node3:9192": metadata.VersionMin} {
			c := nodetest.StartClusterWith(t, 3, func(cfg *node.Config) { cfg.OldestVersion = cfg.PeerAddress == old })
			for _, n := range c.All() {
				wantVersion(t, n, want, want)
			}
			c.StopAll()
		}
	})
}

// Leaders choose what they write by the version, so no node may need a refresh to find it.
func TestEveryNodeHasTheVersionWhenFinalizeReturns(t *testing.T) {
	withOldestVersion(t, func(t *testing.T, c *nodetest.Cluster) {
		_, follower, _ := c.Roles()
		nodetest.MustSucceed(t, finalize(t, c.Node(follower)))

		for _, n := range c.All() {
			if version := n.Topics().Version(); version != metadata.VersionMax {
				t.Errorf("node %d is still at version %d", n.NodeID(), version)
			}
		}
	})
}

// Finalize changes nothing unless every node responds or is skipped. A skipped node follows when it
// returns.
func TestFinalizeWithoutDeadNode(t *testing.T) {
	withOldestVersion(t, func(t *testing.T, c *nodetest.Cluster) {
		c.Kill(3)
		for text, without := range map[string][]int32{"skip it with --without 3": nil, "node 3 does not": {2}, "names node 4": {3, 4}} {
			if err := finalize(t, c.Node(1), without...); !errors.Is(err, node.ErrCannotFinalize) || !strings.Contains(err.Error(), text) {
				t.Errorf("Finalize without %v = %v, want %q", without, err, text)
			}
		}
		for _, n := range c.Nodes(1, 2) {
			wantVersion(t, n, metadata.VersionMin, metadata.VersionMin)
		}
		if err := errors.Join(finalize(t, c.Node(1), 3), finalize(t, c.Node(2)), c.Start(3)); err != nil {
			t.Fatal(err)
		}
		for _, n := range c.All() {
			wantVersion(t, n, metadata.VersionMax, metadata.VersionMax)
		}
	})
}

// The version is not committed while a node has failed to write its identity, nor by a restart.
// Running Finalize again completes it.
func TestInterruptedFinalizeIsRepeated(t *testing.T) {
	withOldestVersion(t, func(t *testing.T, c *nodetest.Cluster) {
		c.Stop(3)
		disk := c.Disk(3)
		c.SetDisk(3, errfs.Wrap(disk, errfs.PathSuffix("identity.tmp", errfs.EIO)))
		if err := c.Start(3); err != nil {
			t.Fatal(err)
		}
		nodetest.Eventually(t, "node 3 is connected", func() bool { return c.Node(1).Up(3) })
		if err := finalize(t, c.Node(1)); err == nil || !strings.Contains(err.Error(), "node 3 was not finalized") {
			t.Fatalf("Finalize = %v, want the failure of node 3", err)
		}
		c.StopAll()
		c.SetDisk(3, disk)
		c.StartAll()
		wantVersion(t, c.Node(1), metadata.VersionMin, metadata.VersionMax)
		nodetest.Eventually(t, "all are connected", func() bool { return c.Node(2).Up(1) && c.Node(2).Up(3) })
		if err := finalize(t, c.Node(2)); err != nil {
			t.Fatal(err)
		}
		for _, n := range c.All() {
			wantVersion(t, n, metadata.VersionMax, metadata.VersionMax)
		}
	})
}

// An older release can open the directory of a skipped node until its identity is written, so no entry
// may arrive before that.
func TestSkippedNodeTakesNoEntriesUntilFinalized(t *testing.T) {
	withOldestVersion(t, func(t *testing.T, c *nodetest.Cluster) {
		c.Stop(3)
		if err := finalize(t, c.Node(1), 3); err != nil {
			t.Fatal(err)
		}
		disk, flags := c.Disk(3), node.Config{PeerAddress: c.Address(3), Founders: c.Founders()}
		before := nodetest.Contents(t, disk, datadir.MetadataGroup, ".log")
		failing := c.Launch(errfs.Wrap(disk, errfs.PathSuffix("identity.tmp", errfs.EIO)), flags)
		started := failing.EndsWithin(10 * time.Second)
		failing.Stop()
		if started || !slices.EqualFunc(before, nodetest.Contents(t, disk, datadir.MetadataGroup, ".log"), bytes.Equal) {
			t.Fatalf("the metadata log has changed under the old identity; Open = %v", failing.Err)
		}
		if err := c.Start(3); err != nil {
			t.Fatal(err)
		}
		wantVersion(t, c.Node(3), metadata.VersionMax, metadata.VersionMax)
	})
}

func TestFinalizeSkipsNoNodeThatIsConnectedToAPeer(t *testing.T) {
	withOldestVersion(t, func(t *testing.T, c *nodetest.Cluster) {
		defer c.Net.Hold(c.Address(1), c.Address(3))()
		defer c.Net.Hold(c.Address(3), c.Address(1))()
		nodetest.Eventually(t, "node 1 loses node 3", func() bool { return !c.Node(1).Up(3) })
		nodetest.WantErrorText(t, finalize(t, c.Node(1), 3), node.ErrCannotFinalize, "still connected")
		wantVersion(t, c.Node(1), metadata.VersionMin, metadata.VersionMin)
	})
}

// withOldestVersion runs a test with three nodes at metadata.VersionMin.
func withOldestVersion(t *testing.T, test func(*testing.T, *nodetest.Cluster)) {
	nodetest.InClusterWith(t, 3, nodetest.AtOldestVersion, func(t *testing.T, c *nodetest.Cluster) {
		test(t, c)
	})
}

func TestFinalizeIncludesJoinedNodes(t *testing.T) {
	withOldestVersion(t, func(t *testing.T, c *nodetest.Cluster) {
		s := c.Launch(memfs.New(), node.Config{PeerAddress: "node4:9192", Join: c.Founders()})
		defer s.Stop()
		joined := s.WantNode(4)
		wantVersion(t, joined, metadata.VersionMin, metadata.VersionMin)
		nodetest.Eventually(t, "node 4 is connected", func() bool { return c.Node(1).Up(4) })
		nodetest.WantErrorText(t, c.Node(1).FinalizeTo(t.Context(), metadata.VersionMax+1, nil), node.ErrCannotFinalize, "upgrade it first")
		if err := finalize(t, c.Node(1)); err != nil {
			t.Fatal(err)
		}
		wantVersion(t, joined, metadata.VersionMax, metadata.VersionMax)
	})
}

func TestFinalizeAfterRecoveryLeavesOutLostNodes(t *testing.T) {
	withOldestVersion(t, func(t *testing.T, c *nodetest.Cluster) {
		c.StopAll()
		retired := c.Disk(2)
		c.MustRecoverMetadata(1, 2, 3)
		c.MustRestart(1)
		c.RecoverOn(1, "", 2, 3)
		wantVersion(t, c.Node(1), metadata.VersionMin, metadata.VersionMin)

		nodetest.MustSucceed(t, finalize(t, c.Node(1), 2)) // a lost node may be named, but need not be
		wantVersion(t, c.Node(1), metadata.VersionMax, metadata.VersionMax)

		c.Launch(retired, node.Config{PeerAddress: c.Address(2), Founders: c.Founders()}).WantError(node.ErrRejected, "replaced")
		c.SetDisk(2, memfs.New())
		c.MustRestart(2)
		wantVersion(t, c.Node(2), metadata.VersionMax, metadata.VersionMax)
	})
}

// Each Metadata request asks whether the cluster is a fork, which must not wait for a slow disk.
func TestClusterIDIsKnownWhileIdentityIsWritten(t *testing.T) {
	nodetest.InClusterWith(t, 1, nodetest.AtOldestVersion, func(t *testing.T, c *nodetest.Cluster) {
		c.Stop(1)
		var armed atomic.Bool
		writing, release := make(chan struct{}), make(chan struct{})
		c.SetDisk(1, errfs.Wrap(c.Disk(1), nodetest.OnOp(func(op errfs.Op) {
			if op.Kind == errfs.OpWrite && strings.Contains(op.Path, "identity") && armed.Swap(false) {
				close(writing)
				<-release
			}
		})))
		c.MustRestart(1)
		armed.Store(true)
		var all sync.WaitGroup
		defer all.Wait()
		defer close(release)
		all.Go(func() {
			if err := c.Node(1).FinalizeIdentity(metadata.VersionMax); err != nil {
				t.Error(err)
			}
		})
		<-writing
		var known atomic.Bool
		all.Go(func() { known.Store(c.Node(1).ClusterID() != "" && len(c.Node(1).Brokers()) == 1) })
		nodetest.Eventually(t, "the cluster ID and the brokers", known.Load)
	})
}
