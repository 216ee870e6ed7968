//go:build integration

package node_test

import (
	"bytes"
	cryptorand "crypto/rand"
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/cleaning"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/security/scram"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// The markers are valid base64, so that a credential's salt can be stored as one.
const deletedMarker, keptMarker = "DeletedDeletedDeleted000", "KeptKeptKeptKeptKeptKept"

// filesWith returns the files at and below path that contain a marker.
func filesWith(t *testing.T, fs vfs.FS, path, marker string) (found []string) {
	names, err := fs.List(path)
	if err != nil && bytes.Contains(nodetest.Content(t, fs, path), []byte(marker)) {
		return []string{path}
	}
	for _, name := range names {
		found = append(found, filesWith(t, fs, filepath.Join(path, name), marker)...)
	}
	return found
}

func wantErased(t *testing.T, fs vfs.FS) {
	t.Helper()
	if files := filesWith(t, fs, nodetest.Config.Dir, deletedMarker); len(files) > 0 {
		t.Fatalf("deleted data is in %q", files)
	}
}

// setSalt sets a user's credential, or deletes the user if marker is empty.
func setSalt(t *testing.T, n *nodetest.Node, user, marker string) {
	c, err := metadata.NewAlterUser(user, cryptorand.Reader)
	nodetest.MustSucceed(t, err)
	if salt, _ := base64.StdEncoding.DecodeString(marker); marker == "" {
		c.Delete = []scram.Mechanism{scram.SHA256}
	} else {
		c.Set = []scram.Credential{scram.NewCredential(scram.SHA256, make([]byte, 32), salt, scram.DefaultIterations)}
	}
	nodetest.MustSucceed(t, n.Execute(t.Context(), c))
}

func eraseConfig(cfg *node.Config) {
	cfg.Settings.CleanerBackoff, cfg.Settings.RetentionInterval, cfg.Settings.WALBytes = 2*time.Second, 5*time.Second, 64<<10
}

// deleteEveryWay writes deletedMarker and keptMarker, and deletes the former in every way. It returns
// the producer of the topic "trimmed".
func deleteEveryWay(t *testing.T, n *nodetest.Node, leader func(*metadata.Topic) *nodetest.Node) batch.ProducerID {
	create := func(name string, settings map[string]string) *metadata.Topic {
		topic, err := n.CreateTopic(t.Context(), node.NewTopic{Name: name, Partitions: 1, Replication: -1, Settings: settings}, false)
		nodetest.MustSucceed(t, err)
		return topic
	}
	put := func(topic *metadata.Topic, key int, value string) {
		nodetest.PutKeys(t, leader(topic), topic, key, key+1, []byte(value))
	}
	deleteBefore := func(topic *metadata.Topic, offset batch.Offset) {
		p, _ := leader(topic).Partition(topic.ID, 0)
		_, err := p.DeleteRecords(t.Context(), offset)
		nodetest.MustSucceed(t, err)
	}
	deleted, trimmed, compacted := create("deleted", nil), create("trimmed", nil), create("compacted", nodetest.CompactedSoon())
	for range 8 { // to fill several files of the WAL
		put(deleted, 0, deletedMarker)
	}
	put(create("expired", map[string]string{"retention.ms": "1000"}), 0, deletedMarker)
	id := nodetest.ProducerID(t, n)
	for sequence, text := range []string{deletedMarker, deletedMarker, keptMarker, keptMarker} {
		d := make(nodetest.Acks, 1)
		nodetest.Submit(t, leader(trimmed), trimmed, nodetest.SubmissionOf(t, id, batch.Sequence(sequence), d, text))
		nodetest.MustSucceed(t, (<-d).Err)
	}
	put(compacted, 0, deletedMarker)
	put(compacted, 1, deletedMarker)
	put(compacted, 1, keptMarker)
	nodetest.Advance(10 * time.Second)
	deleteBefore(compacted, 1) // within a prefix file
	deleteBefore(trimmed, 2)
	nodetest.MustSucceed(t, n.DeleteTopic(t.Context(), deleted))
	for user, last := range map[string]string{"deleted": "", "changed": keptMarker} {
		setSalt(t, n, user, deletedMarker)
		setSalt(t, n, user, last)
	}
	return id
}

// wantKept checks that a node has all that deleteEveryWay has left.
func wantKept(t *testing.T, n *nodetest.Node, id batch.ProducerID) {
	t.Helper()
	compacted, _ := n.Topics().ByName("compacted")
	nodetest.CheckStored(t, n, compacted, 2)
	trimmed, _ := n.Topics().ByName("trimmed")
	p, _ := n.Partition(trimmed.ID, 0)
	if b, err := p.Read(nil, 2, 1<<20, true); bytes.Count(b, []byte(keptMarker)) != 2 || p.Status().LogStart != 2 {
		t.Fatalf("read %q, %v, with status %+v, want both kept records from offset 2", b, err, p.Status())
	}
	if p.Status().Ready {
		if a := nodetest.Produce(t, n, trimmed, id, 1); a.Err != nil || a.Base != 1 {
			t.Fatalf("retry of a deleted batch: %+v, want offset 1", a)
		}
	}
	if users := n.Topics().Users(); users.ByName("changed") == nil || users.ByName("deleted") != nil {
		t.Fatal("the users have changed")
	}
}

func changesDisk(op errfs.Op) bool {
	return slices.Contains([]errfs.Kind{errfs.OpCreate, errfs.OpWrite, errfs.OpSyncData, errfs.OpSyncDir, errfs.OpRename, errfs.OpRemove}, op.Kind)
}

// With the default interval, deleted data is in no file after an hour, and an idle node without
// producers then stops writing.
func TestDeletedDataLeavesEveryFile(t *testing.T) {
	t.Parallel()
	for _, activity := range []string{"quiet", "busy", "killed"} {
		t.Run(activity, func(t *testing.T) {
			nodetest.InBubble(t, func(t *testing.T) {
				var changes atomic.Int64
				mem, cfg := memfs.New(), nodetest.Config
				eraseConfig(&cfg)
				cfg.Settings.WALBytes = 8 << 20 // the writes below do not fill one file
				cfg.Settings.ProducerExpiration = 90 * time.Minute
				n := nodetest.OpenWith(t, errfs.Wrap(mem, nodetest.OnOp(func(op errfs.Op) {
					if changesDisk(op) {
						changes.Add(1)
					}
				})), cfg)
				defer func() { nodetest.Close(t, n) }()
				nodetest.Advance(5 * time.Minute) // past the first round
				id := deleteEveryWay(t, n, func(*metadata.Topic) *nodetest.Node { return n })
				if files := filesWith(t, mem, nodetest.Config.Dir, deletedMarker); len(files) < 4 {
					t.Fatalf("the marker is in %q, want the WAL, the metadata log, a segment and a prefix file", files)
				}
				trimmed, _ := n.Topics().ByName("trimmed")
				for step := range 120 {
					nodetest.Advance(30 * time.Second)
					if activity == "busy" {
						nodetest.PutKeys(t, n, trimmed, 0, 1, []byte("other"))
					} else if activity == "killed" && step%20 == 0 {
						mem = mem.KillClone()
						nodetest.Close(t, n)
						n = nodetest.OpenWith(t, mem, cfg)
					}
				}
				wantErased(t, mem)
				wantErasedAfterRestart(t, mem.CrashClone(0, nil), id, "power loss")
				wantKept(t, n, id)

				if activity == "quiet" {
					nodetest.Advance(time.Hour) // a partition saves its log time until its producers expire
					before := changes.Load()
					if nodetest.Advance(time.Hour); changes.Load() != before {
						t.Errorf("an idle node changed its disk %d times", changes.Load()-before)
					}
					if p, _ := n.Partition(trimmed.ID, 0); p.Status().LogStart != 2 {
						t.Errorf("log start offset = %d after the idle hours, want 2", p.Status().LogStart)
					}
				}
			})
		})
	}
}

// Followers erase too. One that was down meanwhile catches up from the trimmed logs.
func TestDeletedDataLeavesEveryNode(t *testing.T) {
	nodetest.InClusterWith(t, 3, eraseConfig, func(t *testing.T, c *nodetest.Cluster) {
		id := deleteEveryWay(t, c.Node(1), func(topic *metadata.Topic) *nodetest.Node { return c.Node(c.Leader(topic, 0)) })
		late := c.Create(1, nodetest.NewTopic("late", 1, 3))
		nodetest.PutKeys(t, c.Node(c.Leader(late, 0)), late, 0, 1, []byte(deletedMarker))
		c.Kill(3)
		leader := c.Node(c.Leader(late, 0))
		nodetest.PutKeys(t, leader, late, 0, 1, []byte(deletedMarker))
		nodetest.PutKeys(t, leader, late, 0, 1, []byte(keptMarker))
		p, _ := leader.Partition(late.ID, 0)
		_, err := p.DeleteRecords(t.Context(), 2)
		nodetest.MustSucceed(t, err)
		nodetest.Advance(2 * cleaning.EraseDelay)
		nodetest.MustSucceed(t, c.Start(3))
		nodetest.Advance(3 * cleaning.EraseDelay)
		for nodeID, n := range c.All() {
			wantErased(t, c.Disk(nodeID))
			wantKept(t, n, id)
			nodetest.CheckStored(t, n, late, 2)
		}
	})
}

// The power fails before each change that a round makes. The directory
// is intact, nothing is lost, and the next process finishes the erasing.
func TestErasingSurvivesEveryCrash(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		var mu sync.Mutex
		var erasing atomic.Bool
		crashes := map[string]*memfs.FS{}
		mem, cfg, rng := memfs.New(), nodetest.Config, rand.New(rand.NewPCG(1, 1))
		eraseConfig(&cfg)
		n := nodetest.OpenWith(t, errfs.Wrap(mem, nodetest.OnOp(func(op errfs.Op) {
			mu.Lock()
			defer mu.Unlock()
			if erasing.Load() && changesDisk(op) {
				for _, percent := range []int{0, 50, 100} {
					crashes[fmt.Sprint(len(crashes), ": ", percent, "% before ", op)] = mem.CrashClone(percent, rng)
				}
			}
		})), cfg)
		id := deleteEveryWay(t, n, func(*metadata.Topic) *nodetest.Node { return n })
		erasing.Store(true)
		nodetest.Advance(5 * time.Minute)
		erasing.Store(false)
		wantErased(t, mem)
		nodetest.Close(t, n)
		for what, fs := range crashes {
			wantErasedAfterRestart(t, fs, id, what)
		}
	})
}

