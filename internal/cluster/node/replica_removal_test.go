//go:build integration

package node_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/reclaim"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// restartWatched starts node 1 on disk and fails if the start logs an error, creates a replica of
// the deleted topic, or leaves its files behind.
func restartWatched(t *testing.T, c *nodetest.Cluster, disk *memfs.FS, deleted *metadata.Topic) {
	t.Helper()
	c.CollectLogs()
	c.SetDisk(1, errfs.Wrap(disk, nodetest.OnOp(func(op errfs.Op) {
		for _, p := range deleted.Partitions {
			if op.Kind == errfs.OpMkdirAll && strings.Contains(op.Path, datadir.GroupName(raftid.Group(p.Group))) {
				t.Errorf("deleted replica %s is created", op.Path)
			}
		}
	})))
	if err := c.Start(1); err != nil {
		t.Fatal(err)
	}
	nodetest.Eventually(t, "only the live partition has files", func() bool {
		return len(nodetest.GroupDirs(t, disk)) == 1
	})
	c.Leader(c.AwaitTopic(1, "stays"), 0)
	c.Stop(1)
	if log := c.Log(1).String(); strings.Contains(log, "level=ERROR") {
		t.Errorf("the start logged an error:\n%s", log)
	}
}

// deleteOffline removes a topic's replicas from a stopped node without recording the metadata
// commit index, as older versions do.
func deleteOffline(t *testing.T, disk vfs.FS, topic *metadata.Topic) {
	t.Helper()
	dir := nodetest.DirOn(disk, 0)
	_, err := dir.OpenState()
	if err = errors.Join(err, dir.ReadIdentity()); err != nil {
		t.Fatal(err)
	}
	var configs []raftlog.Config
	for p := range topic.Partitions {
		configs = append(configs, dir.PartitionConfig(topic, int32(p)))
	}
	if err := errors.Join(errors.Join(raftlog.DeleteGroups(t.Context(), configs)...), dir.Close()); err != nil {
		t.Fatal(err)
	}
}

// A node that restarts applies a topic's creation before it learns of the deletion.
func TestReplayDoesNotReviveDeletedReplicas(t *testing.T) {
	t.Parallel()
	for _, history := range []string{"intact", "removed without a commit index", "never created"} {
		t.Run(history, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := nodetest.StartCluster(t, 3)
				defer c.StopAll()
				c.Create(1, nodetest.NewTopic("stays", 1, 3))
				if history == "never created" {
					c.Stop(1)
				}
				gone := c.Create(2, nodetest.NewTopic("gone", 3, 3))
				if history != "never created" {
					nodetest.Eventually(t, "node 1 has the replicas", func() bool {
						return len(nodetest.GroupDirs(t, c.Disk(1))) == 4
					})
					synctest.Wait()
					c.Stop(1)
				}
				padMetadata(t, c.Node(2))
				nodetest.DeleteTopic(t, c.Node(2), "gone")
				if history == "removed without a commit index" {
					deleteOffline(t, c.Disk(1), gone)
				}
				restartWatched(t, c, c.Disk(1).(*memfs.FS), gone)
			})
		})
	}
}

// The machine crashes before each disk operation of a topic deletion. If a replica is no longer
// intact, the recorded commit index covers the deletion: this is what protects the replica once
// its tombstone is dropped, also after a rollback to an older version.
func TestCrashDuringRemoval(t *testing.T) {
	t.Parallel()
	for _, count := range []int{1, 3} {
		t.Run(fmt.Sprint(count), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { crashDuringRemoval(t, count) })
		})
	}
}

func crashDuringRemoval(t *testing.T, count int) {
	c := nodetest.StartCluster(t, count)
	defer c.StopAll()
	c.Create(1, nodetest.NewTopic("stays", 1, int16(count)))
	gone := c.Create(1, nodetest.NewTopic("gone", 2, int16(count)))
	c.Stop(1)

	mem, rng := c.Disk(1).(*memfs.FS), rand.New(rand.NewPCG(1, 2))
	var mu sync.Mutex
	var crashes []*memfs.FS
	armed := false
	arm := func(on bool) { mu.Lock(); defer mu.Unlock(); armed = on }
	c.SetDisk(1, errfs.Wrap(mem, nodetest.OnOp(func(op errfs.Op) {
		mu.Lock()
		defer mu.Unlock()
		if armed && op.Kind != errfs.OpSpace {
			crashes = append(crashes, mem.CrashClone([]int{0, 50, 100}[len(crashes)%3], rng))
		}
	})))
	if err := c.Start(1); err != nil {
		t.Fatal(err)
	}
	arm(true)
	nodetest.DeleteTopic(t, c.Node(1), "gone")
	deletedAt := c.Node(1).Metadata().Applied()
	c.Node(1).AwaitRemoval()
	arm(false)
	crashes = append(crashes, mem.CrashClone(0, rng))
	c.Stop(1)

	begun := 0
	for i, disk := range crashes {
		state, _, err := statefile.Read(disk, nodetest.Config.Dir, [16]byte{1})
		if err != nil {
			t.Fatal(err)
		}
		if state.HasReplica(raftid.Group(gone.Partitions[0].Group)) && state.HasReplica(raftid.Group(gone.Partitions[1].Group)) {
			continue
		}
		begun++
		if metadata, _ := state.Group(datadir.MetadataGroup); metadata.Commit < deletedAt {
			t.Fatalf("crash %d: commit index %d, want at least %d", i, metadata.Commit, deletedAt)
		}
		if count == 1 {
			// in a cluster, going back to an earlier disk would lose acknowledged entries
			c.SetBoot(1, 1)
			restartWatched(t, c, disk, gone)
		}
	}
	if begun < 10 {
		t.Errorf("only %d of %d crashes happened during the removal", begun, len(crashes))
	}
	restartWatched(t, c, mem, gone)
}

// Deleted partitions leave the state file at its next rewrite, whether they were deleted in this
// run or in an earlier one.
func TestTombstonesAreDropped(t *testing.T) {
	t.Parallel()
	for _, restart := range []bool{false, true} {
		fs := memfs.New()
		n := nodetest.Open(t, fs, 1)
		stays := raftid.Group(nodetest.Create(t, n, "stays", 1).Partitions[0].Group)
		nodetest.Create(t, n, "gone", reclaim.RemovalBatch+1)
		nodetest.DeleteTopic(t, n, "gone")
		n.AwaitRemoval()
		if restart {
			nodetest.Close(t, n)
			n = nodetest.Open(t, fs, 1)
			n.AwaitRemoval()
		}
		for term := range uint64(20_000) { // more than 1 MiB of records forces a rewrite
			if _, err := n.Parts().Dir.State.SetVote(stays, 100+term, 0); err != nil {
				t.Fatal(err)
			}
		}
		if groups := n.Parts().Dir.State.Groups(); len(groups) != 2 {
			t.Errorf("restart %t: the state file has %d groups, want 2", restart, len(groups))
		}
		nodetest.Close(t, n)
		n = nodetest.Open(t, fs, 1)
		if left := nodetest.GroupDirs(t, fs); len(left) != 1 {
			t.Errorf("restart %t: %d directories, want 1", restart, len(left))
		}
		nodetest.Close(t, n)
	}
}
