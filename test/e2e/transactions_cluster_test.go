//go:build integration

package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

func enableTransactions(t *testing.T, c *rawclient.Client) {
	t.Helper()
	if code, text := alter(t, c, kmsg.ConfigResourceTypeBroker, "", settings.TransactionsSetting, "true"); code != 0 {
		t.Fatalf("enable transactions: error %d: %s", code, text)
	}
}

// impatientOptions shorten franz-go's pauses after a fault.
func impatientOptions(addrs []string, more ...kgo.Opt) []kgo.Opt {
	return append(more, kgo.SeedBrokers(addrs...), kgo.MetadataMinAge(20*time.Millisecond), kgo.RequestRetries(1000),
		kgo.RetryBackoffFn(func(int) time.Duration { return 20 * time.Millisecond }), kgo.FetchMaxWait(100*time.Millisecond),
		kgo.AlwaysRetryEOF(), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
}

func impatientClient(t *testing.T, addrs []string, more ...kgo.Opt) *kgo.Client {
	t.Helper()
	return kafkatest.NewFranz(t, impatientOptions(addrs, more...)...)
}

// A copier moves each input record to three partitions in one transaction with its offset. It
// aborts one attempt, and the coordinator's node is killed during another.
func TestTransactionsSurviveTheirCoordinator(t *testing.T) {
	t.Parallel()
	c := startClusterWith(t, brokerproc.ClusterConfig{Nodes: 3, Set: []string{
		noLeaderRebalance, "offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1", "group.initial.rebalance.delay.ms=0",
	}})
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	conn := dialNode(t, c, 0)
	enableTransactions(t, conn)
	input := replicatedTopic(t, c, nil).Name
	output, err := conn.CreateReplicatedTopic(freshName(), 3, 3, nil)
	must(err)
	plain := impatientClient(t, c.Addrs(), kgo.ConsumeTopics(output.Name))
	for _, value := range []string{"a", "b", "c"} {
		must(plain.ProduceSync(ctx, &kgo.Record{Topic: input, Value: []byte(value)}).FirstErr())
	}
	copier, err := kgo.NewGroupTransactSession(impatientOptions(c.Addrs(), kgo.TransactionalID("copier"), kgo.ConsumerGroup("copier"), kgo.ConsumeTopics(input))...)
	must(err)
	defer copier.Close()
	attempt := func(end kgo.TransactionEndTry, beforeEnd func()) bool {
		t.Helper()
		var polled []*kgo.Record
		for len(polled) == 0 {
			polled = copier.PollRecords(ctx, 1).Records()
			must(ctx.Err())
		}
		must(copier.Begin())
		for p := range int32(3) {
			must(copier.ProduceSync(ctx, &kgo.Record{Topic: output.Name, Partition: p, Value: polled[0].Value}).FirstErr())
		}
		beforeEnd()
		committed, err := copier.End(ctx, end)
		must(err)
		return committed
	}
	commit := func(beforeEnd func()) {
		for !attempt(kgo.TryCommit, beforeEnd) { // franz-go aborts if its group may have rebalanced
			beforeEnd = func() {}
		}
	}
	commit(func() {})
	attempt(kgo.TryAbort, func() {})
	coordinator := leaderOf(t, c, rawclient.Topic{Name: metadata.TransactionsTopic})
	commit(func() {
		wantMetric(t, c.Node(coordinator), 1, "oncemq_transactions_open")
		wantMetric(t, c.Node(coordinator), 1, "oncemq_transactions_total", `outcome="commit"`)
		must(c.Node(coordinator).Kill())
	})
	must(c.Start(coordinator))
	commit(func() {})

	read := make([]string, 3)
	for slices.ContainsFunc(read, func(values string) bool { return len(values) < 3 }) && ctx.Err() == nil {
		plain.PollFetches(ctx).EachRecord(func(r *kgo.Record) { read[r.Partition] += string(r.Value) })
	}
	if !slices.Equal(read, []string{"abc", "abc", "abc"}) {
		t.Errorf("read_committed got %q, want abc in each partition", read)
	}
	awaitNodes(t, c)
	// franz-go does not retry FindCoordinator, so an older client could fail on a connection to the
	// killed process.
	admin := kadm.NewClient(impatientClient(t, c.Addrs()))
	eventually(t, func() (bool, string) { // the group may get its marker after the partitions
		offsets, err := admin.FetchOffsets(kadm.RequireStable(ctx), "copier")
		must(err)
		o, _ := offsets.Lookup(input, 0)
		if !errors.Is(o.Err, kerr.UnstableOffsetCommit) && o.At != 3 {
			t.Fatalf("committed offset = %d, %v, want 3", o.At, o.Err)
		}
		return o.Err == nil, fmt.Sprintf("committed offset: %v", o.Err)
	})
	for node := range c.Nodes() {
		wantMetric(t, c.Node(node), 0, "oncemq_transaction_orphans_aborted_total")
	}
}

func wantMetric(t *testing.T, b *brokerproc.Broker, want float64, name string, labels ...string) {
	t.Helper()
	eventually(t, func() (bool, string) {
		metrics, err := b.Metrics(t.Context())
		got, found := metrics.Sum(name, labels...)
		return found && got == want, fmt.Sprintf("%s%v = %v, %v, want %v", name, labels, got, err, want)
	})
}

func TestTransactionTimeoutsFollowSettings(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir(), Set: []string{
		"transaction.max.timeout.ms=5000", "transactional.id.expiration.ms=1000", "transaction.state.log.num.partitions=1",
	}})
	enableTransactions(t, dial(t, b))
	for timeout, want := range map[time.Duration]error{5000: nil, 5001: kerr.InvalidTransactionTimeout} {
		client := impatientClient(t, []string{b.Addr()}, kgo.TransactionalID("idle"), kgo.TransactionTimeout(timeout*time.Millisecond))
		if _, _, err := client.ProducerID(t.Context()); !errors.Is(err, want) {
			t.Errorf("InitProducerId with a timeout of %d ms: %v, want %v", timeout, err, want)
		}
	}
	wantMetric(t, b, 0, "oncemq_transactional_ids")
}
