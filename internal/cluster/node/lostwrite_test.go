//go:build integration

package node_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// Nodes 1 and 2 have the newest record, and node 3 is behind. All crash, and node 1 loses the
// record. It must not elect a leader with node 3 while node 2 is still starting.
func TestLostNewestWriteOverwritesNoIntactCopy(t *testing.T) {
	t.Parallel()
	for name, corrupt := range nodetest.DiskCorruptions {
		for _, walBytes := range []int64{0, 2 << 20} {
			for _, powerLoss := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s, WAL of %d bytes, power loss %t", name, walBytes, powerLoss), func(t *testing.T) {
					configure := func(cfg *node.Config) { cfg.Settings.SegmentEntries, cfg.Settings.WALBytes = 1000, walBytes }
					nodetest.RunCorruptibleWith(t, configure, func(t *testing.T, c *nodetest.Corruptible) {
						c.Produce(1) // the first flush after a start syncs its segment
						c.Net.Isolate(c.Address(3))
						c.ProduceNewest()
						c.CrashAll(powerLoss)
						nodetest.CorruptNewest(t, c.Disk(1), corrupt, true)
						early := c.StartUnlessCorrupt(1, 3)
						nodetest.Advance(15 * time.Second)
						c.StartUnlessCorrupt(2)()
						early()
						nodetest.Advance(10 * time.Second)
						c.Produce(1) // fails unless it gets the offset after the newest record
					})
				})
			}
		}
	}
}

// Nodes 1, 4 and 5 have the newest record. After a power loss node 1 has lost it and node 5 is
// gone. Nodes 1 to 3 are a majority, but node 4 has answered and has the longer log.
func TestWaitForAbsentVoterEndsWithLongestLog(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := &nodetest.Corruptible{Cluster: nodetest.StartClusterWith(t, 5, func(cfg *node.Config) {
			cfg.Settings.SegmentEntries, cfg.Settings.WALBytes, cfg.Settings.LeaderBalanceInterval = 1000, 0, 2*time.Second
		})}
		defer c.StopAll()
		c.Topic = c.Create(1, node.NewTopic{Name: "payments", Partitions: -1, Replication: -1, Assignment: [][]int32{{1, 2, 3, 4, 5}}})
		c.ID = nodetest.ProducerID(t, c.Node(1))
		c.AwaitLeader(1)
		c.Produce(5)
		nodetest.Advance(1500 * time.Millisecond)
		c.Net.Isolate(c.Address(2))
		c.Net.Isolate(c.Address(3))
		c.ProduceNewest()
		c.CrashAll(true)
		nodetest.CorruptNewest(t, c.Disk(1), nodetest.DiskCorruptions["flipped bit"], true)
		c.StartUnlessCorrupt(1, 2, 3, 4)()
		nodetest.Advance(30 * time.Second)
		c.Produce(1)
	})
}

// A follower knows from its leader that it has lost a committed entry. Neither time nor a restart
// lets it elect the replica that never had the entry.
func TestFollowerThatLostEntriesElectsOnlyCompleteLog(t *testing.T) {
	t.Parallel()
	nodetest.RunWithFollowerThatLostEntry(t, func(t *testing.T, c *nodetest.Corruptible) {
		for range 2 {
			nodetest.Advance(2 * time.Minute)
			for _, n := range c.Nodes(nodetest.IDs(2, c.Size())...) {
				if l := n.Leadership(c.Topic, 0); l.Ready && l.Leader != 1 {
					t.Fatalf("node %d leads without the newest record", l.Leader)
				}
			}
			c.Kill(2)
			c.MustRestart(2)
		}
		c.Stop(3) // nodes 1 and 2 suffice
		c.StartUnlessCorrupt(1)()
		c.Produce(1)
	})
}

