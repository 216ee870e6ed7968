//go:build integration

package partialfailure

import (
	"errors"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/faultdisk"
)

// Whatever is wrong with one follower, the other two nodes commit, and the follower catches up when
// the fault ends.
func TestMajorityCommitsWithoutBadFollower(t *testing.T) {
	const leader, follower = 0, 2
	c := newCluster(t)
	c.Must(c.Disks[follower].SetCapacity(64 << 20))
	c.StartAll()
	payments := c.CreateTopic("payments", 1, leader)
	p := c.NewProducer(payments, 0)
	p.RecordBytes = 4 * packetBytesMax
	syncs := faultdisk.Rule{Ops: []faultdisk.Op{faultdisk.Sync}, Path: payments.Dirs[0] + "|" + faultdisk.WALFiles}

	hang := syncs
	hang.Hang = true
	hung := c.Inject(follower, hang)
	p.Produce(10)
	hung.AwaitHit()
	hung.End()
	p.AwaitReplicated()

	c.LoseLargePackets(leader, follower)
	p.Produce(10)
	c.Await("a lost packet", func() error {
		if c.Links.Traffic(leader, follower).Stalls == 0 {
			return errors.New("no connection has stalled")
		}
		return nil
	})
	c.Links.Heal(follower)
	p.AwaitReplicated()

	c.Must(c.Disks[follower].Fill(0))
	c.AwaitMetric(follower, 1, "oncemq_disk_full")
	p.Produce(10)
	c.Must(c.Disks[follower].Free())
	c.AwaitMetric(follower, 0, "oncemq_disk_full")
	p.AwaitReplicated()

	fail := syncs
	fail.Err = syscall.EIO
	failed := c.Inject(follower, fail)
	p.Produce(10)
	if code := c.AwaitExit(follower); code != 1 {
		t.Fatalf("exit code after a failed fsync = %d, want 1", code)
	}
	c.AwaitLog(follower, "input/output error")
	failed.End()
	c.Must(c.Start(follower))
	c.AwaitNodeReady(follower)
	p.AwaitReplicated()

	// Only the former bad follower can complete a majority.
	c.Must(c.Node(1).Kill())
	p.Produce(1)
	p.Verify()
}