func wantErasedAfterRestart(t *testing.T, fs *memfs.FS, id batch.ProducerID, what string) {
	defer func() {
		if t.Failed() {
			t.Fatal(what)
		}
	}()
	found, err := offline.Inspect(nodetest.OfflineEnv(fs, 2), nodetest.Config.Dir)
	nodetest.MustSucceed(t, err)
	for _, g := range found.Groups {
		if !g.Opens && !g.Deleted || len(g.Findings) > 0 {
			t.Fatalf("Inspect = %+v, want an intact Raft group", g)
		}
	}
	cfg := nodetest.Config
	cfg.Settings.EraseInterval = time.Second
	n, err := nodetest.TryOpen(t.Context(), nodetest.Env(t, fs, 2), cfg)
	nodetest.MustSucceed(t, err)
	defer nodetest.Close(t, n)
	nodetest.Advance(2 * time.Second)
	wantErased(t, fs)
	wantKept(t, n, id)
}

// Each operation of the copying fails once. The next round finishes it, unless the error was fatal.
func TestErasingSurvivesEveryError(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		sealed, cfg := memfs.New(), nodetest.Config
		eraseConfig(&cfg)
		n := nodetest.OpenWith(t, sealed, cfg)
		id := deleteEveryWay(t, n, func(*metadata.Topic) *nodetest.Node { return n })
		nodetest.Advance(cleaning.EraseDelay)
		nodetest.Close(t, n)
		for _, failure := range []errfs.Injector{errfs.EIO, errfs.ENOSPC} {
			for at, reached := 0, true; reached; at++ {
				var fatal atomic.Bool
				mem, index := sealed.KillClone(), errfs.OnIndex(at, failure)
				injector := &armedInjector{Injector: index}
				e := nodetest.Env(t, errfs.Wrap(mem, injector), 1)
				e.Fatal = func(error) { fatal.Store(true) }
				n, err := nodetest.TryOpen(t.Context(), e, nodetest.Config)
				nodetest.MustSucceed(t, err)
				nodetest.Advance(0)
				injector.armed.Store(true)
				n.ErasePartitions()
				injector.armed.Store(false)
				if nodetest.Advance(0); !fatal.Load() {
					n.ErasePartitions()
					wantErased(t, mem)
					wantKept(t, n, id)
				}
				crashed := mem.CrashClone(0, nil)
				_ = n.Close() // it returns a fatal error again
				wantErasedAfterRestart(t, crashed, id, index.String())
				if reached = index.Reached(); !reached && at < 20 {
					t.Fatalf("only %d operations", at)
				}
			}
		}
	})
}

