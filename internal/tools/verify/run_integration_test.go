//go:build integration

package verify

import (
	"context"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/tools/verify/workload"
	"github.com/oncemq/oncemq/oncemqtest"
)

func TestKilledNodesAreNoViolation(t *testing.T) {
	t.Parallel()
	cluster := oncemqtest.Start(t, oncemqtest.Nodes(3))
	o := shortRun(t, cluster.Addrs()[0])
	o.Topic.Partitions, o.Duration, o.Chaos = 3, 5*time.Minute, true
	o.KeepTopic = true // a deletion would wait for the lease of the killed node
	stop, cancel := context.WithCancel(t.Context())
	defer cancel()
	var progress workload.Progress
	var report *Report
	result := make(chan error, 1)
	go func() {
		var err error
		report, err = Run(t.Context(), stop, o, &progress)
		result <- err
	}()
	awaitAcknowledgments := func() {
		for want := progress.Sent.Load() + 100; progress.Acknowledged.Load() < want; {
			select {
			case err := <-result:
				t.Fatalf("the run ended early: %+v, %v", report, err)
			case <-time.After(5 * time.Millisecond):
			}
		}
	}
	awaitAcknowledgments()
	leader := cluster.Leader(o.Topic.Name, 0)
	cluster.Kill(leader)
	awaitAcknowledgments()
	cluster.Restart(leader)
	awaitAcknowledgments()
	cluster.Kill(1) // the bootstrap broker, for good
	cancel()
	if err := <-result; err != nil {
		t.Fatal(err)
	}
	mustPass(t, report)
}
