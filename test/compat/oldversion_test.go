//go:build integration

package compat_test

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
	"github.com/oncemq/oncemq/test/compat"
)

// These tests follow the step by which a start raises old data to metadata.VersionMin. They run the
// archives in memory and in virtual time.

// oldCluster is a stopped cluster on the directories of an archive.
type oldCluster struct {
	*nodetest.Cluster
	want    *compat.Manifest
	version metadata.Version // of the archive
}

// withOldData runs a test on one archive of cluster version 1, which lists no disks, and on one of
// version 2. The later ones take the same path, and need the coordinators of a whole broker.
func withOldData(t *testing.T, archive string, test func(oldCluster)) {
	t.Parallel()
	for _, version := range []metadata.Version{metadata.Version1, metadata.Version2} {
		t.Run(fmt.Sprint("version", version), func(t *testing.T) { withArchive(t, version, archive, test) })
	}
}

// withArchive runs a test on an archive of the release that introduced a cluster version.
func withArchive(t *testing.T, version metadata.Version, archive string, test func(oldCluster)) {
	release := releases(t)[version-1]
	m, err := compat.ReadManifest(filepath.Join(release, archive+".json"))
	nodetest.MustSucceed(t, err)
	dir := unpack(t, filepath.Join(release, archive+".tar.gz"))

	nodetest.InBubble(t, func(t *testing.T) {
		c := oldCluster{Cluster: nodetest.NewCluster(t, m.Nodes), want: m, version: version}
		c.SetFounders(m.Founders)
		defer c.StopAll()

		for _, id := range c.IDs() {
			c.SetDisk(id, load(t, filepath.Join(dir, compat.NodeDir(int(id)-1))))
			c.Clock(id).Ahead.Store(int64(time.Until(m.StoppedAt) + time.Minute))
		}
		c.wantIdentities(c.version, c.IDs()...)
		test(c)
	})
}

// load returns a disk on which a copy of a data directory is durable.
func load(t *testing.T, dir string) *memfs.FS {
	disk := memfs.New()
	nodetest.MustSucceed(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		target := path.Join(nodetest.Config.Dir, name)
		if err != nil || entry.IsDir() {
			return errors.Join(err, disk.MkdirAll(target))
		}

		content, err := os.ReadFile(filepath.Join(dir, name))
		return errors.Join(err, vfs.ReplaceFile(disk, target, content), vfs.SyncDirAndParents(disk, path.Dir(target)))
	}))
	return disk
}

func identityVersion(t *testing.T, disk vfs.FS) metadata.Version {
	identity, err := bootstrap.ReadIdentity(disk, nodetest.Config.Dir)
	nodetest.MustSucceed(t, err)
	return identity.Version()
}

func (c oldCluster) wantIdentities(want metadata.Version, nodes ...int32) {
	c.T.Helper()
	for _, id := range nodes {
		if got := identityVersion(c.T, c.Disk(id)); got != want {
			c.T.Fatalf("node %d has an identity of version %d, want %d", id, got, want)
		}
	}
}

// wantServing checks that the nodes are at VersionMin, and that a partition continues at its end.
func (c oldCluster) wantServing(nodes ...int32) {
	c.T.Helper()
	c.wantIdentities(metadata.VersionMin, nodes...)
	for _, n := range c.Nodes(nodes...) {
		if got := n.Topics().Version(); got != metadata.VersionMin {
			c.T.Fatalf("node %d has cluster version %d, want %d", n.NodeID(), got, metadata.VersionMin)
		}
	}

	topic, want := c.AwaitTopic(nodes[0], "payments"), c.want.Topics["payments"].Partitions[0]
	leader := c.Node(c.Leader(topic, 0))
	if ack := nodetest.ProduceAt(c.T, leader, topic, 0, nodetest.ProducerID(c.T, leader), 0); ack.Err != nil || int64(ack.Base) != want.EndOffset {
		c.T.Fatalf("produce = %+v, want offset %d", ack, want.EndOffset)
	}
}

