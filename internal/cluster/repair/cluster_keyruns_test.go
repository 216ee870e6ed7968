//go:build integration

package repair_test

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/offlinelog"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// "<30>" is the value of the record that nodetest.SendNumbered writes for the idempotency key 30.
// The tests find the record in a log by that text.

// runDeduplicated runs test on three nodes with the keys 0 to 29 in a partition that node 1 leads.
func runDeduplicated(t *testing.T, settings map[string]string, configure func(*node.Config), test func(c *nodetest.Corruptible)) {
	t.Helper()
	nodetest.InBubble(t, func(t *testing.T) {
		c := &nodetest.Corruptible{Cluster: nodetest.StartClusterWith(t, 3, func(cfg *node.Config) {
			cfg.Settings.CleanerBackoff, cfg.Settings.LeaderBalanceInterval = time.Second, 2*time.Second
			nodetest.ShortSegments(cfg)
			configure(cfg)
		})}
		defer c.StopAll()
		c.Topic = c.CreateOn("payments", settings, 1, 2, 3)
		c.AwaitLeader(1)
		nodetest.WantStored(t, c.Node(1), c.Topic, 30, nodetest.Numbers(0, 30))
		nodetest.Advance(3 * time.Second)
		test(c)
	})
}

func whileDown(c *nodetest.Corruptible, id int32, change func(fs vfs.FS)) {
	c.T.Helper()
	c.Stop(id)
	if change(c.Disk(id)); c.Start(id) != nil {
		c.T.Fatalf("node %d does not start", id)
	}
}

func TestReplicaWithCorruptKeyRunIsRebuilt(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		scrubbed bool
		corrupt  func(c *nodetest.Corruptible)
	}{
		"bad run, found by a lookup": {corrupt: func(c *nodetest.Corruptible) {
			nodetest.FlipRuns(c.T, c.Disk(1))
			if a := nodetest.SendNumbered(c.T, c.Node(1), c.Topic, 3); a.Err == nil {
				c.T.Fatalf("a key of the corrupt run got the response %+v", a)
			}
		}},
		"bad run, found by the scrubber": {scrubbed: true, corrupt: func(c *nodetest.Corruptible) { nodetest.FlipRuns(c.T, c.Disk(1)) }},
		"missing run, found at the start": {corrupt: func(c *nodetest.Corruptible) {
			whileDown(c, 1, func(fs vfs.FS) { nodetest.RemoveFirst(c.T, fs, ".keys") })
		}},
		"missing manifest, found at the start": {corrupt: func(c *nodetest.Corruptible) {
			whileDown(c, 1, func(fs vfs.FS) { nodetest.RemoveFirst(c.T, fs, prefix.ManifestName) })
		}},
	} {
		t.Run(name, func(t *testing.T) {
			runDeduplicated(t, nodetest.DedupByHeader(), func(cfg *node.Config) {
				if test.scrubbed {
					nodetest.ScrubOften(cfg)
				}
			}, func(c *nodetest.Corruptible) {
				p, _ := c.Node(1).Partition(c.Topic.ID, 0)
				if _, err := p.DeleteRecords(c.T.Context(), 25); err != nil { // so that only runs have the old keys
					c.T.Fatal(err)
				}
				nodetest.Advance(5 * time.Second)
				test.corrupt(c)
				c.AwaitRebuilt(1)
				c.AwaitLeader(1)
				nodetest.WantStored(c.T, c.Node(1), c.Topic, 32, nodetest.Numbers(30, 32))
			})
		})
	}
}