// Only a power loss with a missing voter delays elections, and then nobody needs to intervene.
func TestRestartOfAllNodesNeedsNoOperator(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		powerLoss bool
		returning []int32
		within    time.Duration
	}{
		"power loss":                   {true, []int32{1, 2, 3}, 5 * time.Second},
		"power loss, one node is gone": {true, []int32{2, 3}, 45 * time.Second},
		"reboot, one node is gone":     {false, []int32{2, 3}, 10 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.RunCorruptible(t, func(t *testing.T, c *nodetest.Corruptible) {
				c.Produce(3)
				for _, id := range c.IDs() {
					if test.powerLoss {
						c.PowerOff(id, rand.New(rand.NewPCG(1, uint64(id-1))))
					} else {
						c.Stop(id)
						c.Reboot(id)
					}
				}
				began := time.Now()
				c.StartUnlessCorrupt(test.returning...)()
				if c.Produce(1); time.Since(began) > test.within {
					t.Errorf("the first write took %v of virtual time, want at most %v", time.Since(began), test.within)
				}

				// The replicas have caught up, so the next failover is as fast as ever.
				nodetest.Advance(3 * time.Second)
				leader := c.Leader(c.Topic, 0)
				c.Kill(leader)
				if began = time.Now(); len(test.returning) < c.Size() {
					c.StartUnlessCorrupt(leader)()
				}
				if c.Produce(1); time.Since(began) > 10*time.Second {
					t.Errorf("the next election took %v of virtual time", time.Since(began))
				}
			})
		})
	}
}

// A corrupt partition never catches up, so a doubt about it would never end.
// On a single node no vote depends on it.
func TestSingleNodeRecordsNoDoubt(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		mem := memfs.New()
		n := nodetest.Open(t, mem, 1)
		topic := nodetest.Create(t, n, "payments", 1)
		nodetest.FillAndTrim(t, n, topic, 3, 0)
		n.Parts().Flushers.AgeWAL()
		n.Parts().Flushers.AgeWAL() // the second call starts a checkpoint of all records so far
		nodetest.Advance(2 * time.Second)
		disk := mem.CrashClone(0, nil)
		nodetest.Close(t, n)
		nodetest.CorruptBatch(t, disk, topic, 1)
		n = nodetest.Open(t, disk, 2)
		defer nodetest.Close(t, n)
		if recorded, _ := n.Parts().Dir.State.Group(1); recorded.Doubt.Unproven {
			t.Error("the corrupt partition is in doubt")
		}
	})
}

// The last frame of an idle node's WAL is corrupted. That is reported, and accepting the loss of
// the WAL loses no record if the machine kept running.
func TestCorruptLastFrameOfIdleNodeIsReported(t *testing.T) {
	t.Parallel()
	const records = 200
	for name, corrupt := range nodetest.DiskCorruptions {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				mem, cfg := memfs.New(), nodetest.Config
				cfg.Settings.WALBytes, cfg.Settings.SegmentEntries = 4<<20, 1000
				n := nodetest.OpenWith(t, mem, cfg)
				topic, id := nodetest.Create(t, n, "payments", 1), nodetest.ProducerID(t, n)
				for sequence := range batch.Sequence(records) {
					value, d := "record", make(nodetest.Acks, 1)
					if sequence == records-1 {
						value = nodetest.NewestRecord
					}
					synctest.Wait()
					nodetest.Submit(t, n, topic, nodetest.SubmissionOf(t, id, sequence, d, value))
					if a := <-d; a.Err != nil {
						t.Fatal(a.Err)
					}
				}
				nodetest.Advance(1100 * time.Millisecond)
				killed, poweredOff := mem.KillClone(), mem.CrashClone(0, nil)
				nodetest.Close(t, n)
				for boot, disk := range map[byte]*memfs.FS{1: killed, 2: poweredOff} {
					nodetest.CorruptNewest(t, disk, corrupt, false)
					if found, err := offline.Inspect(nodetest.OfflineEnv(disk, boot), nodetest.Config.Dir); err != nil || len(found.Problems) != 1 {
						t.Errorf("boot %d: Inspect found the problems %q, %v; want one", boot, found.Problems, err)
					}
					if n, err := nodetest.TryOpen(t.Context(), nodetest.Env(t, disk, boot), cfg); !errors.Is(err, datadir.ErrCorrupt) {
						nodetest.Close(t, n)
						t.Fatalf("boot %d: Open = %v, want ErrCorrupt", boot, err)
					}
				}
				if _, err := offline.DiscardWAL(nodetest.OfflineEnv(killed, 1), nodetest.Config.Dir, nodetest.ConfirmedWAL); err != nil {
					t.Fatal(err)
				}
				n = nodetest.Open(t, killed, 1)
				defer nodetest.Close(t, n)
				if _, offsets := nodetest.ReadAll(t, n, topic); len(offsets) != records {
					t.Errorf("%d records are left, want %d", len(offsets), records)
				}
			})
		})
	}
}
