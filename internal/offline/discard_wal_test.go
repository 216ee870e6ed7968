package offline_test

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/cluster/repairadvice"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/storage/wal"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// dataListing is listing without the sync mark, which every start writes.
func dataListing(t *testing.T, fs vfs.FS) string {
	t.Helper()
	return regexp.MustCompile(`.*/synced .*`).ReplaceAllString(nodetest.Listing(t, fs, nodetest.Config.Dir), "")
}

// logEnds describes the partitions of an inspection.
func logEnds(found offline.Inspection) (ends []string) {
	for _, g := range found.Groups[1:] {
		ends = append(ends, fmt.Sprintf("%s: next offset %d, opens: %t", g.Topic, g.Next, g.Opens))
	}
	return ends
}

func TestInspectReplaysWALInMemory(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.CrashWithWAL(t)
		before := nodetest.Listing(t, c.FS, nodetest.Config.Dir)
		found, err := offline.Inspect(nodetest.OfflineEnv(c.FS, 2), nodetest.Config.Dir)
		want := []string{
			"__consumer_offsets: next offset 6, opens: true",
			"gap: next offset 6, opens: true",
			"tail: next offset 6, opens: true",
			"whole: next offset 6, opens: true",
		}
		if err != nil || len(found.Problems) > 0 || found.Replay.Groups != 4 || !slices.Equal(logEnds(found), want) {
			t.Fatalf("Inspect = %+v, %v, want %v", found, err, want)
		}
		if nodetest.Listing(t, c.FS, nodetest.Config.Dir) != before {
			t.Error("Inspect changed files")
		}

		// The segment has lost its last synced entry. The plan counts the records and the commit
		// that only the WAL has.
		nodetest.RewriteFile(t, c.FS, nodetest.FilesOf(t, c.FS, raftid.Group(c.Topics["gap"].Partitions[0].Group), ".log")[0], func(b []byte) []byte {
			return bytes.Replace(b, []byte("gap 1"), []byte("GAP 1"), 1)
		})
		plan, err := offline.DiscardCorrupt(nodetest.OfflineEnv(c.FS, 2), nodetest.Config.Dir, "gap", 0, nodetest.Confirmed, nodetest.Confirmed)
		if err != nil || plan.Partition.Loss.First() != 1 || !slices.Equal(plan.Groups, []offline.AffectedGroup{{Name: "billing", Committed: 6, Resume: 1, Clamped: true}}) {
			t.Fatalf("DiscardCorrupt = %+v, %v", plan, err)
		}
		n := nodetest.Open(t, c.FS, 2)
		defer nodetest.Close(t, n)
		if _, offsets := nodetest.ReadAll(t, n, c.Topics["whole"]); len(offsets) != 6 || committedOffsets(t, n, "gap", "billing")[0] != 1 {
			t.Errorf("after DiscardCorrupt: whole serves %v, or the commit was not moved", offsets)
		}
	})
}

// A start reports a segment that ends before the WAL's records for it, and so must Inspect.
func TestInspectRaisesRecoveryPointsOverWAL(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.CrashWithWAL(t)
		nodetest.RewriteFile(t, c.FS, nodetest.FilesOf(t, c.FS, raftid.Group(c.Topics["gap"].Partitions[0].Group), ".log")[0], func(b []byte) []byte {
			return b[:len(b)-1]
		})
		found, err := offline.Inspect(nodetest.OfflineEnv(c.FS, 2), nodetest.Config.Dir)
		if err != nil {
			t.Fatal(err)
		}
		nodetest.Close(t, nodetest.Open(t, c.FS, 2))
		started, err := offline.Inspect(nodetest.OfflineEnv(c.FS, 2), nodetest.Config.Dir)
		if err != nil || found.Groups[2].Opens || found.Groups[2].OpenError != started.Groups[2].OpenError || !reflect.DeepEqual(found.Groups[2].Loss, started.Groups[2].Loss) {
			t.Errorf("before a start: %+v\nafter it: %+v, %v", found.Groups[2], started.Groups[2], err)
		}
	})
}