// armedInjector passes the changes of the disk to its Injector while it is armed.
type armedInjector struct {
	errfs.Injector
	armed atomic.Bool
}

func (a *armedInjector) Inject(op errfs.Op) error {
	if !a.armed.Load() || !changesDisk(op) {
		return nil
	}
	return a.Injector.Inject(op)
}

func TestTopicDeletionRemovesKeptWALRecords(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		m := crashAndMoveSegment(t)
		n := nodetest.Open(t, m.FS, 2)
		defer nodetest.Close(t, n)
		nodetest.Content(t, m.FS, m.kept)
		nodetest.MustSucceed(t, n.DeleteTopic(t.Context(), m.Topics["whole"]))
		nodetest.Advance(time.Minute)
		if _, err := m.FS.Open(m.kept); err == nil {
			t.Errorf("%s still exists", m.kept)
		}
	})
}

// A cleaner pass can take hours. It delays the erasing of its own partition only, and only until it
// ends.
func TestLongCleanerPassDelaysNoOtherErasing(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		var slow atomic.Bool
		mem, cfg := memfs.New(), nodetest.Config
		eraseConfig(&cfg)
		n := nodetest.OpenWith(t, errfs.Wrap(mem, nodetest.OnOp(func(op errfs.Op) {
			if op.Kind == errfs.OpWrite && strings.HasSuffix(op.Path, ".prefix.tmp") && slow.Swap(false) {
				<-time.After(70 * time.Minute)
			}
		})), cfg)
		defer nodetest.Close(t, n)
		write := func(name string, settings map[string]string, first string) *partition.Replica {
			topic, err := n.CreateTopic(t.Context(), node.NewTopic{Name: name, Partitions: 1, Replication: -1, Settings: settings}, false)
			nodetest.MustSucceed(t, err)
			nodetest.PutKeys(t, n, topic, 0, 1, []byte(first))
			nodetest.PutKeys(t, n, topic, 1, 2, []byte(keptMarker))
			p, _ := n.Partition(topic.ID, 0)
			return p
		}
		compacted := write("compacted", nodetest.CompactedSoon(), "DeletedDuringThePass")
		nodetest.Advance(3 * time.Minute) // past the first round
		slow.Store(true)
		topic, _ := n.Topics().ByName("compacted")
		nodetest.PutKeys(t, n, topic, 2, 3, []byte(keptMarker))
		nodetest.Advance(time.Minute)
		for _, p := range []*partition.Replica{compacted, write("trimmed", nil, deletedMarker)} {
			_, err := p.DeleteRecords(t.Context(), 1)
			nodetest.MustSucceed(t, err)
		}
		if nodetest.Advance(time.Hour); !compacted.Cleaning().Due {
			t.Fatal("the pass has ended")
		}
		wantErased(t, mem)
		nodetest.Advance(10 * time.Minute) // past the end of the pass, but not up to the next round
		if files := filesWith(t, mem, nodetest.Config.Dir, "DeletedDuringThePass"); len(files) > 0 {
			t.Errorf("deleted data is in %q", files)
		}
	})
}

