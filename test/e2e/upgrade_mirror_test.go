//go:build soak

package e2e

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// A cluster of release 0.4.0 is upgraded, rolled back, upgraded again and finalized, while that
// release's copier keeps running. In every mix, a share group gets each new job once and no earlier
// one, and the mirror gets each order.
func TestRollbackAndUpgradeWithShareGroupAndMirror(t *testing.T) {
	t.Parallel()
	released := buildRelease(t, brokerproc.FourthRelease)
	c := startClusterWith(t, brokerproc.ClusterConfig{Binary: released, Nodes: 3, Set: []string{
		"log.segment.entries=16", "leader.imbalance.check.interval.seconds=1", "offsets.topic.num.partitions=2",
	}})
	queue := replicatedTopic(t, c, nil)
	mustRun(t, c.Node(0), "", "group", "alter", "workers", "--config", "share.auto.offset.reset=earliest")

	// A copier must be upgraded before its source is finalized to version 6.
	source := ownBroker(t, brokerproc.Config{Binary: released, Data: t.TempDir()})
	mustRun(t, source, "", "topic", "create", "orders")
	copier := exec.CommandContext(t.Context(), released, "mirror", "run", "--from", source.Addr(), "-b", strings.Join(c.Addrs(), ","))
	copier.Stderr = t.Output()
	noError(t, copier.Start())
	t.Cleanup(func() { _ = copier.Wait() }) // the test's context has killed it

	var orders string
	work := func() {
		line := fmt.Sprintln("order", strings.Count(orders, "\n"))
		orders += line

		mustRun(t, c.Node(0), line, "produce", queue.Name)
		if got := mustRun(t, c.Node(0), "", "consume", queue.Name, "--share-group", "workers", "-e"); got != line {
			t.Fatalf("the share group got %q, want %q", got, line)
		}

		mustRun(t, source, line, "produce", "orders")
		eventually(t, func() (bool, string) {
			got := runCLI(t, c.Node(0), nil, "consume", "orders", "-e").stdout
			return got == orders, fmt.Sprintf("the mirror has %q, want %q", got, orders)
		})
	}

	for _, binary := range []string{oncemq(t), released, oncemq(t)} {
		for node := range c.Nodes() {
			work()
			restartWith(t, c, node, binary)
			awaitFullISR(t, c, queue)
		}
	}
	mustRun(t, c.Node(0), "", "cluster", "finalize", "--yes")
	work()
}
