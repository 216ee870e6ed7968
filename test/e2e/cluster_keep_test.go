//go:build integration

package e2e

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// Both replicas of a partition have a corrupt last entry. The commands that accept-loss and the
// recovery name bring it back with the records before that one.
func TestRefusalsNameCommandsThatWork(t *testing.T) {
	t.Parallel()
	c := startClusterWith(t, brokerproc.ClusterConfig{Nodes: 2})
	mustRun(t, c.Node(0), "", "topic", "create", "payments", "-p", "1", "--replication-factor", "2")
	mustRun(t, c.Node(0), "the first record\n", "produce", "payments")
	mustRun(t, c.Node(0), "the second record\n", "produce", "payments")
	start := func(nodes ...int) {
		t.Helper()
		for _, i := range nodes {
			if err := c.Start(i); err != nil {
				t.Fatal(err)
			}
		}
		awaitNodes(t, c)
	}
	named := func(pattern, out string) []string {
		t.Helper()
		match := regexp.MustCompile(pattern).FindStringSubmatch(out)
		if match == nil {
			t.Fatalf("no %q in:\n%s", pattern, out)
		}
		return match[1:]
	}
	for i := range 2 {
		terminate(t, c.Node(i))
		if !corruptText(t, c.Config(i).Data, "the second record") {
			t.Fatalf("node %d lacks the record", i+1)
		}
	}
	_, refusal := runToEnd(t, "accept-loss", c.Config(0).Data, "payments/0")
	start(0, 1)
	plan := mustRun(t, c.Node(0), "", strings.Fields(named("`oncemq (cluster recover [^`]*)`", refusal)[0]+" --yes")...)
	id := named("stop node (\\d) and run `oncemq accept-loss DIR payments/0`", plan)[0]
	survivor := slices.IndexFunc([]string{"1", "2"}, func(node string) bool { return node == id })
	terminate(t, c.Node(survivor))
	mustAcceptLoss(t, c.Config(survivor).Data, "payments/0", 1)
	start(survivor)
	mustRun(t, c.Node(0), "", "cluster", "status", "--wait")
	mustRun(t, c.Node(0), "the third record\n", "produce", "payments")
	if got := mustRun(t, c.Node(0), "", "consume", "payments", "-e"); got != "the first record\nthe third record\n" {
		t.Errorf("records = %q, want the first and the third", got)
	}
}