// One of two replicas cannot be rebuilt, and need not be while its log has the keys.
func TestKeyRunIsPatchedFromOwnLog(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := &nodetest.Corruptible{Cluster: nodetest.StartClusterWith(t, 3, func(cfg *node.Config) {
			cfg.Settings.LeaderBalanceInterval = 2 * time.Second
			nodetest.ShortSegments(cfg)
		})}
		defer c.StopAll()
		c.Topic = c.CreateOn("payments", nodetest.DedupByHeader(), 1, 2)
		c.AwaitLeader(1)
		nodetest.WantStored(t, c.Node(1), c.Topic, 30, nodetest.Numbers(0, 30))
		for round, corrupt := range []func(){
			func() { whileDown(c, 1, func(fs vfs.FS) { nodetest.RemoveFirst(t, fs, ".keys") }) },
			func() { nodetest.FlipRuns(t, c.Disk(1)); nodetest.SendNumbered(t, c.Node(1), c.Topic, 3) },
		} {
			nodetest.Advance(3 * time.Second)
			corrupt()
			nodetest.Advance(20 * time.Second)
			c.AwaitFaults(nil, nil)
			c.AwaitLeader(1)
			nodetest.WantStored(t, c.Node(1), c.Topic, 31+round, []int{30 + round})
		}
	})
}

// A keys frame and a batch with gaps are patched like any entry, in a sealed segment and in one
// that keeps the replica from opening.
func TestKeysFramesArePatched(t *testing.T) {
	runDeduplicated(t, nodetest.DedupByHeader(), nodetest.ScrubOften, func(c *nodetest.Corruptible) {
		for _, keys := range [][]int{{30, 1, 31, 2}, {32, 3, 33, 4}} {
			if a := nodetest.SendNumbered(c.T, c.Node(1), c.Topic, keys...); a.Err != nil {
				c.T.Fatal(a.Err)
			}
		}
		nodetest.Advance(time.Second)
		logs := nodetest.Contents(c.T, c.Disk(1), 1, ".log")
		whileDown(c, 1, func(fs vfs.FS) {
			nodetest.FlipInLog(c.T, fs, "<2>", nodetest.InKeysFrame)
			nodetest.FlipInLog(c.T, fs, "<30>", nodetest.InKeysFrame)
			nodetest.FlipInLog(c.T, fs, "<31>", 0)
		})
		nodetest.Eventually(c.T, "three patched entries", func() bool { return c.Node(1).RepairStats().PatchedEntries == 3 })
		c.AwaitPatched(1)
		nodetest.WantPrefixes(c.T, logs, nodetest.Contents(c.T, c.Disk(1), 1, ".log"))
		c.AwaitLeader(1)
		nodetest.WantStored(c.T, c.Node(1), c.Topic, 35, []int{34})
	})
}

// openDeduplicated returns a node whose only partition has the keys 0 to 29.
func openDeduplicated(t *testing.T, e node.Env) (*nodetest.Node, *metadata.Topic) {
	t.Helper()
	cfg := nodetest.Config
	nodetest.ShortSegments(&cfg)
	n, err := nodetest.TryOpen(t.Context(), e, cfg)
	if err != nil {
		t.Fatal(err)
	}
	topic, err := n.CreateTopic(t.Context(), node.NewTopic{Name: "payments", Partitions: 1, Replication: -1, Settings: nodetest.DedupByHeader()}, false)
	if err != nil {
		t.Fatal(err)
	}
	nodetest.WantStored(t, n, topic, 30, nodetest.Numbers(0, 30))
	nodetest.Advance(time.Second)
	return n, topic
}

