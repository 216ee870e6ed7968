//go:build integration

package node_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/diskspace"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// spaceCluster is three nodes with small disks and one topic of about 1 MiB.
type spaceCluster struct {
	*nodetest.Cluster
	topic *metadata.Topic
	id    batch.ProducerID
	next  batch.Sequence
	// lead and follower are node IDs.
	lead, follower int32
}

// startSpaceCluster must run in a synctest bubble. The test must call StopAll.
func startSpaceCluster(t *testing.T, segmentEntries int, topicSettings map[string]string) *spaceCluster {
	t.Helper()
	c := &spaceCluster{Cluster: nodetest.NewCluster(t, 3)}
	c.Configure = func(cfg *node.Config) {
		cfg.Settings = smallDiskConfig().Settings
		cfg.Settings.SegmentEntries, cfg.Settings.RetentionInterval, cfg.Settings.LeaderBalance = segmentEntries, time.Second, false
	}
	for _, nodeID := range c.IDs() {
		c.SetDisk(nodeID, smallDisk())
	}
	c.StartAll()
	topic := nodetest.NewTopic("payments", 1, 3)
	topic.Settings = topicSettings
	c.topic, c.id = c.Create(1, topic), nodetest.ProducerID(t, c.Node(1))
	c.lead = c.Leader(c.topic, 0)
	c.follower = nodetest.NextOfThree(c.lead)
	c.store(600, 2<<10)
	nodetest.Advance(2 * time.Second)
	return c
}

// store submits batches to the leader at once and waits until all are acknowledged.
func (c *spaceCluster) store(batches, bytes int) {
	c.T.Helper()
	d := make(nodetest.Acks, batches)
	for range batches {
		s := nodetest.SubmissionOf(c.T, c.id, c.next, d, nodetest.Text16KiB[:bytes])
		s.Acks = -1
		nodetest.Submit(c.T, c.Node(c.lead), c.topic, s)
		c.next++
	}
	for range batches {
		if a := nodetest.Await(c.T, d); a.Err != nil {
			c.T.Fatalf("produce: %v", a.Err)
		}
	}
}

func (c *spaceCluster) disk(id int32) *memfs.FS { return c.Disk(id).(*memfs.FS) }

func (c *spaceCluster) free(id int32) int64 {
	free, _, err := c.Disk(id).Space("/")
	if err != nil {
		c.T.Fatal(err)
	}
	return free
}

func (c *spaceCluster) fill(id int32, left int64) {
	(&nodetest.DiskFiller{Mem: c.disk(id)}).Fill(c.T, left)
}

// fillWithReserve leaves neither free space nor a reserve.
func (c *spaceCluster) fillWithReserve(id int32) {
	if err := c.Disk(id).Remove(filepath.Join(nodetest.Config.Dir, diskspace.ReserveFile)); err != nil {
		c.T.Fatal(err)
	}
	c.fill(id, 0)
}

// appendPartialEntry leaves the log of a stopped node as a write that hit a full disk does.
func (c *spaceCluster) appendPartialEntry(nodeID int32) {
	segments := nodetest.FilesOf(c.T, c.Disk(nodeID), 1, ".log")
	file, err := c.Disk(nodeID).Open(segments[len(segments)-1])
	if err != nil {
		c.T.Fatal(err)
	}

	// After direct writes, zeros follow the last entry. Each entry begins with an offset and a length.
	var end int64
	for {
		var prefix [12]byte
		_, err := file.ReadAt(prefix[:], end)
		length := binary.BigEndian.Uint32(prefix[8:])
		if err != nil || length == 0 {
			break
		}
		end += int64(len(prefix)) + int64(length)
	}

	_, err = file.WriteAt(nodetest.SubmissionOf(c.T, c.id, c.next, nil, nodetest.Text16KiB).Batch[:100], end)
	if err = errors.Join(err, file.Close()); err != nil {
		c.T.Fatal(err)
	}
}

// deleteRecords deletes all records.
func (c *spaceCluster) deleteRecords() {
	c.T.Helper()
	ctx, cancel := context.WithTimeout(c.T.Context(), 30*time.Second)
	defer cancel()
	p, _ := c.Node(c.lead).Partition(c.topic.ID, 0)
	if start, err := p.DeleteRecords(ctx, -1); err != nil || start != batch.Offset(c.next) {
		c.T.Fatalf("DeleteRecords = %d, %v, want %d", start, err, c.next)
	}
}

