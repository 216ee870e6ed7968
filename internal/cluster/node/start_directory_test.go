package node_test

import (
	"errors"
	iofs "io/fs"
	"path/filepath"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/diskspace"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

func TestFoundersLogAndPinTheClusterID(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.StartCluster(t, 3)
		otherID := c.Node(1).ClusterID()
		c.StopAll()
		for _, nodeID := range c.IDs() {
			c.SetDisk(nodeID, memfs.New())
		}
		c.CollectLogs()
		c.StartAll()
		id := c.Node(1).ClusterID()
		c.StopAll()
		for _, nodeID := range c.IDs() {
			if log := c.Log(nodeID).String(); !strings.Contains(log, `new cluster in an empty data directory" cluster=`+id) {
				t.Errorf("node %d did not log the new cluster:\n%s", nodeID, log)
			}
		}

		c.Configure = func(cfg *node.Config) { cfg.ClusterID = otherID }
		if err := c.Start(1); !errors.Is(err, node.ErrWrongCluster) {
			t.Errorf("start with another cluster's id: %v, want ErrWrongCluster", err)
		}
		c.Configure = func(cfg *node.Config) { cfg.ClusterID = id }
		c.StartAll()
		c.StopAll()

		// All volumes are unmounted, so no other founder could reject the empty directories.
		for _, nodeID := range c.IDs() {
			c.SetDisk(nodeID, memfs.New())
			if err := c.Start(nodeID); !errors.Is(err, node.ErrNoCluster) {
				t.Errorf("node %d on an empty disk: %v, want ErrNoCluster", nodeID, err)
			}
			if names, err := c.Disk(nodeID).List("."); err != nil || len(names) > 0 {
				t.Errorf("node %d left %v on the empty disk (%v)", nodeID, names, err)
			}
		}
	})
}

// A founder that crashed after storing the cluster id, but before creating its state file, still
// belongs to that cluster.
func TestClusterIDOfFounderWithoutStateFile(t *testing.T) {
	nodetest.InCluster(t, 1, func(t *testing.T, c *nodetest.Cluster) {
		c.StopAll()
		c.SetDisk(1, memfs.New())
		e := nodetest.Env(t, c.Disk(1), 0)
		identity, err := bootstrap.OpenIdentity(bootstrap.IdentityConfig{
			FS: e.FS, Dir: nodetest.Config.Dir, Random: e.Random, Self: c.Address(1), Founders: c.Founders(), Logger: e.Logger,
		})
		if err == nil {
			err = identity.Bootstrap(t.Context(), nil)
		}
		if err != nil {
			t.Fatal(err)
		}
		c.Configure = func(cfg *node.Config) { cfg.ClusterID = bootstrap.FormatClusterID(identity.Cluster()) }
		c.StartAll()
	})
}

// A node that has lost its identity file is corrupt with any flags, and not a single node with the
// wrong ones.
func TestClusterNodeWithoutIdentityFileIsCorrupt(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.StartCluster(t, 3)
		c.StopAll()
		for _, id := range c.IDs() {
			address := c.Address(id)
			disk := c.Disk(id).(*memfs.FS)
			if err := disk.Remove(nodetest.Config.Dir + "/identity"); err != nil {
				t.Fatal(err)
			}
			for _, flags := range []node.Config{
				{PeerAddress: address, Founders: c.Founders()},
				{PeerAddress: address, Join: c.Founders()},
				{PeerAddress: address, Join: c.Founders(), NodeID: id},
			} {
				c.Launch(disk.KillClone(), flags).WantError(datadir.ErrCorrupt, "lost its identity file")
			}
		}
	})
}

// A snapshot that only a newer version can read is reported as such, not as corruption or a generic
// error.
func TestNewerSnapshotFailsWithNewerFormat(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, group string
		newer       func(body []byte) []byte
	}{
		{"deduplication rules", "0000000000000001", func(b []byte) []byte { b[1] = 99; return b }},
		{"metadata field", "0000000000000000", func(b []byte) []byte {
			return []byte(strings.Replace(string(b), "{", `{"colour":1,`, 1))
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			fs := memfs.New()
			n := nodetest.Open(t, fs, 1)
			nodetest.Create(t, n, "payments", 1)
			nodetest.Close(t, n)
			rewriteSnapshot(t, fs, filepath.Join(nodetest.Config.Dir, "groups", c.group), c.newer)
			reserve := filepath.Join(nodetest.Config.Dir, diskspace.ReserveFile)
			if err := fs.Remove(reserve); err != nil && !errors.Is(err, iofs.ErrNotExist) {
				t.Fatal(err)
			}
			if _, err := nodetest.TryOpen(t.Context(), nodetest.Env(t, fs, 1), nodetest.Config); !errors.Is(err, datadir.ErrNewerFormat) {
				t.Errorf("Open = %v, want ErrNewerFormat", err)
			}
			if _, err := fs.Open(reserve); c.group == datadir.GroupName(datadir.MetadataGroup) && !errors.Is(err, iofs.ErrNotExist) {
				t.Errorf("reserve was created in a newer version's directory: %v", err)
			}
		})
	}
}

func rewriteSnapshot(t *testing.T, fs vfs.FS, dir string, change func([]byte) []byte) {
	t.Helper()
	base, err := snapshot.Read(fs, filepath.Join(dir, "00000000000000000002.base"), sections.Schema)
	if err != nil {
		t.Fatal(err)
	}
	base.Body = change(base.Body)
	if err := snapshot.Write(fs, dir, base); err != nil {
		t.Fatal(err)
	}
}

// A newer version created a topic but stopped before creating its partition. This version fails
// with the error that tells the operator to upgrade.
func TestTopicWithNewerRulesFailsWithNewerFormat(t *testing.T) {
	t.Parallel()
	fs := memfs.New()
	e := nodetest.Env(t, fs, 1)
	fatal := make(chan error, 1)
	e.Fatal = func(err error) { fatal <- err }
	n, err := nodetest.TryOpen(t.Context(), e, nodetest.Config)
	if err != nil {
		t.Fatal(err)
	}
	newer := &metadata.CreateTopic{Name: "payments", ID: metadata.ID{1}, Partitions: [][]int32{{1}}, Rules: dedupe.RulesVersion + 1}
	if result, err := n.Parts().Controller.Propose(t.Context(), newer); err != nil || result.Rejected != nil {
		t.Fatal(err, result.Rejected)
	}
	if err := <-fatal; !errors.Is(err, dedupe.ErrUnknownRules) {
		t.Errorf("fatal: %v, want ErrUnknownRules", err)
	}
	nodetest.Close(t, n)
	if _, err := nodetest.TryOpen(t.Context(), nodetest.Env(t, fs, 1), nodetest.Config); !errors.Is(err, datadir.ErrNewerFormat) {
		t.Errorf("Open = %v, want ErrNewerFormat", err)
	}
}

// A single node has no peers file, so only its metadata shows that it once had an identity.
func TestSingleNodeThatHasLostItsIdentityDoesNotStart(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		disk := memfs.New()
		nodetest.Close(t, nodetest.Open(t, disk, 0))
		nodetest.MustSucceed(t, disk.Remove(nodetest.Config.Dir+"/identity"))

		nodetest.NewCluster(t, 0).Launch(disk, node.Config{}).WantError(datadir.ErrCorrupt, "lost its identity file")
	})
}
