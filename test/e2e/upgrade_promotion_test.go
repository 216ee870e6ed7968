//go:build soak

package e2e

import (
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// At cluster version 4, the commands and nodes of both releases promote mirrors. A topic remembers
// what they knew, and a rollback to release 0.4.0 loses none of that.
func TestRollbackAndUpgradeWithPromotions(t *testing.T) {
	t.Parallel()
	released := buildRelease(t, brokerproc.FourthRelease)
	c := startClusterWith(t, brokerproc.ClusterConfig{Binary: released, Nodes: 3, Set: []string{"offsets.topic.num.partitions=2"}})
	createIdleMirrors(t, c.Node(0), "old-nodes", "old-command", "current")

	want := func(got, pattern string) {
		t.Helper()
		if !regexp.MustCompile(pattern).MatchString(got) {
			t.Fatalf("want %s in:\n%s", pattern, got)
		}
	}
	promote := []string{"mirror", "promote", "--force", "--yes", "--topics"}
	describe := func(topic string) string { return mustRun(t, c.Node(0), "", "topic", "describe", topic, "--json") }
	rollTo := func(binary string) {
		for node := range c.Nodes() {
			restartWith(t, c, node, binary)
			eventually(t, func() (bool, string) {
				r := runCLI(t, c.Node(node), nil, "topic", "describe", "--under-replicated", "--unavailable")
				return r.code == 0 && r.stdout == "", r.stdout + r.stderr
			})
		}
	}

	want(mustRun(t, c.Node(0), "", append(promote, "old-nodes")...), "warning: a node of release 0.4.0 has promoted")
	mustRun(t, c.Node(0), "record\n", "produce", "old-nodes")

	rollTo(oncemq(t))
	mustRun(t, c.Node(0), "", append(promote, "current")...)
	noError(t, exec.CommandContext(t.Context(), released, append(promote, "old-command", "-b", c.Node(0).Addr())...).Run())

	rollTo(released)
	mustRun(t, c.Node(0), "", "topic", "alter", "current", "--config", "retention.ms=3600000")
	mustRun(t, c.Node(0), "record\n", "produce", "current")
	if got := describe("current"); strings.Contains(got, "promot") {
		t.Errorf("release 0.4.0 describes a promotion or its notes: %s", got)
	}

	rollTo(oncemq(t))
	want(describe("current"), `"time":"20[^"]+","checkpoint":"20[^"]+","forced":true\}`)
	want(describe("old-command"), `"time":"20[^"]+","checkpoint":null,"forced":null\}`)
	if got := describe("old-nodes"); strings.Contains(got, `"promotion"`) || strings.Contains(got, `"mirror"`) {
		t.Errorf("want an ordinary topic: %s", got)
	}
}

// createIdleMirrors leaves mirrors that have a checkpoint and no copier.
func createIdleMirrors(t *testing.T, destination *brokerproc.Broker, topics ...string) {
	t.Helper()
	source := ownBroker(t, brokerproc.Config{Data: t.TempDir()})
	for _, topic := range topics {
		mustRun(t, source, "", "topic", "create", topic)
	}

	copier := startCLI(t, destination, "mirror", "run", "--from", source.Addr(), "--interval", "100ms")
	eventually(t, func() (bool, string) {
		r := runCLI(t, destination, nil, "mirror", "status", "--json")
		return r.code == 0 && strings.Count(r.stdout, "\n") == len(topics), r.stdout + r.stderr
	})
	noError(t, copier.cmd.Process.Signal(syscall.SIGTERM))
	copier.mustExit(0)
}
