package node

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/storage/wal"
)

const newestRecord = "the newest record"

// diskCorruption changes a file that has newestRecord at a position.
type diskCorruption func(b []byte, at int, inWAL bool) []byte

var diskCorruptions = map[string]diskCorruption{
	"flipped bit": func(b []byte, at int, _ bool) []byte { b[at] ^= 1; return b },
	"lost write": func(b []byte, at int, inWAL bool) []byte {
		if inWAL {
			clear(b[at/wal.BlockBytes*wal.BlockBytes:][:wal.BlockBytes])
			return b
		}
		return b[:at-batch.HeaderSize]
	},
}

// corruptNewest corrupts the copies of newestRecord in the WAL, and optionally those in the
// segments.
func corruptNewest(t *testing.T, fs vfs.FS, corrupt diskCorruption, segments bool) {
	t.Helper()
	var files []string
	if segments {
		files = filesOf(t, fs, 1, ".log")
	}
	dir, found := filepath.Join(config.Dir, wal.DirName), false
	names, _ := fs.List(dir)
	for _, name := range names {
		files = append(files, filepath.Join(dir, name))
	}
	for _, name := range files {
		rewriteFile(t, fs, name, func(b []byte) []byte {
			at := bytes.Index(b, []byte(newestRecord))
			if at < 0 {
				return b
			}
			found = true
			return corrupt(b, at, filepath.Dir(name) == dir)
		})
	}
	if !found {
		t.Fatal("no file has the newest record")
	}
}

// produceNewest has node 1 acknowledge newestRecord.
func (c *corruptible) produceNewest() {
	c.t.Helper()
	d := make(done, 1)
	s := submissionOf(c.t, c.id, batch.Sequence(c.next), d, newestRecord)
	s.Acks = -1
	submit(c.t, c.nodes[0], c.topic, s)
	if a := <-d; a.Err != nil {
		c.t.Fatal(a.Err)
	}
	c.next++
	synctest.Wait()
}

// crashAll ends all processes at once. A power loss keeps only what was synced.
func (c *testCluster) crashAll(powerLoss bool) {
	for _, address := range c.founders {
		c.net.Isolate(address)
	}
	for i := range c.nodes {
		disk := c.fs[i].(*memfs.FS).CrashClone(0, nil)
		if c.kill(i); powerLoss {
			c.fs[i] = disk
			c.boots[i]++
		}
	}
}

// startUnlessCorrupt starts nodes in the background. The result waits for them.
func (c *testCluster) startUnlessCorrupt(nodes ...int) (wait func()) {
	var all sync.WaitGroup
	for _, i := range nodes {
		all.Go(func() {
			if err := c.start(i); err != nil && !errors.Is(err, datadir.ErrCorrupt) {
				c.t.Errorf("node %d: %v", i+1, err)
			}
		})
	}
	return all.Wait
}

// Nodes 1 and 2 have the newest record, and node 3 is behind. All crash, and node 1 loses the
// record. It must not elect a leader with node 3 while node 2 is still starting.
func TestLostNewestWriteOverwritesNoIntactCopy(t *testing.T) {
	t.Parallel()
	for name, corrupt := range diskCorruptions {
		for _, walBytes := range []int64{0, 2 << 20} {
			for _, powerLoss := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s, WAL of %d bytes, power loss %t", name, walBytes, powerLoss), func(t *testing.T) {
					configure := func(cfg *Config) { cfg.Settings.SegmentEntries, cfg.Settings.WALBytes = 1000, walBytes }
					runCorruptibleWith(t, configure, func(t *testing.T, c *corruptible) {
						c.produce(1) // the first flush after a start syncs its segment
						c.net.Isolate(c.founders[2])
						c.produceNewest()
						c.crashAll(powerLoss)
						corruptNewest(t, c.fs[0], corrupt, true)
						early := c.startUnlessCorrupt(0, 2)
						advance(15 * time.Second)
						c.startUnlessCorrupt(1)()
						early()
						advance(10 * time.Second)
						c.produce(1) // fails unless it gets the offset after the newest record
					})
				})
			}
		}
	}
}

