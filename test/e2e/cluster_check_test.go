//go:build integration

package e2e

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/checklist"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// checkedCluster is three nodes, and a shell in which their admin is logged in.
type checkedCluster struct {
	*workstation
	nodes *brokerproc.Cluster
}

const checkPayments = "oncemq cluster check --payment-topics payments,refunds"

// checkedSettings are those that the nodes have before and after the fixes.
var checkedSettings = []string{"group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=1", "offsets.topic.replication.factor=1"}

// await waits until exactly these "CHECK SUBJECT" are found and all else is checked, and returns the
// findings.
func (c checkedCluster) await(want ...string) (findings []checklist.Finding) {
	c.t.Helper()
	eventually(c.t, func() (bool, string) {
		cmd := c.command(checkPayments + " --json")
		out, _ := cmd.Output()

		var got []string
		findings = nil
		for line := range strings.Lines(string(out)) {
			var r checklist.Result
			noError(c.t, json.Unmarshal([]byte(line), &r))
			findings = append(findings, r.Findings...)
			got = append(got, r.NotChecked...)
			for _, f := range r.Findings {
				got = append(got, r.Check+" "+f.Subject())
			}
		}

		code := cmd.ProcessState.ExitCode()
		return slices.Equal(got, want) && code == min(len(want), exitFailure), fmt.Sprintf("exit code %d and %q, want %q", code, got, want)
	})
	return findings
}

// fix is await, after which it runs the findings' commands.
func (c checkedCluster) fix(want ...string) {
	c.t.Helper()
	for _, f := range c.await(want...) {
		line := f.Command
		if strings.HasPrefix(line, "oncemq acl mode") { // it asks on a terminal
			line += " --yes"
		}
		c.expect(0, line)
	}
}

// The fixes that the command prints take a cluster with every finding to exit code 0. Only tests that
// run brokers in their own process can start one with an old cluster version.
func TestClusterCheckEndsAfterItsFixes(t *testing.T) {
	t.Parallel()
	c := checkedCluster{workstation: &workstation{t: t, dir: t.TempDir()}}
	c.nodes = launchCluster(t, brokerproc.ClusterConfig{
		Nodes: 3,
		Set:   slices.Concat(checkedSettings, []string{"producer.sequence.reuse=acknowledge"}),
		Args:  []string{"--peer-tls=off", "--sasl=SCRAM-SHA-512", "--bootstrap-user=admin", "--bootstrap-password-file", c.save("admin.pw", plantedPassword)},
	})
	_, err := c.nodes.AwaitReady(t.Context())
	noError(t, err)
	c.save("admin.properties", "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\nsasl.username=admin\nsasl.password="+plantedPassword)
	c.expect(0, "oncemq profile create admin -F admin.properties --use -b "+strings.Join(c.nodes.Addrs(), ","))

	c.expect(0, `set -e
		oncemq cluster status --wait
		oncemq topic create payments -p 2 --replication-factor 3 --config min.insync.replicas=3
		oncemq topic create refunds -p 2 --replication-factor 2 --config dedup.by=header --config dedup.scope=partition --config dedup.conflict=drop --config dedup.missing=store --config producer.sequence.reuse=acknowledge
		echo 40.00 | oncemq produce refunds
		oncemq group reset workers --share --topic payments --to beginning --execute
		oncemq group alter workers --config share.delivery.count.limit=5 --yes
		oncemq topic create invoices --idempotency-keys --config dedup.conflict=dead-letter --config retention.ms=7d
		oncemq acl mode audit --yes`)
	c.fix(
		"payment-keys topic payments", "key-settings topic refunds", "key-settings topic refunds", "missing-keys topic refunds",
		"sequence-reuse topic refunds", "sequence-reuse node 1", "sequence-reuse node 2", "sequence-reuse node 3", "retention topic invoices",
		"replicas topic __consumer_offsets", "replicas topic __dedup_conflicts", "replicas topic refunds", "min-insync topic payments",
		"dead-letters group workers", "security cluster",
	)

	c.restartWithPrintedSettings()
	c.expect(0, "oncemq topic alter __consumer_offsets --config min.insync.replicas=3")
	c.fix("min-insync topic __consumer_offsets")
	c.await()
	c.checkDeadLetters()
	c.checkOpenings()
	c.checkIdempotence()
	c.checkKeyWindow()
	c.checkMirror()
	c.expect(0, checkPayments, "payment-keys      ok      2 payment topics", "dead-letters      ok      1 share group")
}

