//go:build integration

package partialfailure

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// logBytes returns the size of a partition's segments on a node.
func (c *cluster) logBytes(node int, t topic, partition int) (bytes int64) {
	c.t.Helper()
	names, err := filepath.Glob(filepath.Join(c.Config(node).Data, t.Dirs[partition], "*.log"))
	c.Must(err)
	for _, name := range names {
		if info, err := os.Stat(name); err == nil { // else it was just deleted
			bytes += info.Size()
		}
	}
	return bytes
}

// A leader keeps deleted records for a crawling follower only until its own disk is low. The
// follower then catches up from a snapshot.
func TestLowDiskEndsRetentionForSlowFollower(t *testing.T) {
	const leader, follower = 0, 2
	c := newCluster(t, "disk.low.water.bytes=16777216")
	for _, node := range others(follower) {
		c.Must(c.Disks[node].SetCapacity(128 << 20))
	}
	c.StartAll()
	payments := c.CreateTopic("payments", 1, leader, "segment.bytes=1048576")
	c.Must(c.Node(follower).Kill())
	producers, stored := c.fill(payments, 50)
	c.Links.Set(leader, follower, brokerproc.Condition{BytesPerSecond: 256 << 10})
	before := c.Links.Traffic(leader, follower).Bytes
	c.Must(c.Start(follower))
	c.Await("the catch-up to begin", func() error {
		if sent := c.Links.Traffic(leader, follower).Bytes - before; sent < 128<<10 {
			return fmt.Errorf("%d bytes were sent", sent)
		}
		return nil
	})
	_, err := c.Dial(leader).DeleteRecords(payments.Topic, 0, 48)
	c.Must(err)
	shrunk := func(node int) func() error {
		return func() error {
			if bytes := c.logBytes(node, payments, 0); bytes > stored/10 {
				return fmt.Errorf("node %d holds %d of %d bytes", node, bytes, stored)
			}
			return nil
		}
	}
	c.Await("the healthy follower to delete", shrunk(1))
	if shrunk(leader)() == nil {
		t.Fatal("the leader kept nothing for its follower")
	}
	for _, node := range []int{1, leader} { // so that leadership stays
		c.Must(c.Disks[node].Fill(8 << 20))
		// The leader frees space at once, so a poll of oncemq_disk_full could miss the low disk.
		c.AwaitLog(node, "disk space low; rejecting new batches")
	}
	c.AwaitMetric(1, 1, "oncemq_disk_full")
	c.Await("the leader to delete", shrunk(leader))
	c.AwaitLog(leader, "deleting segments that a follower still needs")
	c.AwaitMetric(leader, 1, "oncemq_catchup_cutoffs_total")
	c.Must(c.Disks[1].Free())
	c.Links.Heal(follower)
	c.AwaitInSync(payments)
	c.Must(c.Node(1).Kill())
	producers[0].Produce(1)
	producers[0].Verify()
}

// With segments far below segment.bytes, followers delete expired records as the leader does.
func TestFollowersRollBySegmentAge(t *testing.T) {
	const leader = 0
	c := startCluster(t, "log.retention.check.interval.ms=100")
	payments := c.CreateTopic("payments", 1, leader, "segment.ms=300", "retention.ms=500")
	p := c.NewProducer(payments, 0)
	p.RecordBytes = 10_000
	stop := p.Run(10 * time.Millisecond)
	p.AwaitProgress(400)
	holdAtMost := func(most int64) {
		c.Await(fmt.Sprintf("all replicas to hold at most %d bytes", most), func() error {
			for node := range nodeCount {
				if bytes := c.logBytes(node, payments, 0); bytes > most {
					return fmt.Errorf("node %d holds %d", node, bytes)
				}
			}
			return nil
		})
	}
	holdAtMost(int64(200 * p.RecordBytes))
	stop()
	holdAtMost(int64(p.RecordBytes))
}