// A crash leaves a trim marker, and the segments with the kept records are then lost. That is
// reported, and accept-loss repairs it.
func TestLostSegmentIsReportedDespiteTrimMarker(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		var crashes []*memfs.FS
		mem, dir := memfs.New(), filepath.Join(nodetest.Config.Dir, "groups", "0000000000000002")
		cfg := nodetest.Config
		eraseConfig(&cfg)
		n := nodetest.OpenWith(t, errfs.Wrap(mem, nodetest.OnOp(func(op errfs.Op) {
			if op.Kind == errfs.OpSyncDir && op.Path == dir && len(nodetest.FilesOf(t, mem, 2, ".trim")) > 0 {
				crashes = append(crashes, mem.KillClone())
			}
		})), cfg)
		deleteEveryWay(t, n, func(*metadata.Topic) *nodetest.Node { return n })
		nodetest.Advance(5 * time.Minute)
		nodetest.Close(t, n)
		if len(crashes) < 4 {
			t.Fatalf("only %d crashes leave a marker", len(crashes))
		}
		for i, fs := range append(crashes, mem) {
			for _, name := range filesWith(t, fs, dir, keptMarker) {
				nodetest.MustSucceed(t, fs.Remove(name))
			}
			if _, err := offline.DiscardCorrupt(nodetest.OfflineEnv(fs, 2), nodetest.Config.Dir, "trimmed", 0, nodetest.Confirmed, nodetest.Confirmed); err != nil {
				t.Fatalf("crash %d: DiscardCorrupt = %v", i, err)
			}
			n := nodetest.Open(t, fs, 2)
			trimmed, _ := n.Topics().ByName("trimmed")
			nodetest.PutKeys(t, n, trimmed, 0, 1, []byte("new"))
			nodetest.CheckStored(t, n, trimmed, 4)
			nodetest.Close(t, n)
		}
	})
}