// restartWithPrintedSettings restarts one node at a time with each line of TOML that a fix names.
func (c checkedCluster) restartWithPrintedSettings() {
	for node := range c.nodes.Nodes() {
		var want, set []string
		for id := node + 1; id <= c.nodes.Nodes(); id++ {
			want = append(want, fmt.Sprint("sequence-reuse node ", id))
		}
		for _, f := range c.await(want...) {
			if f.Name == fmt.Sprint(node+1) {
				line := strings.Split(f.Fix, "`")[1]
				set = append(set, strings.NewReplacer(" ", "", `"`, "").Replace(line))
			}
		}

		terminate(c.t, c.nodes.Node(node))
		if node == 2 { // the others are fixed, so only its absence keeps the exit code from 0
			c.expect(exitFailure, checkPayments, "Not checked: node 3: ", "could not be completed")
		}
		noError(c.t, c.nodes.StartWith(node, func(cfg *brokerproc.Config) { cfg.Set = slices.Concat(checkedSettings, set) }))
		c.expect(0, "oncemq cluster status --wait")
	}
}

func (c checkedCluster) checkDeadLetters() {
	for _, change := range []string{"topic delete dlq.workers --yes", "group alter workers --config errors.deadletterqueue.topic.name= --yes"} {
		c.expect(0, "oncemq "+change)
		c.fix("dead-letters group workers")
		c.await()
	}

	// The topic now looks like an application's, so the fixes for its keys are left out.
	c.expect(0, "oncemq topic alter dlq.workers --config errors.deadletterqueue.group.enable=false")
	findings := c.await("key-settings topic dlq.workers", "missing-keys topic dlq.workers", "dead-letters group workers")
	c.expect(0, findings[2].Command)
	c.await()
}

// checkOpenings makes the mistakes that would let an unsafe cluster pass.
func (c checkedCluster) checkOpenings() {
	for _, principal := range []string{"'User:*'", "User:ANONYMOUS"} {
		c.expect(0, "oncemq acl allow "+principal+" --operation write --topic payments")
		c.await("security cluster")
		c.expect(0, "oncemq acl delete "+principal+" --operation write --topic payments --yes")
		c.await()
	}

	c.expect(exitFailure, checkPayments+" --exclude-topics refunds", `"refunds" matches only topics that are excluded`)
	c.expect(exitFailure, "oncemq cluster check --payment-topics retry.workers", `"retry.workers" matches only topics`)
}

func (c checkedCluster) checkIdempotence() {
	c.expect(0, "oncemq topic create receipts -p 1 && echo a | oncemq produce receipts -X enable.idempotence=false")
	c.await("idempotence topic receipts")
	c.expect(0, "echo b | oncemq produce receipts -X enable.idempotence=true")
	c.await()
}

// checkKeyWindow does not wait the minutes in which the window grows back. Package collect does that
// in virtual time.
func (c checkedCluster) checkKeyWindow() {
	c.expect(0, `set -e
		oncemq topic create burst -p 1 --idempotency-keys --config dedup.missing=reject --config dedup.keys.max=4 --config dedup.window.min.ms=0
		for run in a b c; do seq 3 | oncemq produce burst --idempotency-run $run; done`)
	c.fix("key-window topic burst")
	c.expect(exitFailure, checkPayments, "until the window has grown back")
	c.expect(0, "oncemq topic delete burst --yes")
	c.await()
}

// checkMirror ends with a promoted topic, whose copied batch has no producer ID.
func (c checkedCluster) checkMirror() {
	source := ownBroker(c.t, brokerproc.Config{Data: c.dir + "/source", Set: quickGroups})
	mustRun(c.t, source, "", "topic", "create", "orders", "--config", "producer.sequence.reuse=reject")
	mustRun(c.t, source, "a\n", "produce", "orders")
	copyUntil := func(want ...string) {
		copier := c.command("exec oncemq mirror run --interval 50ms --from " + source.Addr())
		noError(c.t, copier.Start())
		eventually(c.t, func() (bool, string) {
			out, _ := c.command("oncemq mirror status --json").Output()
			return strings.Contains(string(out), `"checkpoint":"`), string(out)
		})
		c.await(want...)
		noError(c.t, copier.Process.Kill())
		_ = copier.Wait() // it was killed
	}

	copyUntil()
	mustRun(c.t, source, "", "topic", "delete", "orders", "--yes")
	copyUntil("mirrors topic orders")
	c.expect(0, "oncemq mirror promote --force --yes")
	c.await()
}
