//go:build soak

package e2e

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// The node and cluster commands change a real cluster, and its records stay as they are.
func TestMembershipCommands(t *testing.T) {
	t.Parallel()
	c := startClusterWith(t, brokerproc.ClusterConfig{Nodes: 4})
	run := func(node int, line string) string {
		t.Helper()
		return mustRun(t, c.Node(node-1), "", strings.Fields(line)...)
	}
	reject := func(line, want string) {
		t.Helper()
		if e := runCLI(t, c.Node(0), strings.NewReader(""), strings.Fields(line)...); e.code != 1 || !strings.Contains(e.stderr, want) {
			t.Errorf("%s: code %d, stderr %q; want 1 and %q", line, e.code, e.stderr, want)
		}
	}
	nodes := func() []adminapi.Node {
		t.Helper()
		var s adminapi.Status
		if err := json.Unmarshal([]byte(run(1, "cluster status --wait --json")), &s); err != nil {
			t.Fatal(err)
		}
		return s.Nodes
	}
	wantReplicas := func(want int) {
		t.Helper()
		all := nodes()
		for _, n := range all {
			want -= n.Replicas
		}
		if want != 0 {
			t.Fatalf("%d replicas are missing: %+v", want, all)
		}
	}
	records := func() []string {
		return slices.Sorted(strings.Lines(run(1, `consume payments -e -f %p,%o,%s\n`)))
	}
	run(1, "topic create payments -p 8 --replication-factor 1")
	mustRun(t, c.Node(0), strings.Repeat("a record\n", 1000), "produce", "payments")
	before := records()

	reject("topic alter payments --replication-factor 5", "replication factor")
	run(2, "topic alter payments --replication-factor 4 --wait")
	wantReplicas(32)
	reject("node decommission 4 --yes", "only 3 nodes would stay")
	reject("node decommission 9 --yes", "node 9 does not exist")
	reject("topic alter payments --replication-factor 3", "pass --yes")
	wantReplicas(32)
	run(3, "topic alter payments --replication-factor 3 --yes --wait")
	wantReplicas(24)

	run(2, "node drain 2 --wait")
	if n := nodes()[1]; n.State != adminapi.NodeDrained || n.Leaders != 0 || n.Replicas == 0 {
		t.Errorf("after the drain: %+v", n)
	}
	run(1, "node drain 2 --cancel")
	run(1, "cluster rebalance --wait")
	if out := run(1, "cluster rebalance --dry-run"); out != "nothing to move\n" {
		t.Errorf("after a rebalance, another one prints:\n%s", out)
	}

	reject("cluster cancel-moves refunds", "refunds")
	if out := run(1, "cluster cancel-moves payments"); out != "nothing to cancel\n" {
		t.Errorf("without a move, cancel-moves prints:\n%s", out)
	}

	// The command talks to the node that it removes.
	if out := run(4, "node decommission 4 --yes --wait"); !strings.Contains(out, "node 4 is removed") {
		t.Errorf("decommission prints:\n%s", out)
	}
	wantReplicas(24)
	if n := nodes()[3]; n.State != adminapi.NodeRemoved || n.Replicas != 0 {
		t.Errorf("after the decommission: %+v", n)
	}
	reject("node decommission 4 --cancel", "--join")
	if after := records(); len(before) != 1000 || !slices.Equal(after, before) {
		t.Errorf("%d records before and %d after, want the same 1000", len(before), len(after))
	}
	for i := range c.Nodes() {
		if err := c.Node(i).Kill(); err != nil {
			t.Error(err)
		}
	}
}
