package node

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
)

func finalize(t *testing.T, n *Node, without ...int32) error {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	return n.Finalize(ctx, without)
}

// wantVersion checks the confirmed cluster version, and that of the node's identity.
func wantVersion(t *testing.T, n *Node, want, finalized metadata.Version) {
	t.Helper()
	nodesOf(t, n)
	if got, identity := n.Topics().Version(), n.dir.Identity.Version(); got != want || identity != finalized {
		t.Errorf("node %d: version = %d, identity = %d, want %d and %d", n.NodeID(), got, identity, want, finalized)
	}
}

// One founder that supports only version 1 keeps a new cluster at that version.
func TestNewClusterVersion(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		for old, want := range map[string]metadata.Version{"": metadata.VersionMax, "node1:9192": metadata.Version1, "node3:9192": metadata.Version1} {
			c := startClusterWith(t, 3, func(cfg *Config) { cfg.Version1 = cfg.PeerAddress == old })
			for _, n := range c.nodes {
				wantVersion(t, n, want, want)
			}
			c.stopAll()
		}
	})
}

// Finalize changes nothing unless every node responds or is skipped. A skipped node follows when it
// returns, and only then can nodes join.
func TestFinalizeWithoutDeadNode(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := startClusterWith(t, 3, atVersion1)
		defer c.stopAll()
		c.kill(2)
		joiner := Config{PeerAddress: "node4:9192", Join: c.founders}
		c.launch(memfs.New(), joiner).wantError(bootstrap.ErrJoin, "oncemq cluster finalize")
		c.launch(memfs.New(), Config{PeerAddress: c.founders[2], Founders: c.founders}).wantError(bootstrap.ErrEmptied, "finalize --without 3")
		for text, without := range map[string][]int32{"skip it with --without 3": nil, "node 3 does not": {2}, "names node 4": {3, 4}} {
			if err := finalize(t, c.nodes[0], without...); !errors.Is(err, ErrCannotFinalize) || !strings.Contains(err.Error(), text) {
				t.Errorf("Finalize without %v = %v, want %q", without, err, text)
			}
		}
		for _, n := range c.nodes[:2] {
			wantVersion(t, n, metadata.Version1, metadata.Version1)
		}
		if err := errors.Join(finalize(t, c.nodes[0], 3), finalize(t, c.nodes[1]), c.start(2)); err != nil {
			t.Fatal(err)
		}
		eventually(t, "node 3 follows", c.nodes[2].dir.Identity.Finalized)
		for _, n := range c.nodes {
			wantVersion(t, n, metadata.VersionMax, metadata.VersionMax)
			if node, _ := c.nodes[0].Topics().Node(n.NodeID()); node.Disk != n.dir.Identity.Disk() || node.Address != n.cfg.PeerAddress {
				t.Errorf("node %d is recorded as %+v", n.NodeID(), node)
			}
		}
		s := c.launch(memfs.New(), joiner)
		defer s.stop()
		s.wantNode(4)
	})
}

// The version is not committed while a node has failed to write its identity, nor by a restart.
// Running Finalize again completes it.
func TestInterruptedFinalizeIsRepeated(t *testing.T) {
	atEachOlderVersion(t, func(t *testing.T, c *testCluster, old metadata.Version) {
		c.stop(2)
		disk := c.fs[2]
		c.fs[2] = errfs.Wrap(disk, errfs.PathSuffix("identity.tmp", errfs.EIO))
		if err := c.start(2); err != nil {
			t.Fatal(err)
		}
		eventually(t, "node 3 is connected", func() bool { return c.nodes[0].Up(3) })
		if err := finalize(t, c.nodes[0]); err == nil || !strings.Contains(err.Error(), "node 3 was not finalized") {
			t.Fatalf("Finalize = %v, want the failure of node 3", err)
		}
		c.stopAll()
		c.fs[2] = disk
		c.startAll()
		wantVersion(t, c.nodes[0], old, metadata.VersionMax)
		eventually(t, "all are connected", func() bool { return c.nodes[1].Up(1) && c.nodes[1].Up(3) })
		if err := finalize(t, c.nodes[1]); err != nil {
			t.Fatal(err)
		}
		for _, n := range c.nodes {
			wantVersion(t, n, metadata.VersionMax, metadata.VersionMax)
		}
	})
}

// A single node at version 1 has no identity file, and gets a peer listener only once finalized.
func TestFinalizeSingleNode(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := &testCluster{t: t, net: memnet.New()}
		disk, cfg := memfs.New(), config
		cfg.Version1 = true
		closeNode(t, openWith(t, disk, cfg))
		c.launch(disk, Config{PeerAddress: "a:9192"}).wantError(bootstrap.ErrJoin, "oncemq cluster finalize")
		n := open(t, disk, 0)
		wantVersion(t, n, metadata.Version1, metadata.Version1)
		if err := finalize(t, n); err != nil {
			t.Fatal(err)
		}
		crashed := disk.CrashClone(0, nil)
		closeNode(t, n)
		s := c.launch(crashed, Config{PeerAddress: "a:9192"})
		defer s.stop()
		wantVersion(t, s.wantNode(1), metadata.VersionMax, metadata.VersionMax)

		if err := disk.Remove(config.Dir + "/identity"); err != nil {
			t.Fatal(err)
		}
		c.launch(disk, Config{}).wantError(datadir.ErrCorrupt, "lost its identity file")
	})
}