// Nodes 1, 4 and 5 have the newest record. After a power loss node 1 has lost it and node 5 is
// gone. Nodes 1 to 3 are a majority, but node 4 has answered and has the longer log.
func TestWaitForAbsentVoterEndsWithLongestLog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := &corruptible{testCluster: startClusterWith(t, 5, func(cfg *Config) {
			cfg.Settings.SegmentEntries, cfg.Settings.WALBytes, cfg.Settings.LeaderBalanceInterval = 1000, 0, 2*time.Second
		})}
		defer c.stopAll()
		c.topic = c.create(0, NewTopic{Name: "payments", Partitions: -1, Replication: -1, Assignment: [][]int32{{1, 2, 3, 4, 5}}})
		c.id = producerID(t, c.nodes[0])
		c.awaitLeader(0)
		c.produce(5)
		advance(1500 * time.Millisecond)
		c.net.Isolate(c.founders[1])
		c.net.Isolate(c.founders[2])
		c.produceNewest()
		c.crashAll(true)
		corruptNewest(t, c.fs[0], diskCorruptions["flipped bit"], true)
		c.startUnlessCorrupt(0, 1, 2, 3)()
		advance(30 * time.Second)
		c.produce(1)
	})
}

// runWithFollowerThatLostEntry runs a test in which node 1 is down, node 2 knows that it has lost
// the newest record, and node 3 never got it.
func runWithFollowerThatLostEntry(t *testing.T, test func(*testing.T, *corruptible)) {
	t.Helper()
	oneSegment := func(cfg *Config) { cfg.Settings.SegmentEntries, cfg.Settings.WALBytes = 1000, 0 }
	runCorruptibleWith(t, oneSegment, func(t *testing.T, c *corruptible) {
		// Node 3 stays in the metadata group, but its replica gets nothing from node 1.
		release := c.net.Hold(c.founders[0], c.founders[2])
		c.produceNewest()
		disk := c.fs[1].(*memfs.FS).CrashClone(0, nil)
		c.kill(1)
		c.fs[1] = disk
		c.boots[1]++
		corruptNewest(t, c.fs[1], diskCorruptions["lost write"], true)
		started := c.startUnlessCorrupt(1)
		eventually(t, "node 2 finds its loss", func() bool { return c.logs[1].Count("commit index is past the end of the log") > 0 })
		c.kill(0)
		release()
		started()
		test(t, c)
	})
}

// A follower knows from its leader that it has lost a committed entry. Neither time nor a restart
// lets it elect the replica that never had the entry.
func TestFollowerThatLostEntriesElectsOnlyCompleteLog(t *testing.T) {
	t.Parallel()
	runWithFollowerThatLostEntry(t, func(t *testing.T, c *corruptible) {
		for range 2 {
			advance(2 * time.Minute)
			for _, n := range c.nodes[1:] {
				if l := n.Leadership(c.topic, 0); l.Ready && l.Leader != 1 {
					t.Fatalf("node %d leads without the newest record", l.Leader)
				}
			}
			c.kill(1)
			c.mustRestart(1)
		}
		c.stop(2) // nodes 1 and 2 suffice
		c.startUnlessCorrupt(0)()
		c.produce(1)
	})
}