// crashPoint has the disks of all nodes after they have crashed at the same moment.
type crashPoint []*memfs.FS

// startAndCollectCrashes starts all nodes. Until one opens a partition, it records what a kill and
// what a power loss would leave before each sync.
func (c oldCluster) startAndCollectCrashes() (points []crashPoint) {
	var disks crashPoint
	for _, disk := range c.Disks() {
		disks = append(disks, disk.(*memfs.FS))
	}

	// The files of deleted topics do not count, because their removal may free the space for the step.
	var partitionDirs []string
	for group := range datadir.LiveGroups(storedView(c.T, disks[0].KillClone())) {
		if group != datadir.MetadataGroup {
			partitionDirs = append(partitionDirs, datadir.RelativeGroupDir(group))
		}
	}

	var mu sync.Mutex
	opened := false
	for id, disk := range c.Disks() {
		c.SetDisk(id, errfs.Wrap(disk, nodetest.OnOp(func(op errfs.Op) {
			mu.Lock()
			defer mu.Unlock()

			ofPartition := slices.ContainsFunc(partitionDirs, func(dir string) bool { return strings.Contains(op.Path, dir) })
			if ofPartition && op.Kind == errfs.OpOpen && !opened {
				opened = true
				if got := storedView(c.T, disks[id-1].KillClone()).Version(); got != metadata.VersionMin {
					c.T.Errorf("node %d opens %s at cluster version %d", id, op.Path, got)
				}
			}
			if opened || op.Kind != errfs.OpSyncData && op.Kind != errfs.OpSyncDir {
				return
			}

			var killed, powerLost crashPoint
			for _, d := range disks {
				killed = append(killed, d.KillClone())
				powerLost = append(powerLost, d.CrashClone(0, nil))
			}
			points = append(points, killed, powerLost)
		})))
	}

	c.StartAll()
	c.wantServing(c.IDs()...)
	c.StopAll()
	if !opened {
		c.T.Error("no node has opened a partition")
	}
	return points
}

// storedView returns the metadata at the end of a stopped node's log.
func storedView(t *testing.T, disk vfs.FS) *metadata.View {
	d := nodetest.DirOn(disk, 0)
	nodetest.MustSucceed(t, errors.Join(d.ReadState(), d.ReadIdentity()))
	view, err := d.ReadTopics()
	nodetest.MustSucceed(t, errors.Join(err, d.Close()))
	return view
}

func TestOldDataOpensAfterACrashAtEachPointOfItsFirstStart(t *testing.T) {
	for _, archive := range []string{"one-node-clean", "three-nodes-clean"} {
		t.Run(archive, func(t *testing.T) { withOldData(t, archive, crashAtEachPoint) })
	}
}

func crashAtEachPoint(c oldCluster) {
	interrupted := 0
	for i, disks := range c.startAndCollectCrashes() {
		for _, id := range c.IDs() {
			disk := disks[id-1]
			c.SetDisk(id, disk)
			c.SetBoot(id, byte(i%2)) // every second point is a power loss

			// An older release must not get as far as a log that it cannot read.
			identity, stored := identityVersion(c.T, disk), storedView(c.T, disk.KillClone()).Version()
			if identity < stored {
				c.T.Fatalf("point %d: node %d has an identity of version %d, and metadata of version %d", i, id, identity, stored)
			}
			if identity > stored {
				interrupted++
			}
		}

		c.StartAll()
		c.wantServing(c.IDs()...)
		c.StopAll()
	}

	if interrupted == 0 {
		c.T.Error("no crash came between a node's identity and its metadata")
	}
}