// An older release can open the directory of a skipped node until its identity is written, so no entry
// may arrive before that.
func TestSkippedNodeTakesNoEntriesUntilFinalized(t *testing.T) {
	atEachOlderVersion(t, func(t *testing.T, c *testCluster, _ metadata.Version) {
		c.stop(2)
		if err := finalize(t, c.nodes[0], 3); err != nil {
			t.Fatal(err)
		}
		disk, flags := c.fs[2], Config{PeerAddress: c.founders[2], Founders: c.founders}
		before := contents(t, disk, metadataGroup, ".log")
		failing := c.launch(errfs.Wrap(disk, errfs.PathSuffix("identity.tmp", errfs.EIO)), flags)
		started := failing.endsWithin(10 * time.Second)
		failing.stop()
		if started || !slices.EqualFunc(before, contents(t, disk, metadataGroup, ".log"), bytes.Equal) {
			t.Fatalf("the metadata log has changed under the old identity; Open = %v", failing.err)
		}
		if err := c.start(2); err != nil {
			t.Fatal(err)
		}
		wantVersion(t, c.nodes[2], metadata.VersionMax, metadata.VersionMax)
	})
}

func TestFinalizeSkipsNoNodeThatIsConnectedToAPeer(t *testing.T) {
	atEachOlderVersion(t, func(t *testing.T, c *testCluster, old metadata.Version) {
		defer c.net.Hold(c.founders[0], c.founders[2])()
		defer c.net.Hold(c.founders[2], c.founders[0])()
		eventually(t, "node 1 loses node 3", func() bool { return !c.nodes[0].Up(3) })
		wantErrorText(t, finalize(t, c.nodes[0], 3), ErrCannotFinalize, "still connected")
		wantVersion(t, c.nodes[0], old, old)
	})
}

// atEachOlderVersion runs a test with three nodes at each version below the newest.
func atEachOlderVersion(t *testing.T, test func(*testing.T, *testCluster, metadata.Version)) {
	t.Parallel()
	for old := metadata.Version1; old < metadata.VersionMax; old++ {
		synctest.Test(t, func(t *testing.T) {
			c := startClusterWith(t, 3, atVersion1)
			defer c.stopAll()
			if err := c.nodes[0].FinalizeTo(t.Context(), old, nil); err != nil {
				t.Fatal(err)
			}
			for _, n := range c.nodes {
				wantVersion(t, n, old, old)
			}
			test(t, c, old)
		})
	}
}

func TestFinalizeIncludesJoinedNodes(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := startClusterWith(t, 3, atVersion1)
		defer c.stopAll()
		if err := c.nodes[0].FinalizeTo(t.Context(), metadata.Version2, nil); err != nil {
			t.Fatal(err)
		}
		s := c.launch(memfs.New(), Config{PeerAddress: "node4:9192", Join: c.founders})
		defer s.stop()
		joined := s.wantNode(4)
		wantVersion(t, joined, metadata.Version2, metadata.Version2)
		eventually(t, "node 4 is connected", func() bool { return c.nodes[0].Up(4) })
		wantErrorText(t, c.nodes[0].FinalizeTo(t.Context(), metadata.VersionMax+1, nil), ErrCannotFinalize, "upgrade it first")
		if err := finalize(t, c.nodes[0]); err != nil {
			t.Fatal(err)
		}
		wantVersion(t, joined, metadata.VersionMax, metadata.VersionMax)
	})
}

func TestFinalizeAfterRecoveryLeavesOutLostNodes(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := startClusterWith(t, 3, atVersion1)
		defer c.stopAll()
		mustSucceed(t, c.nodes[0].FinalizeTo(t.Context(), metadata.Version2, nil))
		c.stopAll()
		retired := c.fs[1]
		c.mustRecoverMetadata(0, 2, 3)
		c.mustRestart(0)
		c.recoverOn(0, "", 2, 3)
		wantVersion(t, c.nodes[0], metadata.Version2, metadata.Version2)

		mustSucceed(t, finalize(t, c.nodes[0], 2)) // a lost node may be named, but need not be
		wantVersion(t, c.nodes[0], metadata.VersionMax, metadata.VersionMax)

		c.launch(retired, Config{PeerAddress: c.founders[1], Founders: c.founders}).wantError(ErrRejected, "replaced")
		c.fs[1] = memfs.New()
		c.mustRestart(1)
		wantVersion(t, c.nodes[1], metadata.VersionMax, metadata.VersionMax)
	})
}
