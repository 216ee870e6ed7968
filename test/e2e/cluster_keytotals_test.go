//go:build integration

package e2e

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// Partition 1 has the originals, and partition 0 gets only copies and stays empty.
func TestKeyTotalsSurviveFailoverAndRestore(t *testing.T) {
	t.Parallel()
	c := startClusterWith(t, brokerproc.ClusterConfig{Nodes: 3, Set: []string{"log.segment.entries=16"}})
	topic, err := dialNode(t, c, 0).CreateReplicatedTopic(freshName(), 2, 3, keyConfigs(dropConflicts, storeMissing, "dedup.placement=spread"))
	noError(t, err)
	mustRun(t, c.Node(0), "k:a\n", "produce", topic.Name, "-p", "1", "-K", ":", "-H", "idempotency-key=a")
	mustRun(t, c.Node(0), "b\nc\n", "produce", topic.Name, "-p", "1")
	wantOutput := func(b *brokerproc.Broker, command, want string) {
		t.Helper()
		eventually(t, func() (bool, string) {
			out := runCLI(t, b, nil, append(strings.Fields(command), topic.Name)...).stdout
			return strings.Contains(strings.Join(strings.Fields(out), " "), want), out + "want " + want
		})
	}
	id, leader := newProducerID(t, dialNode(t, c, 0)), 0
	copies := func(i batch.Sequence) []byte { return keyedFrom(id, 3*i, "a a a=other") }
	for i := range batch.Sequence(20) {
		leader = storeAtLeader(t, c, topic, copies(i), scatteredBase)
	}
	noError(t, c.Node(leader).Kill())
	storeAtLeader(t, c, topic, copies(19), scatteredBase, leader)
	next := c.Node(storeAtLeader(t, c, topic, copies(20), scatteredBase, leader))
	const totals = "TOTAL UNCHECKED 0 0 42 21 0 1 1 0 0 2 sum 1 42 21 2"
	wantOutput(next, "topic describe", totals)

	dir, data := filepath.Join(t.TempDir(), "backup"), filepath.Join(t.TempDir(), "data")
	mustRun(t, next, "", "backup", dir)
	for _, args := range [][]string{{"check-data", c.Config(leader).Data}, {"restore", dir, "--data", data}, {"check-data", data}} {
		if code, out := runToEnd(t, args...); code != 0 {
			t.Fatalf("%v: code %d\n%s", args, code, out)
		}
	}
	noError(t, c.Start(leader))
	restored := ownBroker(t, brokerproc.Config{Data: data})
	wantOutput(restored, "producers", "60-62 duplicates")
	mustStore(t, dial(t, restored), topic, copies(20), scatteredBase)
	wantOutput(restored, "topic describe", totals)
	metrics, err := restored.Metrics(t.Context())
	noError(t, err)
	for outcome, want := range map[string]float64{"stored": 1, "duplicate": 42, "conflicting": 21, "unchecked": 2} {
		if got, _ := metrics.Sum("oncemq_dedup_records_total", `outcome="`+outcome+`"`); got != want {
			t.Errorf("the metric has %v %s records, want %v", got, outcome, want)
		}
	}
}

func TestKeyTotalsMetricOmitsConflictsAndVerify(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir()})
	for _, topic := range []string{"payments", adminapi.VerifyTopicPrefix + "1"} {
		mustRun(t, b, "", "topic", "create", topic, "--idempotency-keys", "--config", "dedup.conflict=dead-letter")
		if e := runCLI(t, b, strings.NewReader("40\n41\n41\n"), "produce", topic, "-H", "idempotency-key=a"); !strings.Contains(e.stderr, "conflicting lines: 2-3") {
			t.Fatalf("produce: %+v, want two conflicts", e)
		}
	}
	metrics, err := b.Metrics(t.Context())
	noError(t, err)
	if got, _ := metrics.Sum("oncemq_dedup_keys_without_record_key_total"); got != 0 {
		t.Errorf("%v records count as lacking a record key, want 0 in topic scope", got)
	}
	for outcome, want := range map[string]float64{"stored": 1, "duplicate": 0, "conflicting": 2} {
		if got, _ := metrics.Sum("oncemq_dedup_records_total", `outcome="`+outcome+`"`); got != want {
			t.Errorf("the metric has %v %s records, want %v", got, outcome, want)
		}
	}
}
