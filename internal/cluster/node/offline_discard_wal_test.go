package node

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/advice"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/storage/wal"
)

var firstWALFile = filepath.Join(config.Dir, wal.DirName, "00000000")

func confirmedWAL(offline.WALDiscardPlan) error { return nil }

func withSmallWAL(cfg *Config) { cfg.Settings.WALBytes, cfg.Settings.OffsetsPartitions = 2<<20, 1 }

// walCrash is a node that has lost power. Topics gap, tail and whole each have offsets 0 and 1 in
// their segment, and 2 to 5 only in the WAL, as is group billing's commit of offset 6 for each.
// Offset 5 of tail is the only batch of producer once.
type walCrash struct {
	fs         *memfs.FS
	topics     map[string]*metadata.Topic
	main, once batch.ProducerID
}

func crashWithWAL(t *testing.T) walCrash {
	t.Helper()
	mem, cfg, names := memfs.New(), config, []string{"gap", "tail", "whole"}
	withSmallWAL(&cfg)
	n := openWith(t, mem, cfg)
	c := walCrash{topics: map[string]*metadata.Topic{}, main: producerID(t, n), once: producerID(t, n)}
	for _, name := range names {
		c.topics[name] = create(t, n, name, 1)
		commitOffset(t, n, "billing", c.topics[name], 0, 0)
	}
	for offset := range batch.Sequence(6) {
		if offset == 2 {
			n.flushers.CheckpointWAL()
		}
		for _, name := range names {
			synctest.Wait()
			id, sequence, d := c.main, offset, make(done, 1)
			if name == "tail" && offset == 5 {
				id, sequence = c.once, 0
			}
			submit(t, n, c.topics[name], submissionOf(t, id, sequence, d, fmt.Sprintf("record %s %d", name, offset)))
			if a := <-d; a.Err != nil {
				t.Fatal(a.Err)
			}
		}
	}
	for _, name := range names {
		commitOffset(t, n, "billing", c.topics[name], 0, 6)
	}
	c.fs = mem.CrashClone(0, nil)
	closeNode(t, n)
	return c
}

// corruptFrame flips a bit in the frame that holds text.
func corruptFrame(t *testing.T, fs vfs.FS, text string) {
	t.Helper()
	rewriteFile(t, fs, firstWALFile, func(b []byte) []byte {
		b[bytes.Index(b, []byte(text))] ^= 1
		return b
	})
}

// dataListing is listing without the sync mark, which every start writes.
func dataListing(t *testing.T, fs vfs.FS) string {
	t.Helper()
	return regexp.MustCompile(`.*/synced .*`).ReplaceAllString(listing(t, fs, config.Dir), "")
}

// logEnds describes the partitions of an inspection.
func logEnds(found offline.Inspection) (ends []string) {
	for _, g := range found.Groups[1:] {
		ends = append(ends, fmt.Sprintf("%s %d %t", g.Topic, g.Next, g.Opens))
	}
	return ends
}

func TestInspectReplaysWALInMemory(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := crashWithWAL(t)
		before := listing(t, c.fs, config.Dir)
		found, err := offline.Inspect(offlineEnv(c.fs, 2), config.Dir)
		want := []string{"__consumer_offsets 6 true", "gap 6 true", "tail 6 true", "whole 6 true"}
		if err != nil || len(found.Problems) > 0 || found.Replay.Groups != 4 || !slices.Equal(logEnds(found), want) {
			t.Fatalf("Inspect = %+v, %v, want %v", found, err, want)
		}
		if listing(t, c.fs, config.Dir) != before {
			t.Error("Inspect changed files")
		}

		// The segment has lost its last synced entry. The plan counts the records and the commit
		// that only the WAL has.
		rewriteFile(t, c.fs, filesOf(t, c.fs, seglog.GroupID(c.topics["gap"].Partitions[0].Group), ".log")[0], func(b []byte) []byte {
			return bytes.Replace(b, []byte("gap 1"), []byte("GAP 1"), 1)
		})
		plan, err := offline.DiscardCorrupt(offlineEnv(c.fs, 2), config.Dir, "gap", 0, confirmed, confirmed)
		if err != nil || plan.Partition.Loss.First() != 1 || !slices.Equal(plan.Groups, []offline.AffectedGroup{{Name: "billing", Committed: 6, Resume: 1, Clamped: true}}) {
			t.Fatalf("DiscardCorrupt = %+v, %v", plan, err)
		}
		n := open(t, c.fs, 2)
		defer closeNode(t, n)
		if _, offsets := readAll(t, n, c.topics["whole"]); len(offsets) != 6 || committedOffsets(t, n, "gap", "billing")[0] != 1 {
			t.Errorf("after DiscardCorrupt: whole serves %v, or the commit was not moved", offsets)
		}
	})
}