func TestNodeThatComesLateFollowsTheNewVersion(t *testing.T) {
	withOldData(t, "three-nodes-clean", func(c oldCluster) {
		// Without a majority, a node stays one that its old release can open.
		if err := c.Start(3); err == nil {
			c.T.Fatal("node 3 has started alone")
		}
		c.wantIdentities(c.version, 3)

		c.MustRestart(1, 2)
		c.wantIdentities(c.version, 3)
		c.MustRestart(3)

		c.Stop(1) // so that the write needs node 3
		c.wantServing(2, 3)
	})
}

// Metadata of version 1 has no disks or peer addresses, so the step takes them from an identity.
func TestOldClusterRecordsItsFoundersAndAdmitsANode(t *testing.T) {
	withOldData(t, "three-nodes-clean", func(c oldCluster) {
		c.MustRestart(1, 2)
		c.MustRestart(3)
		for _, id := range c.IDs() {
			identity, err := bootstrap.ReadIdentity(c.Disk(id), nodetest.Config.Dir)
			nodetest.MustSucceed(c.T, err)
			if got, _ := c.Node(1).Topics().Node(id); got.Disk != identity.Disk() || got.Address != c.Address(id) {
				c.T.Errorf("node %d is recorded as %+v", id, got)
			}
		}

		joiner := c.Launch(memfs.New(), node.Config{PeerAddress: "node4:9192", Join: c.Founders()})
		defer joiner.Stop()
		joiner.WantNode(4)
	})
}

// A single node of version 1 has no identity file, and gets a peer listener only after a start
// without one.
func TestOldSingleNodeGetsAPeerListenerAfterItsFirstStart(t *testing.T) {
	withOldData(t, "one-node-clean", func(c oldCluster) {
		listening := node.Config{PeerAddress: "a:9192"}
		if c.version == metadata.Version1 {
			c.Launch(c.CopyOf(1), listening).WantError(bootstrap.ErrJoin, "once without --peer-listen")
		}

		c.StartAll()
		crashed := c.Disk(1).(*memfs.FS).KillClone()
		c.StopAll()

		s := c.Launch(crashed, listening)
		defer s.Stop()
		if got := s.WantNode(1).Topics().Version(); got != metadata.VersionMin {
			c.T.Errorf("cluster version = %d, want %d", got, metadata.VersionMin)
		}
	})
}

// A node that only others reach could take the entry under its old identity, so it is not skipped.
func TestOldClusterSkipsNoNodeThatIsConnectedToAPeer(t *testing.T) {
	withOldData(t, "three-nodes-clean", func(c oldCluster) {
		c.CollectLogs()
		defer c.Net.Hold(c.Address(1), c.Address(3))()
		defer c.Net.Hold(c.Address(3), c.Address(1))()

		// Node 2 reaches both others, and would take the step for them if it could write its identity.
		disk, release := c.Disk(2), make(chan struct{})
		c.SetDisk(2, errfs.Wrap(disk, errfs.PathSuffix("identity.tmp", nodetest.OnOp(func(errfs.Op) { <-release }))))
		started := c.StartUnlessCorrupt(1, 2, 3)

		nodetest.Advance(45 * time.Second) // a start first waits 30 s for a silent peer
		if c.Log(1).Count("node 3 does not respond to node 1, but is still connected") == 0 || len(c.Running()) > 0 {
			c.T.Errorf("%d nodes have started, want none and the reason:\n%s", len(c.Running()), c.Log(1))
		}
		c.wantIdentities(c.version, 1, 3)

		close(release)
		started()
		c.wantIdentities(metadata.VersionMin, 1, 2, 3)
	})
}

func TestOldDataIsRecoveredWithoutAMajority(t *testing.T) {
	withOldData(t, "three-nodes-clean", func(c oldCluster) {
		c.MustRecoverMetadata(1, 2, 3)
		c.wantIdentities(metadata.VersionMin, 1)

		c.MustRestart(1)
		_, err := c.Node(1).Admin.Recover(c.T.Context(), nodetest.Lose(2, 3))
		nodetest.MustSucceed(c.T, err)

		for _, id := range []int32{2, 3} {
			c.SetDisk(id, memfs.New())
		}
		c.MustRestart(2, 3)
		nodetest.Eventually(c.T, "the replicas are copied", func() bool {
			return !slices.ContainsFunc(c.Node(1).Topics().All(), nodetest.IsMoving)
		})
		c.wantServing(1, 2, 3)
	})
}

