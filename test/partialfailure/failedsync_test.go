//go:build integration

package partialfailure

import (
	"errors"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/faultdisk"
)

// A failed fsync loses a part of what it covered, and the machine keeps running. check-data and the
// next start take the tail for torn, and the replica catches up.
func TestRecoveryAfterFailedFsync(t *testing.T) {
	failFsync(startCluster(t, "wal.bytes=0"), func(p *producer) { p.Produce(5) }, 100, "truncated torn tail of log")
}

// The failed fsync of a large batch also loses small ones that were acknowledged through the WAL.
func TestReplayAfterFailedFsync(t *testing.T) {
	c := startCluster(t)
	failFsync(c, func(p *producer) {
		c.Await("batches in the follower's WAL", func() error {
			if p.Produce(1); c.Metric(failingFollower, "oncemq_wal_frames_total") < 5 {
				return errors.New("too few frames")
			}
			return nil
		})
	}, 64<<10, "replayed write-ahead log")
}

const failingFollower = 2

// failFsync fails the sync of a follower's segment after prepare, with records of the given size. Its
// next start must log recovered.
func failFsync(c *cluster, prepare func(*producer), recordBytes int, recovered string) {
	const follower = failingFollower
	payments := c.CreateTopic("payments", 1, 0)
	p := c.NewProducer(payments, 0)
	prepare(p)
	p.AwaitReplicated()
	failed := c.Inject(follower, faultdisk.Rule{
		Ops: []faultdisk.Op{faultdisk.Sync}, Path: payments.Dirs[0], Err: syscall.EIO, LoseWrites: true,
	})
	last := c.NewProducer(payments, 0)
	last.RecordBytes = recordBytes
	last.Produce(5)
	if code := c.AwaitExit(follower); code != 1 {
		c.t.Fatalf("exit code after a failed fsync = %d, want 1", code)
	}
	failed.End()

	c.oncemq("check-data", c.Config(follower).Data)
	c.Must(c.Start(follower))
	c.AwaitNodeReady(follower)
	c.AwaitLog(follower, recovered)
	c.AwaitInSync(payments)
	c.Must(c.Node(1).Kill())
	p.Produce(1)
	p.Verify()
	last.Verify()
}