// awaitRecovery waits until a node has space and has applied a new batch.
func (c *spaceCluster) awaitRecovery(id int32) {
	c.T.Helper()
	nodetest.Eventually(c.T, "free space", func() bool { return !c.Node(id).Stats().DiskFull })
	nodetest.Advance(2 * time.Second)
	c.lead = c.Leader(c.topic, 0)
	c.store(1, 100)
	nodetest.Eventually(c.T, "the follower to catch up", func() bool {
		p, ok := c.Node(id).Partition(c.topic.ID, 0)
		return ok && p.Status().HighWatermark == batch.Offset(c.next)
	})
}

// checkFiles stops the cluster and checks that all data directories are intact.
func (c *spaceCluster) checkFiles() {
	c.T.Helper()
	c.StopAll()
	for id, fs := range c.Disks() {
		found, err := offline.Inspect(nodetest.OfflineEnv(fs, c.Boot(id)), nodetest.Config.Dir)
		if err != nil || len(found.Problems) > 0 {
			c.T.Errorf("node %d: %+v, %v", id, found.Problems, err)
		}
		for _, g := range found.Groups {
			if !g.Opens && !g.Deleted || len(g.Findings) > 0 {
				c.T.Errorf("node %d: %+v", id, g)
			}
		}
	}
}

// fillers are the ways in which a follower's disk fills up before more batches arrive.
var fillers = map[string]func(*spaceCluster){
	"below the mark":    func(c *spaceCluster) { c.fill(c.follower, 128<<10); nodetest.Advance(time.Second) },
	"by other program":  func(c *spaceCluster) { c.fill(c.follower, 0) },
	"including reserve": func(c *spaceCluster) { c.fillWithReserve(c.follower) },
}

func TestDeleteRecordsFreesFullFollower(t *testing.T) {
	t.Parallel()
	for name, fill := range fillers {
		for layout, entries := range map[string]int{"one segment": 1000, "many segments": 64} {
			t.Run(name+"/"+layout, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := startSpaceCluster(t, entries, nil)
					defer c.checkFiles()
					fill(c)
					c.store(40, 16<<10)
					if name == "below the mark" && c.free(c.follower) < 120<<10 {
						t.Fatalf("the follower has written batches: %d bytes are free", c.free(c.follower))
					}
					c.deleteRecords()
					c.awaitRecovery(c.follower)
				})
			})
		}
	}
}

// Metadata entries take a part of the space that the emptied index has freed. The replica, whose
// batches are parked, is then reopened without the space to rebuild that index.
func TestFullFollowerReopensWithEmptiedIndex(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := startSpaceCluster(t, 1000, nil)
		defer c.checkFiles()
		c.fillWithReserve(c.follower)
		c.store(40, 16<<10)
		c.deleteRecords()
		for i := range 12 {
			c.Create(c.lead, nodetest.NewTopic(fmt.Sprintf("%0240d", i), 1, 3))
		}
		c.awaitRecovery(c.follower)
	})
}

func TestRetentionFreesFullFollower(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := startSpaceCluster(t, 64, map[string]string{"retention.ms": "8000"})
		defer c.checkFiles()
		c.fillWithReserve(c.follower)
		c.store(40, 16<<10)
		nodetest.Eventually(t, "a full disk", func() bool { return c.Node(c.follower).Stats().DiskFull })
		c.awaitRecovery(c.follower)
	})
}

func TestTopicDeletionFreesFullFollower(t *testing.T) {
	t.Parallel()
	for name, fill := range fillers {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startSpaceCluster(t, 1000, nil)
				defer c.checkFiles()
				fill(c)
				c.store(40, 16<<10)
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				for i := range 12 { // these fill the last page of the metadata log
					c.Create(c.lead, nodetest.NewTopic(fmt.Sprintf("%0240d", i), 1, 3))
				}
				if err := c.Node(c.lead).DeleteTopic(ctx, c.topic); err != nil {
					t.Fatal(err)
				}
				nodetest.Eventually(t, "free space", func() bool { return c.free(c.follower) > 512<<10 })
			})
		})
	}
}