// A start reports a segment that ends before the WAL's records for it, and so must Inspect.
func TestInspectRaisesRecoveryPointsOverWAL(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := crashWithWAL(t)
		rewriteFile(t, c.fs, filesOf(t, c.fs, seglog.GroupID(c.topics["gap"].Partitions[0].Group), ".log")[0], func(b []byte) []byte {
			return b[:len(b)-1]
		})
		found, err := offline.Inspect(offlineEnv(c.fs, 2), config.Dir)
		if err != nil {
			t.Fatal(err)
		}
		closeNode(t, open(t, c.fs, 2))
		started, err := offline.Inspect(offlineEnv(c.fs, 2), config.Dir)
		if err != nil || found.Groups[2].Opens || found.Groups[2].OpenError != started.Groups[2].OpenError || !reflect.DeepEqual(found.Groups[2].Loss, started.Groups[2].Loss) {
			t.Errorf("before a start: %+v\nafter it: %+v, %v", found.Groups[2], started.Groups[2], err)
		}
	})
}

func TestCorruptWALFailsStartAndChangesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := crashWithWAL(t)
		if _, err := offline.DiscardWAL(offlineEnv(c.fs, 2), config.Dir, confirmedWAL); err == nil || !strings.Contains(err.Error(), "not corrupt") {
			t.Errorf("DiscardWAL of an intact WAL = %v", err)
		}
		for name, corrupt := range map[string]func(fs *memfs.FS){
			"flipped bit": func(fs *memfs.FS) { corruptFrame(t, fs, "gap 3") },
			"short file":  func(fs *memfs.FS) { rewriteFile(t, fs, firstWALFile, func(b []byte) []byte { return b[:len(b)-1] }) },
			"no files":    func(fs *memfs.FS) { _ = wal.Remove(fs, config.Dir) },
		} {
			fs := c.fs.KillClone()
			corrupt(fs)
			before := dataListing(t, fs)
			_, started := Open(t.Context(), env(t, fs, 2), config)
			_, discarded := offline.DiscardCorrupt(offlineEnv(fs, 2), config.Dir, "gap", 0, confirmed, confirmed)
			for _, err := range []error{started, discarded} {
				if !errors.Is(err, datadir.ErrCorrupt) || !strings.Contains(err.Error(), "accept-loss var/data --wal") {
					t.Errorf("%s: error = %v", name, err)
				}
			}
			if found, err := offline.Inspect(offlineEnv(fs, 2), config.Dir); err != nil || len(found.Problems) != 1 || found.WALAdvice == "" {
				t.Errorf("%s: Inspect = %+v, %v", name, found, err)
			}
			declined := errors.New("declined")
			if _, err := offline.DiscardWAL(offlineEnv(fs, 2), config.Dir, func(offline.WALDiscardPlan) error { return declined }); !errors.Is(err, declined) {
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
	inBubble(t, func(t *testing.T) {
		fs, groups := crashWithWAL(t).fs, filepath.Join(config.Dir, groupsName)
		names, err := fs.List(groups)
		mustSucceed(t, err)
		for _, name := range names {
			mustSucceed(t, raftlog.RemoveAside(fs, filepath.Join(groups, name)))
		}
		before := dataListing(t, fs)
		if _, err := Open(t.Context(), env(t, fs, 2), config); !errors.Is(err, datadir.ErrCorrupt) || dataListing(t, fs) != before {
			t.Errorf("Open = %v, and the files changed from\n%s\nto\n%s", err, before, dataListing(t, fs))
		}
	})
}

// Wherever the process or the machine stops, the node does not start before every partition has its
// marks and clamps.
func TestDiscardWALSurvivesEveryCrash(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := crashWithWAL(t)
		corruptFrame(t, c.fs, "gap 3")
		corruptFrame(t, c.fs, "tail 5")
		rng := rand.New(rand.NewPCG(1, 1))
		type crash struct {
			fs   *memfs.FS
			boot byte
		}
		var crashes []crash
		fs := errfs.Wrap(c.fs, onOp(func(op errfs.Op) {
			if !slices.Contains([]errfs.Kind{errfs.OpRead, errfs.OpList, errfs.OpSize, errfs.OpOpen, errfs.OpClose}, op.Kind) {
				crashes = append(crashes, crash{c.fs.KillClone(), 2}, crash{c.fs.CrashClone(50, rng), 3})
			}
		}))
		plan, err := offline.DiscardWAL(offlineEnv(fs, 2), config.Dir, confirmedWAL)
		if err != nil || len(plan.Partitions) != 4 || len(plan.Corrupt) > 0 || !plan.GroupsComplete ||
			!slices.Equal(plan.Partitions[1].Groups, []offline.AffectedGroup{{Name: "billing", Committed: 6, Resume: 3, Clamped: true}}) || plan.Partitions[1].Partition.TornBytes == 0 {
			t.Fatalf("plan = %+v, %v", plan, err)
		}
		for i, at := range append(crashes, crash{c.fs.CrashClone(0, rng), 3}) {
			if i%crashStride != 0 {
				continue
			}
			if _, err := offline.DiscardWAL(offlineEnv(at.fs, at.boot), config.Dir, confirmedWAL); err != nil && !strings.Contains(err.Error(), "not corrupt") {
				t.Fatalf("crash %d: %v", i, err)
			}
			n := open(t, at.fs, at.boot)
			for name, end := range map[string]int{"gap": 3, "tail": 5, "whole": 6} {
				_, offsets := readAll(t, n, c.topics[name])
				if committed := committedOffsets(t, n, name, "billing")[0]; len(offsets) != end || committed != int64(end) {
					t.Errorf("crash %d: %s serves %v and has commit %d, want %d", i, name, offsets, committed, end)
				}
				if a := produce(t, n, c.topics[name], c.once, 1); a.Err != nil || a.Base != batch.Offset(end) {
					t.Errorf("crash %d: second batch of a producer that %s does not know = %+v", i, name, a)
				}
			}
			if a := produce(t, n, c.topics["whole"], c.main, 5); a.Err != nil || a.Base != 5 {
				t.Errorf("crash %d: retry = %+v", i, a)
			}
			closeNode(t, n)
		}
	})
}