// Only a power loss with a missing voter delays elections, and then nobody needs to intervene.
func TestRestartOfAllNodesNeedsNoOperator(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		powerLoss bool
		returning []int
		within    time.Duration
	}{
		"power loss":                   {true, []int{0, 1, 2}, 5 * time.Second},
		"power loss, one node is gone": {true, []int{1, 2}, 45 * time.Second},
		"reboot, one node is gone":     {false, []int{1, 2}, 10 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			runCorruptible(t, func(t *testing.T, c *corruptible) {
				c.produce(3)
				for i := range c.nodes {
					if test.powerLoss {
						c.powerOff(i, rand.New(rand.NewPCG(1, uint64(i))))
					} else {
						c.stop(i)
						c.boots[i]++
					}
				}
				began := time.Now()
				c.startUnlessCorrupt(test.returning...)()
				if c.produce(1); time.Since(began) > test.within {
					t.Errorf("the first write took %v of virtual time, want at most %v", time.Since(began), test.within)
				}

				// The replicas have caught up, so the next failover is as fast as ever.
				advance(3 * time.Second)
				leader := c.leader(c.topic, 0)
				c.kill(leader)
				if began = time.Now(); len(test.returning) < len(c.nodes) {
					c.startUnlessCorrupt(leader)()
				}
				if c.produce(1); time.Since(began) > 10*time.Second {
					t.Errorf("the next election took %v of virtual time", time.Since(began))
				}
			})
		})
	}
}

// A corrupt partition never catches up, and a doubt about it would keep earlier releases from
// opening the directory. On a single node no vote depends on it.
func TestSingleNodeRecordsNoDoubt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		mem := memfs.New()
		n := open(t, mem, 1)
		topic := create(t, n, "payments", 1)
		fillAndTrim(t, n, topic, 3, 0)
		n.flushers.CheckpointWAL()
		advance(2 * time.Second)
		disk := mem.CrashClone(0, nil)
		closeNode(t, n)
		corruptBatch(t, disk, topic, 1)
		n = open(t, disk, 2)
		defer closeNode(t, n)
		if recorded, _ := n.dir.State.Group(1); recorded.Doubt.Unproven {
			t.Error("the corrupt partition is in doubt")
		}
	})
}

// The last frame of an idle node's WAL is corrupted. That is reported, and accepting the loss of
// the WAL loses no record if the machine kept running.
func TestCorruptLastFrameOfIdleNodeIsReported(t *testing.T) {
	t.Parallel()
	const records = 200
	for name, corrupt := range diskCorruptions {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				mem, cfg := memfs.New(), config
				cfg.Settings.WALBytes, cfg.Settings.SegmentEntries = 4<<20, 1000
				n := openWith(t, mem, cfg)
				topic, id := create(t, n, "payments", 1), producerID(t, n)
				for sequence := range batch.Sequence(records) {
					value, d := "record", make(done, 1)
					if sequence == records-1 {
						value = newestRecord
					}
					synctest.Wait()
					submit(t, n, topic, submissionOf(t, id, sequence, d, value))
					if a := <-d; a.Err != nil {
						t.Fatal(a.Err)
					}
				}
				advance(1100 * time.Millisecond)
				killed, poweredOff := mem.KillClone(), mem.CrashClone(0, nil)
				closeNode(t, n)
				for boot, disk := range map[byte]*memfs.FS{1: killed, 2: poweredOff} {
					corruptNewest(t, disk, corrupt, false)
					if found, err := offline.Inspect(offlineEnv(disk, boot), config.Dir); err != nil || len(found.Problems) != 1 {
						t.Errorf("boot %d: Inspect found the problems %q, %v; want one", boot, found.Problems, err)
					}
					if n, err := Open(t.Context(), env(t, disk, boot), cfg); !errors.Is(err, datadir.ErrCorrupt) {
						closeNode(t, n)
						t.Fatalf("boot %d: Open = %v, want ErrCorrupt", boot, err)
					}
				}
				if _, err := offline.DiscardWAL(offlineEnv(killed, 1), config.Dir, confirmedWAL); err != nil {
					t.Fatal(err)
				}
				n = open(t, killed, 1)
				defer closeNode(t, n)
				if _, offsets := readAll(t, n, topic); len(offsets) != records {
					t.Errorf("%d records are left, want %d", len(offsets), records)
				}
			})
		})
	}
}
