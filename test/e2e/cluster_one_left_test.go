//go:build integration

package e2e

import (
	"context"
	"encoding/json"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// After a recovery to one node, open transactions end, and the internal topics accept writes.
func TestRecoveredNodeServesAlone(t *testing.T) {
	t.Parallel()
	c := startClusterWithInternalTopics(t)

	// Without node 3, node 1 has everything that is acknowledged.
	terminate(t, c.Node(2))
	writeInTransaction(t, c.Node(0), "strict", "open")
	noError(t, c.Node(1).Kill())
	noError(t, c.Node(0).Kill())

	wantExitAndOutput(t, 0, "only metadata voter", "cluster", "recover", "--lost", "2,3", "--execute", "--yes", "--data", c.Config(0).Data)
	b := ownBroker(t, c.Config(0))
	runLine(t, b, "cluster recover --lost 2,3 --execute --yes")

	wantServiceWithOneCopy(t, b)
	stayOnOneNode(t, b)

	runLine(t, b, "node decommission 2 --yes")
	runLine(t, b, "node decommission 3 --yes")
	runLine(t, b, "cluster status --wait")
}

// The same holds for a restored node, also if its backup is of a cluster that had not grown back.
func TestRestoredNodeServesAlone(t *testing.T) {
	t.Parallel()
	b := startClusterWithInternalTopics(t).Node(0)
	writeInTransaction(t, b, "strict", "open")

	for range 2 {
		dir := t.TempDir()
		runLine(t, b, "backup "+dir)
		data, _ := restoreBackup(t, dir)
		b = ownBroker(t, brokerproc.Config{Data: data, Set: twoCopies})
	}

	wantServiceWithOneCopy(t, b)
	stayOnOneNode(t, b)

	noError(t, b.Kill())
	runLine(t, ownBroker(t, b.Config()), "cluster status --wait")
}

// startClusterWithInternalTopics returns three nodes on which only the topics "lenient" and "keyed"
// have min.insync.replicas=1.
func startClusterWithInternalTopics(t *testing.T) *brokerproc.Cluster {
	c := startClusterWith(t, brokerproc.ClusterConfig{Nodes: 3, Set: twoCopies})
	b := c.Node(0)
	enableTransactions(t, dial(t, b))

	runLine(t, b, "topic create strict -p 1")
	runLine(t, b, "topic create lenient -p 1 --config min.insync.replicas=1")
	runLine(t, b, "topic create keyed -p 1 --config min.insync.replicas=1 --config dedup.by=key --config dedup.conflict=dead-letter")

	writeInTransaction(t, b, "strict", "first")()
	runLine(t, b, "consume strict -e -G billing")
	runLine(t, b, "cluster status --wait")
	return c
}

// writeInTransaction writes a record with a new producer, which always has the same transactional ID.
func writeInTransaction(t *testing.T, b *brokerproc.Broker, topic, value string) (commit func()) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	t.Cleanup(cancel)

	client := impatientClient(t, []string{b.Addr()}, kgo.TransactionalID("app"), kgo.WithContext(ctx))
	noError(t, client.BeginTransaction())
	noError(t, client.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: []byte(value)}).FirstErr())
	return func() { noError(t, client.EndTransaction(ctx, kgo.TryCommit)) }
}

// wantServiceWithOneCopy checks that min.insync.replicas stops only the records of producers.
func wantServiceWithOneCopy(t *testing.T, b *brokerproc.Broker) {
	writeInTransaction(t, b, "lenient", "new")()
	awaitPrinted(t, b, "consume lenient -e --isolation-level read_committed", `^new\n$`)
	awaitPrinted(t, b, "consume lenient -e -G billing --isolation-level read_committed", `^new\n$`)
	awaitPrinted(t, b, "group describe billing --json", `"lenient"[^}]*"committed_offset":[12]\b`)

	// The open transaction gets its marker, although its topic accepts no records.
	awaitPrinted(t, b, "topic describe strict --json", `"end_offset":4,"bytes"`)
	wantTooFewReplicas(t, b, "strict")

	mustRun(t, b, "original\n", "produce", "keyed", "-k", "same")
	runCLI(t, b, strings.NewReader("conflict\n"), "produce", "keyed", "-k", "same") // a conflict exits with 1
	awaitPrinted(t, b, "consume __dedup_conflicts -e", `^conflict\n$`)

	awaitPrinted(t, b, "cluster status", `[1-9]\d* under-replicated`)
}

// stayOnOneNode follows "Stay on fewer nodes" in docs/reference/operations.md.
func stayOnOneNode(t *testing.T, b *brokerproc.Broker) {
	for line := range strings.Lines(runLine(t, b, "topic describe --under-replicated --json")) {
		var described struct{ Topic string }
		noError(t, json.Unmarshal([]byte(line), &described))
		runLine(t, b, "topic alter --replication-factor 1 --yes --wait "+described.Topic)
	}
	awaitPrinted(t, b, "cluster status", `0 leaderless, 0 under-replicated, 0 moving`)

	writeInTransaction(t, b, "strict", "last")()
	awaitPrinted(t, b, "consume strict -e --isolation-level read_committed", `^first\nlast\n$`)
}