// Once a log has changed, the frames must not be replayed, even if their file turns out to be
// intact.
func TestInterruptedDiscardWALOutlastsCorruption(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := crashWithWAL(t)
		intact := bytes.Clone(content(t, c.fs, firstWALFile))
		corruptFrame(t, c.fs, "gap 3")
		failing := errfs.Wrap(c.fs, errfs.On(errfs.OpCreate, errfs.Fail(errors.New("no quarantine file"))))
		if _, err := offline.DiscardWAL(offlineEnv(failing, 2), config.Dir, confirmedWAL); err == nil {
			t.Fatal("DiscardWAL did not fail")
		}
		rewriteFile(t, c.fs, firstWALFile, func([]byte) []byte { return intact })
		if _, err := Open(t.Context(), env(t, c.fs, 2), config); !errors.Is(err, datadir.ErrCorrupt) || !strings.Contains(err.Error(), "interrupted") {
			t.Fatalf("Open = %v", err)
		}
	})
}

// Corruption in a segment is left to offline.DiscardCorrupt, whose loss the operator confirms
// separately.
func TestDiscardWALLeavesOtherCorruption(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := crashWithWAL(t)
		corruptFrame(t, c.fs, "gap 3")
		corruptBatch(t, c.fs, c.topics["whole"], 1)
		withOffsets := c.fs.KillClone()
		plan, err := offline.DiscardWAL(offlineEnv(c.fs, 2), config.Dir, confirmedWAL)
		if err != nil || len(plan.Corrupt) != 1 || plan.Corrupt[0].Topic != "whole" || !plan.GroupsComplete {
			t.Fatalf("plan = %+v, %v", plan, err)
		}
		if plan, err := offline.DiscardCorrupt(offlineEnv(c.fs, 2), config.Dir, "whole", 0, confirmed, confirmed); err != nil || len(plan.Groups) != 1 {
			t.Fatalf("DiscardCorrupt = %+v, %v", plan, err)
		}
		corruptBatch(t, withOffsets, &metadata.Topic{Partitions: []metadata.Partition{{Group: uint64(plan.Partitions[0].Partition.Group)}}}, 0)
		if plan, err := offline.DiscardWAL(offlineEnv(withOffsets, 2), config.Dir, confirmedWAL); err != nil || len(plan.Corrupt) != 2 || plan.GroupsComplete {
			t.Errorf("with corrupt committed offsets: plan = %+v, %v", plan, err)
		}
	})
}