// A follower that is restarted without any space becomes ready once the leader has deleted records.
func TestRestartFreesFullFollower(t *testing.T) {
	t.Parallel()
	for layout, entries := range map[string]int{"one segment": 1000, "many segments": 64} {
		t.Run(layout, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startSpaceCluster(t, entries, nil)
				defer c.checkFiles()
				c.Kill(c.follower)
				c.Reboot(c.follower)
				c.appendPartialEntry(c.follower)
				c.fillWithReserve(c.follower)
				c.store(40, 16<<10)
				c.deleteRecords()
				if err := c.Start(c.follower); err != nil {
					t.Fatal(err)
				}
				c.awaitRecovery(c.follower)
			})
		})
	}
}

// Batches that arrive between two checks of the free space do not pass the low-water mark.
func TestFullFollowerStopsAtMarkWithinBurst(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := startSpaceCluster(t, 1000, nil)
		defer c.checkFiles()
		c.fill(c.follower, 512<<10)
		nodetest.Advance(time.Second)
		c.store(100, 16<<10)
		nodetest.Advance(5 * time.Second)
		if s := c.Node(c.follower).Stats(); s.DiskFree < 200<<10 || !s.DiskFull || s.Reopened != 0 {
			t.Fatalf("stats = %+v, want a full disk within a few batches of its mark of 256 KiB", s)
		}
	})
}

// Batches do not use up the released reserve, so the follower keeps its lease and its votes.
func TestFullFollowerKeepsReserveForVotes(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := startSpaceCluster(t, 1000, nil)
		defer c.checkFiles()
		filler, faults := nodetest.DiskFiller{Mem: c.disk(c.follower)}, restartWithFaults(c.Cluster, c.follower)
		if err := c.Start(c.follower); err != nil {
			t.Fatal(err)
		}
		c.awaitRecovery(c.follower)
		nodetest.Advance(time.Second)
		// The follower takes more than its reserve before a write tells it that the disk is full.
		faults.Set(errfs.Fault{Kinds: []errfs.Kind{errfs.OpWrite}, Hang: true})
		filler.Fill(t, 0)
		c.store(100, 16<<10)
		synctest.Wait()
		faults.Set()
		nodetest.Advance(6 * time.Second)
		full := c.Node(c.follower)
		if s := full.Stats(); s.DiskFree < 32<<10 || s.Parked != 0 || s.Reopened != 1 || !s.MetadataCurrent {
			t.Fatalf("stats = %+v, want half the floor free, nothing parked after one reopen, and a lease", s)
		}
		c.Kill(c.lead)
		nodetest.Eventually(t, "a leader that the full follower has voted for", func() bool {
			p, _ := full.Partition(c.topic.ID, 0)
			return p.Status().Leader.Node() == nodetest.ThirdNode(c.lead, c.follower)
		})
		if err := full.DeleteTopic(t.Context(), c.topic); err != nil { // needs its metadata log
			t.Fatal(err)
		}
	})
}

// With all disks below the mark, batches are rejected, but a new leader serves and deletes.
func TestAllNodesBelowMarkCanDelete(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := startSpaceCluster(t, 64, nil)
		defer c.checkFiles()
		for _, nodeID := range c.IDs() {
			if nodeID != c.lead {
				c.fill(nodeID, 200<<10)
			}
		}
		nodetest.Advance(2 * time.Second)
		a := nodetest.Await(t, send(t, c.Node(c.lead), c.topic, c.id, c.next))
		if !errors.Is(a.Err, partition.ErrDiskFull) && !errors.Is(a.Err, partition.ErrNotEnoughReplicas) {
			t.Fatalf("produce with two full followers: %+v, want a rejection", a)
		}
		c.fill(c.lead, 200<<10)
		old := c.lead
		c.Kill(old)
		c.lead = c.Leader(c.topic, 0)
		c.deleteRecords()
		if err := c.Start(old); err != nil {
			t.Fatal(err)
		}
		for _, nodeID := range c.IDs() {
			c.awaitRecovery(nodeID)
		}
	})
}