func TestCorruptWALFailsStartAndChangesNothing(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.CrashWithWAL(t)
		if _, err := offline.DiscardWAL(nodetest.OfflineEnv(c.FS, 2), nodetest.Config.Dir, nodetest.ConfirmedWAL); err == nil || !strings.Contains(err.Error(), "not corrupt") {
			t.Errorf("DiscardWAL of an intact WAL = %v", err)
		}
		for name, corrupt := range map[string]func(fs *memfs.FS){
			"flipped bit": func(fs *memfs.FS) { nodetest.CorruptFrame(t, fs, "gap 3") },
			"short file": func(fs *memfs.FS) {
				nodetest.RewriteFile(t, fs, nodetest.FirstWALFile, func(b []byte) []byte { return b[:len(b)-1] })
			},
			"no files": func(fs *memfs.FS) { _ = wal.Remove(fs, nodetest.Config.Dir) },
		} {
			fs := c.FS.KillClone()
			corrupt(fs)
			before := dataListing(t, fs)
			_, started := nodetest.TryOpen(t.Context(), nodetest.Env(t, fs, 2), nodetest.Config)
			_, discarded := offline.DiscardCorrupt(nodetest.OfflineEnv(fs, 2), nodetest.Config.Dir, "gap", 0, nodetest.Confirmed, nodetest.Confirmed)
			for _, err := range []error{started, discarded} {
				if !errors.Is(err, datadir.ErrCorrupt) || !strings.Contains(err.Error(), "accept-loss var/data --wal") {
					t.Errorf("%s: error = %v", name, err)
				}
			}
			if found, err := offline.Inspect(nodetest.OfflineEnv(fs, 2), nodetest.Config.Dir); err != nil || len(found.Problems) != 1 || found.WALAdvice == "" {
				t.Errorf("%s: Inspect = %+v, %v", name, found, err)
			}
			declined := errors.New("declined")
			if _, err := offline.DiscardWAL(nodetest.OfflineEnv(fs, 2), nodetest.Config.Dir, func(offline.WALDiscardPlan) error { return declined }); !errors.Is(err, declined) {
				t.Errorf("%s: declined DiscardWAL = %v", name, err)
			}
			if after := dataListing(t, fs); after != before {
				t.Errorf("%s: files changed from\n%s\nto\n%s", name, before, after)
			}
		}
	})
}

// The volume with the Raft groups is not mounted yet.
func TestStartWithoutGroupsKeepsWAL(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		fs, groups := nodetest.CrashWithWAL(t).FS, filepath.Join(nodetest.Config.Dir, nodetest.GroupsName)
		names, err := fs.List(groups)
		nodetest.MustSucceed(t, err)
		for _, name := range names {
			nodetest.MustSucceed(t, raftlog.RemoveAside(fs, filepath.Join(groups, name)))
		}
		before := dataListing(t, fs)
		if _, err := nodetest.TryOpen(t.Context(), nodetest.Env(t, fs, 2), nodetest.Config); !errors.Is(err, datadir.ErrCorrupt) || dataListing(t, fs) != before {
			t.Errorf("Open = %v, and the files changed from\n%s\nto\n%s", err, before, dataListing(t, fs))
		}
	})
}