// The lost frame had the entry that allowed the first segments to be removed.
func TestDiscardWALRestoresLogStart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		mem, cfg := memfs.New(), smallSegments()
		withSmallWAL(&cfg)
		n := openWith(t, mem, cfg)
		// The WAL's files are created on demand, and the trim must not overtake that.
		produce(t, n, create(t, n, "warmup", 1), producerID(t, n), 0)
		synctest.Wait()
		topic := create(t, n, "payments", 1)
		fillAndTrim(t, n, topic, 18, 16)
		advance(time.Second)
		fs := mem.CrashClone(0, nil)
		closeNode(t, n)
		if err := wal.Remove(fs, config.Dir); err != nil {
			t.Fatal(err)
		}
		plan, err := offline.DiscardWAL(offlineEnv(fs, 2), config.Dir, confirmedWAL)
		if err != nil || len(plan.Corrupt) > 0 || !plan.Partitions[0].Partition.Salvageable {
			t.Fatalf("plan = %+v, %v", plan, err)
		}
		n = open(t, fs, 2)
		defer closeNode(t, n)
		if a := produce(t, n, topic, producerID(t, n), 0); a.Err != nil || a.Base != plan.Partitions[0].Partition.Loss.Kept().Next {
			t.Errorf("first batch = %+v, want it after %+v", a, plan.Partitions[0].Partition.Loss.Kept())
		}
	})
}

// A replica that gave up entries would break the promises that it has made to its leader.
func TestDiscardWALOnlyOnTheOnlyNode(t *testing.T) {
	t.Parallel()
	for _, count := range []int{1, 3} {
		synctest.Test(t, func(t *testing.T) {
			c := startClusterWith(t, count, withSmallWAL)
			defer c.stopAll()
			topic := c.create(0, newTopic("payments", 1, int16(count)))
			leader := c.leader(topic, 0)
			fillAndTrim(t, c.nodes[leader], topic, 5, 0)
			synctest.Wait()
			c.kill(leader)
			fs := c.fs[leader]
			if err := wal.Remove(fs, config.Dir); err != nil {
				t.Fatal(err)
			}
			before := dataListing(t, fs)
			started := c.start(leader)
			if !errors.Is(started, datadir.ErrCorrupt) || strings.Contains(started.Error(), advice.ReplaceDisk) != (count > 1) {
				t.Fatalf("%d nodes: start = %v", count, started)
			}
			_, err := offline.DiscardWAL(offlineEnv(fs, c.boots[leader]), config.Dir, confirmedWAL)
			if count == 1 {
				if err = errors.Join(err, c.start(leader)); err != nil {
					t.Fatal(err)
				}
				return
			}
			_, recovered := c.recoverMetadata(leader, int32((leader+1)%3+1), int32((leader+2)%3+1))
			if !errors.Is(err, datadir.ErrCorrupt) || !errors.Is(recovered, datadir.ErrCorrupt) || dataListing(t, fs) != before {
				t.Errorf("DiscardWAL = %v, RecoverMetadata = %v, or files were changed", err, recovered)
			}
		})
	}
}

// Emptying the directory would lose everything, although the cluster once had other nodes.
func TestDiscardWALAfterClusterHasShrunk(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := startClusterWith(t, 1, withSmallWAL)
		defer c.stopAll()
		n, topic := c.nodes[0], c.create(0, newTopic("payments", 1, 1))
		second := c.launch(memfs.New(), Config{PeerAddress: "node2:9192", Join: c.founders})
		second.wantNode(2)
		second.stop()
		if err := adminOf(n).ChangeNodeState(t.Context(), 2, "", metadata.NodeDecommissioning); err != nil {
			t.Fatal(err)
		}
		eventually(t, "node 2 is removed", func() bool { return len(n.Brokers()) == 1 })
		c.leader(topic, 0)
		fillAndTrim(t, n, topic, 5, 0)
		if !n.dir.Identity.MultiNode() {
			t.Fatal("the cluster has not grown")
		}
		synctest.Wait()
		c.kill(0)
		if err := wal.Remove(c.fs[0], config.Dir); err != nil {
			t.Fatal(err)
		}
		if _, err := offline.DiscardWAL(offlineEnv(c.fs[0], c.boots[0]), config.Dir, confirmedWAL); err != nil {
			t.Fatal(err)
		}
		c.mustRestart(0)
		c.leader(topic, 0)
		eventually(t, "all records are served", func() bool { _, offsets := readAll(t, c.nodes[0], topic); return len(offsets) == 5 })
	})
}
