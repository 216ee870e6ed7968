//go:build integration

package partialfailure

import (
	"errors"
	"os"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/faultdisk"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// A leader whose disk writes but does not read disconnects its consumer, which finds the records on
// the next leader.
func TestHungReadMovesConsumerToAnotherLeader(t *testing.T) {
	const leader = 1
	c := startCluster(t)
	payments := c.CreateTopic("payments", 1, leader)
	p := c.NewProducer(payments, 0)
	p.Produce(10)

	c.Inject(leader, faultdisk.Rule{Ops: []faultdisk.Op{faultdisk.Read}, Path: payments.Dirs[0], Hang: true})
	_, _, err := c.Dial(leader).ReadLog(rawclient.FetchVersion, payments.Topic, 0)
	if err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("fetch from the hung disk: %v, want a closed connection", err)
	}
	c.AwaitLeader(payments, 0, others(leader)...)
	c.AwaitMetric(leader, 1, "oncemq_disk_reads_hung")
	c.AwaitLog(leader, "disk read is hung")
	p.Produce(10)
	p.Verify()
}