// Once a log has changed, the frames must not be replayed, even if their file turns out to be
// intact.
func TestInterruptedDiscardWALOutlastsCorruption(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.CrashWithWAL(t)
		intact := bytes.Clone(nodetest.Content(t, c.FS, nodetest.FirstWALFile))
		nodetest.CorruptFrame(t, c.FS, "gap 3")
		failing := errfs.Wrap(c.FS, errfs.On(errfs.OpCreate, errfs.Fail(errors.New("no quarantine file"))))
		if _, err := offline.DiscardWAL(nodetest.OfflineEnv(failing, 2), nodetest.Config.Dir, nodetest.ConfirmedWAL); err == nil {
			t.Fatal("DiscardWAL did not fail")
		}
		nodetest.MustSucceed(t, c.FS.Rename(nodetest.FirstWALFile+vfs.QuarantineSuffix, nodetest.FirstWALFile))
		nodetest.RewriteFile(t, c.FS, nodetest.FirstWALFile, func([]byte) []byte { return intact })
		if _, err := nodetest.TryOpen(t.Context(), nodetest.Env(t, c.FS, 2), nodetest.Config); !errors.Is(err, datadir.ErrCorrupt) || !strings.Contains(err.Error(), "interrupted") {
			t.Fatalf("Open = %v", err)
		}
	})
}

// Corruption in a segment is left to offline.DiscardCorrupt, whose loss the operator confirms
// separately.
func TestDiscardWALLeavesOtherCorruption(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.CrashWithWAL(t)
		nodetest.CorruptFrame(t, c.FS, "gap 3")
		nodetest.CorruptBatch(t, c.FS, c.Topics["whole"], 1)
		withOffsets := c.FS.KillClone()
		plan, err := offline.DiscardWAL(nodetest.OfflineEnv(c.FS, 2), nodetest.Config.Dir, nodetest.ConfirmedWAL)
		if err != nil || len(plan.Corrupt) != 1 || plan.Corrupt[0].Topic != "whole" || !plan.GroupsComplete {
			t.Fatalf("plan = %+v, %v", plan, err)
		}
		if plan, err := offline.DiscardCorrupt(nodetest.OfflineEnv(c.FS, 2), nodetest.Config.Dir, "whole", 0, nodetest.Confirmed, nodetest.Confirmed); err != nil || len(plan.Groups) != 1 {
			t.Fatalf("DiscardCorrupt = %+v, %v", plan, err)
		}
		nodetest.CorruptBatch(t, withOffsets, &metadata.Topic{Partitions: []metadata.Partition{{Group: uint64(plan.Partitions[0].Partition.Group)}}}, 0)
		if plan, err := offline.DiscardWAL(nodetest.OfflineEnv(withOffsets, 2), nodetest.Config.Dir, nodetest.ConfirmedWAL); err != nil || len(plan.Corrupt) != 2 || plan.GroupsComplete {
			t.Errorf("with corrupt committed offsets: plan = %+v, %v", plan, err)
		}
	})
}

// The lost frame had the entry that allowed the first segments to be removed.
func TestDiscardWALRestoresLogStart(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		mem, cfg := memfs.New(), nodetest.SmallSegments()
		nodetest.WithSmallWAL(&cfg)
		n := nodetest.OpenWith(t, mem, cfg)
		// The WAL's files are created on demand, and the trim must not overtake that.
		nodetest.Produce(t, n, nodetest.Create(t, n, "warmup", 1), nodetest.ProducerID(t, n), 0)
		synctest.Wait()
		topic := nodetest.Create(t, n, "payments", 1)
		nodetest.FillAndTrim(t, n, topic, 18, 16)
		nodetest.Advance(time.Second)
		fs := mem.CrashClone(0, nil)
		nodetest.Close(t, n)
		if err := wal.Remove(fs, nodetest.Config.Dir); err != nil {
			t.Fatal(err)
		}
		plan, err := offline.DiscardWAL(nodetest.OfflineEnv(fs, 2), nodetest.Config.Dir, nodetest.ConfirmedWAL)
		if err != nil || len(plan.Corrupt) > 0 || !plan.Partitions[0].Partition.Salvageable {
			t.Fatalf("plan = %+v, %v", plan, err)
		}
		n = nodetest.Open(t, fs, 2)
		defer nodetest.Close(t, n)
		if a := nodetest.Produce(t, n, topic, nodetest.ProducerID(t, n), 0); a.Err != nil || a.Base != plan.Partitions[0].Partition.Loss.Kept().Next {
			t.Errorf("first batch = %+v, want it after %+v", a, plan.Partitions[0].Partition.Loss.Kept())
		}
	})
}

