//go:build integration

package partialfailure

import (
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/faultdisk"
)

// A failed fsync loses a part of what it covered, and the machine keeps running. check-data and the
// next start take the tail for torn, and the replica catches up.
func TestRecoveryAfterFailedFsync(t *testing.T) {
	const follower = 2
	c := startCluster(t)
	payments := c.CreateTopic("payments", 1, 0)
	p := c.NewProducer(payments, 0)
	p.Produce(5)
	c.AwaitInSync(payments)
	failed := c.Inject(follower, faultdisk.Rule{
		Ops: []faultdisk.Op{faultdisk.Sync}, Path: payments.Dirs[0], Err: syscall.EIO, LoseWrites: true,
	})
	p.Produce(5)
	if code := c.AwaitExit(follower); code != 1 {
		t.Fatalf("exit code after a failed fsync = %d, want 1", code)
	}
	failed.End()

	c.oncemq("check-data", c.Config(follower).Data)
	c.Must(c.Start(follower))
	c.AwaitNodeReady(follower)
	c.AwaitLog(follower, "truncated torn tail of log")
	c.AwaitInSync(payments)
	c.Must(c.Node(1).Kill())
	p.Produce(1)
	p.Verify()
}