func TestOnlyReplicaWithCorruptKeyRunIsReadOnly(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		mem, logs := memfs.New(), &logtest.Buffer{}
		e := nodetest.Env(t, mem, 1)
		e.Logger = logs.Logger()
		n, topic := openDeduplicated(t, e)
		p, _ := n.Partition(topic.ID, 0)
		if _, err := p.DeleteRecords(t.Context(), 10); err != nil {
			t.Fatal(err)
		}
		nodetest.Advance(time.Second)
		nodetest.FlipRuns(t, mem)
		if a := nodetest.SendNumbered(t, n, topic, 3); a.Err == nil {
			t.Fatalf("a key of the corrupt run got the response %+v", a)
		}
		for range 2 {
			nodetest.Advance(10 * time.Second)
			if a := nodetest.SendNumbered(t, n, topic, 99); !errors.Is(a.Err, partition.ErrKeysCorrupt) {
				t.Fatalf("write = %+v, want ErrKeysCorrupt", a)
			}
			if _, offsets := nodetest.ReadAll(t, n, topic); len(offsets) == 0 || offsets[0] != 10 || nodetest.ReadAt(n, topic, 29) != nil {
				t.Fatalf("the partition serves the offsets %v", offsets)
			}
		}
		if logs.Count("oncemq accept-loss var/data payments/0") != 1 {
			t.Errorf("the log does not say once what to do:\n%s", logs)
		}
		nodetest.Close(t, n)

		plan, err := offline.DiscardCorrupt(nodetest.OfflineEnv(mem, 1), nodetest.Config.Dir, "payments", 0, nodetest.Confirmed, nodetest.Confirmed)
		if loss := plan.Partition.Loss; err != nil || loss.Records() > 0 || loss.Truncates || !slices.Equal(loss.Keys, []offlinelog.OffsetRange{{Next: 10}}) {
			t.Fatalf("DiscardCorrupt = %+v, %v, want to lose only the keys below offset 10", loss, err)
		}
		n = nodetest.Open(t, mem, 1)
		defer nodetest.Close(t, n)
		nodetest.WantStored(t, n, topic, 30, nodetest.Numbers(0, 10))
	})
}

func TestResendOfDiscardedRecordIsStored(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		mem := memfs.New()
		n, topic := openDeduplicated(t, nodetest.Env(t, mem, 1))
		for _, keys := range [][]int{{30, 1}, {31}} {
			if a := nodetest.SendNumbered(t, n, topic, keys...); a.Err != nil {
				t.Fatal(a.Err)
			}
		}
		nodetest.Close(t, n)
		for name, test := range map[string]struct {
			corrupt func(fs vfs.FS)
			stored  []int
			held    int64 // the keys of a lost head count until they would have expired
		}{
			"old batch":      {func(fs vfs.FS) { nodetest.FlipInLog(t, fs, "<9>", 0) }, nodetest.Numbers(0, 10), 42},
			"old keys frame": {func(fs vfs.FS) { nodetest.FlipInLog(t, fs, "<9>", nodetest.InKeysFrame) }, nodetest.Numbers(0, 9), 41},
			"new batch":      {func(fs vfs.FS) { nodetest.FlipInLog(t, fs, "<30>", 0) }, nodetest.Numbers(30, 32), 32},
			"new keys frame": {func(fs vfs.FS) { nodetest.FlipInLog(t, fs, "<30>", nodetest.InKeysFrame) }, nodetest.Numbers(30, 32), 32},
			"first segment and all snapshots": {func(fs vfs.FS) {
				for nodetest.RemoveFirst(t, fs, ".log"); len(nodetest.FilesOf(t, fs, 1, ".base")) > 0; {
					nodetest.RemoveFirst(t, fs, ".base")
				}
			}, nodetest.Numbers(0, 32), 32},
		} {
			fs := mem.KillClone()
			test.corrupt(fs)
			if _, err := offline.DiscardCorrupt(nodetest.OfflineEnv(fs, 1), nodetest.Config.Dir, "payments", 0, nodetest.Confirmed, nodetest.Confirmed); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			t.Log(name)
			for _, want := range [][]int{test.stored, nil} {
				n := nodetest.Open(t, fs, 1)
				nodetest.WantStored(t, n, topic, 32, want)
				if p, _ := n.Partition(topic.ID, 0); p.Status().KeysHeld != test.held {
					t.Errorf("%s: %d keys are held, want %d", name, p.Status().KeysHeld, test.held)
				}
				nodetest.Close(t, n)
			}
		}
	})
}

// Whichever entry was corrupt, a replica that is added after accept-loss stores only the resends of
// lost records. That also holds for a copy of that replica.
func TestNewReplicaHasTheKeysThatAcceptLossKeeps(t *testing.T) {
	t.Parallel()
	for entry, distance := range map[string]int{"batch": 0, "keys frame": nodetest.InKeysFrame} {
		for number := range 16 {
			t.Run(fmt.Sprint(entry, " ", number), func(t *testing.T) {
				nodetest.InBubble(t, func(t *testing.T) { replicateAfterLoss(t, fmt.Sprintf("<%d>", number), distance) })
			})
		}
	}
}

