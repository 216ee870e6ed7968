//go:build soak

package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
)

// A cluster of release 0.3.0 or later is upgraded, rolled back, upgraded again and finalized. In every
// mix, a payment goes to each partition, all earlier ones are sent again to another partition, and each
// of them gets a conflict. The releases must agree on which is which.
func TestRollbackAndUpgradeWithConflicts(t *testing.T) {
	t.Parallel()
	for _, commit := range []string{brokerproc.ThirdRelease, brokerproc.FourthRelease} {
		t.Run(commit, func(t *testing.T) { testConflictsInEveryMix(t, buildRelease(t, commit)) })
	}
}

func testConflictsInEveryMix(t *testing.T, released string) {
	c := startClusterWith(t, brokerproc.ClusterConfig{Binary: released, Nodes: 3, Set: []string{
		"log.segment.entries=16", "leader.imbalance.check.interval.seconds=1",
	}})
	mustRun(t, c.Node(0), "", "topic", "create", "invoices", "-p", "3", "--idempotency-keys")
	topic, err := rawtest.FindTopic(dial(t, c.Node(0)), "invoices")
	noError(t, err)
	client := newFranz(t, c.Node(0), kgo.ProducerLinger(0), kgo.RecordPartitioner(kgo.ManualPartitioner()))

	var stored []string
	conflicts := 0
	sendAll := func() {
		invoice := func(number, partition int, value string) *kgo.Record {
			key := kgo.RecordHeader{Key: "idempotency-key", Value: fmt.Append(nil, number)}
			return &kgo.Record{Topic: topic.Name, Partition: int32(partition % 3), Value: []byte(value), Headers: []kgo.RecordHeader{key}}
		}

		var records []*kgo.Record
		for number, value := range stored {
			conflicts++
			records = append(records, invoice(number, number+1, value), invoice(number, number+2, fmt.Sprint("conflict", conflicts)))
		}
		for range 3 {
			value := fmt.Sprint("amount", len(stored))
			records = append(records, invoice(len(stored), len(stored), value))
			stored = append(stored, value)
		}
		noError(t, client.ProduceSync(t.Context(), records...).FirstErr())
	}

	for _, binary := range []string{oncemq(t), released, oncemq(t)} {
		for node := range c.Nodes() {
			sendAll()
			restartWith(t, c, node, binary)
			awaitFullISR(t, c, topic)
		}
	}
	mustRun(t, c.Node(0), "", "cluster", "finalize", "--yes")
	sendAll()
	sendAll()

	got := strings.Fields(mustRun(t, c.Node(0), "", "consume", topic.Name, "-e"))
	if !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(stored))) {
		t.Errorf("the topic has %q, want %q", got, stored)
	}
	letters := mustRun(t, c.Node(0), "", "consume", "__dedup_conflicts", "-e")
	if strings.Count(letters, "conflict") != conflicts || strings.Contains(letters, "amount") {
		t.Errorf("dead letters = %q, want the %d conflicts and no resend", letters, conflicts)
	}
}