// The first run of a backup pins the prefix. Later runs, which read only new entries, must not keep
// that pin alive.
func TestFrequentBackupsKeepNoDeletedData(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		mem, cfg := memfs.New(), nodetest.Config
		eraseConfig(&cfg)
		cfg.Settings.EraseInterval = time.Minute
		n := nodetest.OpenWith(t, mem, cfg)
		defer nodetest.Close(t, n)
		topic, err := n.CreateTopic(t.Context(), node.NewTopic{Name: "compacted", Partitions: 1, Replication: -1, Settings: nodetest.CompactedSoon()}, false)
		nodetest.MustSucceed(t, err)
		nodetest.PutKeys(t, n, topic, 0, 1, []byte(deletedMarker))
		nodetest.Advance(10 * time.Second)
		p, _ := n.Partition(topic.ID, 0)
		log := adminapi.LogID{Cluster: n.Parts().Dir.Cluster(), Topic: topic.ID}
		// run deletes all records, and then reads the last entry once a minute.
		run := func(minutes int) {
			r, err := n.DescribeLog(t.Context(), adminapi.DescribeLogArguments{LogID: log})
			nodetest.MustSucceed(t, err)
			nodetest.PutKeys(t, n, topic, 1, 2, []byte("other"))
			_, err = p.DeleteRecords(t.Context(), p.Status().HighWatermark)
			nodetest.MustSucceed(t, err)
			for range minutes {
				_, err = n.ReadLog(t.Context(), adminapi.ReadLogArguments{LogID: log, From: r.End, To: r.End})
				nodetest.MustSucceed(t, err)
				nodetest.Advance(time.Minute)
			}
		}
		if run(5); len(filesWith(t, mem, nodetest.Config.Dir, deletedMarker)) != 1 {
			t.Fatal("the prefix file is not kept for the run that has pinned it")
		}
		for range 5 {
			run(1)
		}
		wantErased(t, mem)
	})
}