func replicateAfterLoss(t *testing.T, text string, distance int) {
	c := &nodetest.Corruptible{Cluster: nodetest.StartClusterWith(t, 3, nodetest.ShortSegments)}
	defer c.StopAll()
	c.Topic = c.CreateOn("payments", nodetest.DedupByHeader(), 1)
	c.AwaitLeader(1)
	nodetest.WantStored(t, c.Node(1), c.Topic, 30, nodetest.Numbers(0, 30))
	nodetest.Advance(time.Second)

	var lost []int
	whileDown(c, 1, func(fs vfs.FS) {
		nodetest.FlipInLog(t, fs, text, distance)
		plan, err := offline.DiscardCorrupt(nodetest.OfflineEnv(fs, 1), nodetest.Config.Dir, "payments", 0, nodetest.Confirmed, nodetest.Confirmed)
		nodetest.MustSucceed(t, err)
		lost = nodetest.Numbers(0, int(plan.Partition.Loss.Head.Next))
	})

	moveTo(c, 2)
	moveTo(c, 3)
	nodetest.WantStored(t, c.Node(3), c.Topic, 30, lost)
}

// MoveTo reassigns the partition, and waits until the move has ended.
func moveTo(c *nodetest.Corruptible, nodes ...int32) {
	n := c.Node(nodes[0])
	nodetest.Reassign(c.T, n, c.Topic, nodes...)
	nodetest.Eventually(c.T, "the move to end", func() bool {
		c.Topic, _ = n.Topics().ByID(c.Topic.ID)
		p := c.Topic.Partitions[0]
		return p.Settled() && slices.Equal(p.Replicas, nodes)
	})
	c.AwaitLeader(nodes[0])
}

// runWithoutFirstFrame runs test on an only replica with the keys 0 to 29. Its first batch has a
// record without a key and then the keys 0 and 1, and accept-loss has removed its keys frame.
func runWithoutFirstFrame(t *testing.T, test func(c *nodetest.Corruptible)) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := &nodetest.Corruptible{Cluster: nodetest.StartClusterWith(t, 3, nodetest.ShortSegments)}
		defer c.StopAll()
		c.Topic = c.CreateOn("payments", nodetest.DedupByHeader(), 1)
		c.AwaitLeader(1)
		nodetest.MustSucceed(t, nodetest.SendNumbered(t, c.Node(1), c.Topic, -1, 0, 1).Err)
		nodetest.WantStored(t, c.Node(1), c.Topic, 30, nodetest.Numbers(2, 30))
		nodetest.Advance(time.Second)

		whileDown(c, 1, func(fs vfs.FS) {
			nodetest.FlipInLog(t, fs, "<-1>", nodetest.InKeysFrame)
			_, err := offline.DiscardCorrupt(nodetest.OfflineEnv(fs, 1), nodetest.Config.Dir, "payments", 0, nodetest.Confirmed, nodetest.Confirmed)
			nodetest.MustSucceed(t, err)
		})
		test(c)
	})
}

func TestNewReplicaHasAllKeysOfABatchWithoutItsFrame(t *testing.T) {
	runWithoutFirstFrame(t, func(c *nodetest.Corruptible) {
		moveTo(c, 2)
		moveTo(c, 3)
		nodetest.WantStored(c.T, c.Node(3), c.Topic, 30, nil)
	})
}

func TestKeyRunOfABatchWithoutItsFrameIsNotPatchedFromTheLog(t *testing.T) {
	runWithoutFirstFrame(t, func(c *nodetest.Corruptible) {
		moveTo(c, 1, 2, 3)
		nodetest.FlipRuns(c.T, c.Disk(1))
		if a := nodetest.SendNumbered(c.T, c.Node(1), c.Topic, 0); a.Err == nil {
			c.T.Fatalf("a key of the corrupt run got the response %+v", a)
		}

		nodetest.Advance(30 * time.Second)
		moveTo(c, 1)
		nodetest.WantStored(c.T, c.Node(1), c.Topic, 30, nil)
	})
}

