//go:build integration

package verify

import (
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
	"github.com/oncemq/oncemq/internal/tools/verify/txnhistory"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
)

// startKafka runs a single node of Apache Kafka until the test ends, and returns its address.
func startKafka(t *testing.T) []string {
	return []string{apachekafka.StartForTest(t, "",
		"transaction.state.log.replication.factor=1", "transaction.state.log.min.isr=1",
		"transaction.state.log.num.partitions=3", "offsets.topic.num.partitions=3",
		"share.coordinator.state.topic.num.partitions=3", "group.share.min.record.lock.duration.ms=1000",
	)}
}

func TestApacheKafkaPasses(t *testing.T) {
	brokers := startKafka(t)
	for name, chaos := range map[string]bool{"plain": false, "chaos": true} {
		o := shortRun(t, brokers...)
		o.Topic, o.Duration, o.Chaos = workload.Topic{Name: name, Partitions: 6}, 5*time.Second, chaos
		report := mustRun(t, o)
		mustPass(t, report)
		t.Logf("%s: %d records, %+v", name, report.Read, report.Traffic)
	}
}

// KAFKA-17754: a delayed EndTxn of a client that keeps its epoch ends a later transaction halfway.
// The same workload passes without delays, and the new protocol is not affected.
func TestDelayedEndTxnTearsTransactionsInApacheKafka(t *testing.T) {
	o := shortRun(t, startKafka(t)...)
	o.Topic, o.Duration, o.Transactions = workload.Topic{Name: "plain", Partitions: 6}, 5*time.Second, true
	report := mustRun(t, o)
	if len(report.Violations)+len(report.Inconclusive) > 0 || report.Transactions.CommittedNew == 0 {
		t.Errorf("without delays: report = %+v, transactions = %+v, want a pass with both protocols", report, report.Transactions)
	}

	o.Topic.Name, o.Chaos = "chaos", true
	report = mustRun(t, o)
	t.Logf("violations = %v, transactions = %+v", report.Violations, report.Transactions)
	if report.Violations[txnhistory.Torn] == 0 || report.Violations[txnhistory.AbortedRead] == 0 {
		t.Errorf("violations = %v, want torn transactions and aborted reads", report.Violations)
	}
	for _, e := range report.Evidence {
		t.Log(e)

		// A read cycle also names transactions that only read what another one exposed too early.
		// That other one has a violation of its own, which shows its protocol.
		if e.Kind != txnhistory.ReadCycle && strings.Contains(e.Detail, "new protocol") {
			t.Errorf("violation of a producer with the new protocol: %v", e)
		}
	}
}