// The lost range is a frame of cluster version 5.
func TestAcceptLossRaisesTheIdentityOfOldData(t *testing.T) {
	withOldData(t, "one-node-clean", func(c oldCluster) {
		topic, _ := storedView(c.T, c.CopyOf(1)).ByName("payments")

		corrupt := c.want.Topics["payments"].Partitions[0].Batches[1]
		segment := nodetest.FilesOf(c.T, c.Disk(1), raftid.Group(topic.Partitions[0].Group), ".log")[0]
		nodetest.RewriteFile(c.T, c.Disk(1), segment, func(b []byte) []byte {
			b[bytes.Index(b, corrupt.Sent[batch.HeaderSize:])] ^= 1
			return b
		})

		env := nodetest.OfflineEnv(c.Disk(1), 0)
		declined := errors.New("declined")
		_, err := offline.DiscardCorrupt(env, nodetest.Config.Dir, "payments", 0, func(offline.DiscardPlan) error { return declined }, nil)
		if !errors.Is(err, declined) {
			c.T.Fatalf("declined repair = %v", err)
		}
		c.wantIdentities(c.version, 1)

		_, err = offline.DiscardCorrupt(env, nodetest.Config.Dir, "payments", 0, nodetest.Confirmed, nodetest.Confirmed)
		nodetest.MustSucceed(c.T, err)
		c.wantIdentities(metadata.VersionMin, 1)

		c.StartAll()
		p, _ := c.Node(1).Partition(topic.ID, 0)
		if lost := p.Status().Lost; lost.Empty() || int64(lost.Next) <= corrupt.Offset {
			c.T.Errorf("lost range = %v, want one with offset %d", lost, corrupt.Offset)
		}
	})
}

// Discarding a WAL can write a lost range too. Cluster version 1 has no WAL.
func TestAcceptLossOfAWALRaisesTheIdentityOfOldData(t *testing.T) {
	withArchive(t, metadata.Version2, "one-node-killed", func(c oldCluster) {
		for _, file := range []string{"00000000", "00000001", "00000002", "00000003"} {
			nodetest.RewriteFile(c.T, c.Disk(1), path.Join(path.Dir(nodetest.FirstWALFile), file), func(b []byte) []byte {
				b[100] ^= 1
				return b
			})
		}

		_, err := offline.DiscardWAL(nodetest.OfflineEnv(c.Disk(1), 0), nodetest.Config.Dir, nodetest.ConfirmedWAL)
		nodetest.MustSucceed(c.T, err)
		c.wantIdentities(metadata.VersionMin, 1)
		c.StartAll()
	})
}

func TestOldClusterNamesANodeThatCannotRaiseItsIdentity(t *testing.T) {
	withOldData(t, "three-nodes-clean", func(c oldCluster) {
		c.CollectLogs()
		disk := c.Disk(3)
		c.SetDisk(3, errfs.Wrap(disk, errfs.PathSuffix("identity.tmp", errfs.ENOSPC)))
		full := c.Launch(c.Disk(3), node.Config{PeerAddress: c.Address(3), Founders: c.Founders()})
		started := c.StartUnlessCorrupt(1, 2)

		nodetest.Advance(15 * time.Second)
		if c.Log(1).Count("node 3 was not finalized") == 0 || c.Log(1).Count("or stop it") == 0 {
			c.T.Errorf("node 1 does not name node 3 and the remedy:\n%s", c.Log(1))
		}

		full.Stop()
		started()
		c.wantServing(1, 2)

		c.SetDisk(3, disk)
		c.MustRestart(3)
		c.wantIdentities(metadata.VersionMin, 3)
	})
}