func TestAcceptLossNamesTheCorruptKeysOfABatchWithoutItsFrame(t *testing.T) {
	runWithoutFirstFrame(t, func(c *nodetest.Corruptible) {
		t := c.T
		whileDown(c, 1, func(fs vfs.FS) {
			nodetest.FlipRuns(t, fs)
			plan, err := offline.DiscardCorrupt(nodetest.OfflineEnv(fs, 1), nodetest.Config.Dir, "payments", 0, nodetest.Confirmed, nodetest.Confirmed)
			if keys := plan.Partition.Loss.Keys; err != nil || !slices.Equal(keys, []offlinelog.OffsetRange{{First: 1, Next: 3}}) {
				t.Fatalf("forgotten keys = %v, %v, want those of offsets 1 and 2", keys, err)
			}
		})
		c.AwaitLeader(1)
		nodetest.WantStored(t, c.Node(1), c.Topic, 30, []int{0, 1})
	})
}

// Compaction has removed the keys frames from which the survivor could write its runs again.
func TestRecoveryWarnsOfForgottenKeys(t *testing.T) {
	settings := nodetest.DedupByHeader()
	maps.Copy(settings, nodetest.CompactedSoon())
	runDeduplicated(t, settings, func(*node.Config) {}, func(c *nodetest.Corruptible) {
		c.StopAll()
		nodetest.FlipRuns(c.T, c.Disk(3))
		_, err := c.RecoverMetadata(3, 1, 2)
		nodetest.MustSucceed(c.T, err)
		nodetest.MustSucceed(c.T, c.Start(3))

		plan, err := c.Node(3).Admin.PlanRecovery(c.T.Context(), nodetest.Lose(1, 2))
		if err != nil || !plan.MayForgetKeys {
			c.T.Errorf("plan = %+v, %v, want a warning about the keys", plan, err)
		}
	})
}

// The survivor misses the last keys and a change of the settings, and has corrupt runs that nothing
// has read yet.
func TestRecoveredPartitionKeepsTheKeysOfItsRecords(t *testing.T) {
	t.Parallel()
	for name, compacted := range map[string]bool{"plain, with corrupt runs": false, "compacted": true} {
		t.Run(name, func(t *testing.T) {
			settings := nodetest.DedupByHeader()
			if compacted {
				maps.Copy(settings, nodetest.CompactedSoon())
			}
			runDeduplicated(t, settings, func(*node.Config) {}, func(c *nodetest.Corruptible) {
				t := c.T
				c.Stop(3)
				nodetest.WantStored(t, c.Node(1), c.Topic, 40, nodetest.Numbers(30, 40))
				c.StopAll()
				if !compacted {
					nodetest.FlipRuns(t, c.Disk(3))
				} else if len(nodetest.FilesOf(t, c.Disk(3), 1, ".prefix")) == 0 {
					t.Fatal("the survivor has not compacted")
				}
				if _, err := c.RecoverMetadata(3, 1, 2); err != nil || c.Start(3) != nil {
					t.Fatal(err)
				}
				c.RecoverOn(3, "payments forced on 3 from 30", 1, 2)
				n := c.Node(3)
				if err := n.AlterTopic(t.Context(), c.Topic, metadata.Change{Set: metadata.Settings{"min.insync.replicas": "1"}}); err != nil {
					t.Fatal(err)
				}
				c.AwaitLeader(3)
				nodetest.WantStored(t, n, c.Topic, 40, nodetest.Numbers(30, 40))

				for _, id := range nodetest.IDs(1, 2) {
					if c.SetDisk(id, memfs.New()); c.Start(id) != nil {
						t.Fatalf("node %d does not start", id)
					}
				}
				c.AwaitLeader(1)
				nodetest.WantStored(t, c.Node(1), c.Topic, 41, []int{40})
			})
		})
	}
}
