//go:build soak

package e2e

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// Two of three disks are lost. After both steps of the recovery and the return of two empty nodes,
// every record of the survivor is on all nodes, and its consumer group goes on.
func TestRecoverFromTwoLostDisks(t *testing.T) {
	t.Parallel()
	c := startClusterWith(t, brokerproc.ClusterConfig{Nodes: 3, Set: quickGroups})
	run := func(line string) string {
		t.Helper()
		return mustRun(t, c.Node(0), "", strings.Fields(line)...)
	}
	wantOutput := func(line string, code int, texts ...string) string {
		t.Helper()
		e := runCLI(t, c.Node(0), strings.NewReader(""), strings.Fields(line)...)
		out := e.stdout + e.stderr
		if e.code != code || slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(out, text) }) {
			t.Fatalf("%s: code %d, want %d and %q in:\n%s", line, e.code, code, texts, out)
		}
		return out
	}
	produce := func(topic string, count int) {
		t.Helper()
		for partition := range 3 {
			mustRun(t, c.Node(0), strings.Repeat("a record\n", count), "produce", topic, "-p", fmt.Sprint(partition))
		}
	}
	wantRecords := func(line string, want int) []string {
		t.Helper()
		records := slices.Sorted(strings.Lines(run(line + ` -e -f %p,%o,%s\n`)))
		if len(records) != want {
			t.Fatalf("%s: %d records, want %d", line, len(records), want)
		}
		return records
	}
	lose := func(i int) {
		t.Helper()
		if err := c.Node(i).Kill(); err != nil {
			t.Fatal(err)
		}
		if err := os.RemoveAll(c.Config(i).Data); err != nil {
			t.Fatal(err)
		}
	}
	start := func(i int) {
		t.Helper()
		if err := c.Start(i); err != nil {
			t.Fatal(err)
		}
	}
	run("topic create payments -p 3 --replication-factor 3")
	run("topic create solo -p 3 --replication-factor 1")
	produce("solo", 10)
	wantRecords("consume solo -G billing", 30)
	wantOutput("cluster recover --lost 2,3 --execute --yes", 1, "node 2 is connected")
	lose(2)
	produce("payments", 100) // from here on, node 1 has everything that is acknowledged
	before := wantRecords("consume payments -G billing", 300)
	lose(1)

	wantOutput("cluster recover --lost 2,3", 1, "--data")
	offline := "cluster recover --lost 2,3 --data " + c.Config(0).Data
	wantOutput(offline, 3, "in use")
	terminate(t, c.Node(0))
	wantOutput(offline, 0, "nothing was changed")
	wantOutput(offline+" --execute", 1, "pass --yes")
	wantOutput(offline+" --execute --yes", 0, "only metadata voter")
	for i := range 3 {
		start(i)
	}
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	if _, err := c.Node(0).AwaitReady(ctx); err != nil {
		t.Fatal(err)
	}
	wantOutput("cluster recover --lost 2,3", 0, "offset 100 and later", "2 restarted empty", "nothing was changed")
	wantOutput("cluster recover --lost 2,3 --execute", 1, "pass --yes")
	out := wantOutput("cluster recover --lost 2,3 --execute --yes", 0, "# committed 10", "recovered")
	for line := range strings.Lines(out) {
		if command, ok := strings.CutPrefix(line, "  oncemq "); ok {
			command, _, _ = strings.Cut(command, "#")
			run(strings.Replace(command, " -- ", " ", 1))
		}
	}
	awaitNodes(t, c)
	run("cluster status --wait")

	terminate(t, c.Node(0))
	read := func(line string) []string {
		t.Helper()
		return slices.Sorted(strings.Lines(mustRun(t, c.Node(1), "", strings.Fields(line+` -e -f %p,%o,%s\n`)...)))
	}
	if after := read("consume payments"); !slices.Equal(after, before) {
		t.Errorf("the returned nodes have %d records, want the same %d as before", len(after), len(before))
	}
	start(0)
	awaitNodes(t, c)
	produce("payments", 5)
	produce("solo", 5)
	wantRecords("consume payments -G billing", 15)
	wantRecords("consume solo -G billing", 15)
}