// A replica that gave up entries would break the promises that it has made to its leader.
func TestDiscardWALOnlyOnTheOnlyNode(t *testing.T) {
	t.Parallel()
	for _, count := range []int{1, 3} {
		synctest.Test(t, func(t *testing.T) {
			c := nodetest.StartClusterWith(t, count, nodetest.WithSmallWAL)
			defer c.StopAll()
			topic := c.Create(1, nodetest.NewTopic("payments", 1, int16(count)))
			leader := c.Leader(topic, 0)
			nodetest.FillAndTrim(t, c.Node(leader), topic, 5, 0)
			synctest.Wait()
			c.Kill(leader)
			fs := c.Disk(leader)
			if err := wal.Remove(fs, nodetest.Config.Dir); err != nil {
				t.Fatal(err)
			}
			before := dataListing(t, fs)
			started := c.Start(leader)
			if !errors.Is(started, datadir.ErrCorrupt) || strings.Contains(started.Error(), repairadvice.ReplaceDisk) != (count > 1) {
				t.Fatalf("%d nodes: start = %v", count, started)
			}
			_, err := offline.DiscardWAL(nodetest.OfflineEnv(fs, c.Boot(leader)), nodetest.Config.Dir, nodetest.ConfirmedWAL)
			if count == 1 {
				if err = errors.Join(err, c.Start(leader)); err != nil {
					t.Fatal(err)
				}
				return
			}
			second, third := nodetest.OtherTwo(leader)
			_, recovered := c.RecoverMetadata(leader, second, third)
			if !errors.Is(err, datadir.ErrCorrupt) || !errors.Is(recovered, datadir.ErrCorrupt) || dataListing(t, fs) != before {
				t.Errorf("DiscardWAL = %v, RecoverMetadata = %v, or files were changed", err, recovered)
			}
		})
	}
}

// Emptying the directory would lose everything, although the cluster once had other nodes.
func TestDiscardWALAfterClusterHasShrunk(t *testing.T) {
	nodetest.InClusterWith(t, 1, nodetest.WithSmallWAL, func(t *testing.T, c *nodetest.Cluster) {
		n, topic := c.Node(1), c.Create(1, nodetest.NewTopic("payments", 1, 1))
		second := c.Launch(memfs.New(), node.Config{PeerAddress: "node2:9192", Join: c.Founders()})
		second.WantNode(2)
		second.Stop()
		if err := n.Admin.ChangeNodeState(t.Context(), 2, "", metadata.NodeDecommissioning); err != nil {
			t.Fatal(err)
		}
		nodetest.Eventually(t, "node 2 is removed", func() bool { return len(n.Brokers()) == 1 })
		c.Leader(topic, 0)
		nodetest.FillAndTrim(t, n, topic, 5, 0)
		synctest.Wait()
		c.Kill(1)
		dir := nodetest.ReplayedDir(t, c.CopyOf(1), c.Boot(1))
		nodetest.MustSucceed(t, errors.Join(dir.ReadIdentity(), dir.Close()))
		if !dir.Identity.MultiNode() {
			t.Fatal("the cluster has not grown")
		}
		if err := wal.Remove(c.Disk(1), nodetest.Config.Dir); err != nil {
			t.Fatal(err)
		}
		if _, err := offline.DiscardWAL(nodetest.OfflineEnv(c.Disk(1), c.Boot(1)), nodetest.Config.Dir, nodetest.ConfirmedWAL); err != nil {
			t.Fatal(err)
		}
		c.MustRestart(1)
		c.Leader(topic, 0)
		nodetest.Eventually(t, "all records are served", func() bool {
			_, offsets := nodetest.ReadAll(t, c.Node(1), topic)
			return len(offsets) == 5
		})
	})
}
