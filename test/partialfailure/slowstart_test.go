//go:build integration

package partialfailure

import (
	"errors"
	"net/http"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/faultdisk"
)

// A node that is still reading one topic's log does not get the leadership of another topic, whose
// replica is in sync. It gets it once it is ready.
func TestStartingNodeGetsNoLeadership(t *testing.T) {
	const starting = 1
	c := startCluster(t)
	payments := c.CreateTopic("payments", 1, starting)
	large := c.CreateTopic("large", 1, 0)
	p := c.NewProducer(payments, 0)
	stop := p.Run(10 * time.Millisecond)

	c.Stop(starting)
	reading := c.Inject(starting, faultdisk.Rule{Ops: []faultdisk.Op{faultdisk.Read}, Path: large.Dirs[0], Hang: true})
	c.Must(c.Start(starting))
	c.Await("the starting node to join the ISR", func() error {
		if len(c.Partitions(payments, others(starting)...)[0].ISR) < nodeCount {
			return errors.New("the ISR is not full")
		}
		return nil
	})
	before := c.Partitions(payments, others(starting)...)[0]
	if err := c.Dial(0).ElectPreferredLeader(payments.Topic, 0); err == nil {
		t.Error("ElectLeaders moved leadership to a node that is not ready")
	}
	p.AwaitProgressFor(6 * time.Second) // so that the balancer has run too
	if after := c.Partitions(payments, others(starting)...)[0]; after.Epoch != before.Epoch {
		t.Errorf("partition changed from %+v to %+v", before, after)
	}
	if status, _ := c.Node(starting).Probe(t.Context(), "/readyz"); status != http.StatusServiceUnavailable {
		t.Errorf("/readyz = %d, want 503", status)
	}

	reading.End()
	c.AwaitLeader(payments, 0, starting)
	p.AwaitProgress(10)
	stop()
	p.Verify()
}
