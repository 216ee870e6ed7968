package broker_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/producer"
)

// startOriginal creates the ordinary topic "m", and returns a client of it.
func startOriginal(t *testing.T, addr string, configs map[string]*string) *mirrorClient {
	t.Helper()
	c := newMirrorClient(t, addr, "other")
	created, err := kadm.NewClient(c.Client).CreateTopic(t.Context(), 1, 1, configs, "m")
	if err != nil {
		t.Fatal(err)
	}
	c.topic = created.ID
	return c
}

func (c *mirrorClient) handOver(cluster string) error {
	_, err := callAdmin(c, adminapi.HandOver, adminapi.NewHandover{Topics: [][16]byte{c.topic}, Cluster: cluster})
	return err
}

func (c *mirrorClient) mustHandOver() []adminapi.Handover {
	c.t.Helper()
	err := c.handOver("new-site")
	list, listErr := callAdmin(c, adminapi.DescribeHandovers, adminapi.DescribeMirrorsArguments{})
	if err != nil || listErr != nil || len(list) != 1 || list[0].Cluster != "new-site" || list[0].Time == 0 {
		c.t.Fatalf("handover: %v; described as %+v, %v", err, list, listErr)
	}
	return list
}

func TestHandedOverTopicIsReadOnlyUntilThatIsCanceled(t *testing.T) {
	t.Parallel()
	cluster := brokertest.Start(t, 1, brokertest.Settings("offsets.topic.num.partitions=1"))
	c := startOriginal(t, cluster.Addr(1), nil)
	first := c.mustHandOver()

	// AlterConfigs replaces all settings that it shows.
	if altered, err := kadm.NewClient(c.Client).AlterTopicConfigsState(t.Context(), nil, "m"); err != nil || altered[0].Err != nil {
		t.Fatalf("AlterConfigs: %+v, %v", altered, err)
	}

	// IncrementalAlterConfigs ignores the deletion of a name that it does not know.
	hidden := []kadm.AlterConfig{{Op: kadm.DeleteConfig, Name: "handover:cluster"}}
	if altered, err := kadm.NewClient(c.Client).AlterTopicConfigs(t.Context(), hidden, "m"); err != nil || altered[0].Err != nil {
		t.Fatalf("IncrementalAlterConfigs: %+v, %v", altered, err)
	}

	if got := c.writes(0, 2); got != "44 44 44 44" {
		t.Errorf("error codes = %s, want POLICY_VIOLATION for every write", got)
	}
	if err := c.handOver("third-site"); !errors.Is(err, kerr.PolicyViolation) || !strings.Contains(err.Error(), "new-site") {
		t.Errorf("handover to another cluster: %v, want POLICY_VIOLATION that names the first", err)
	}

	renewed := c.mustHandOver()
	if _, err := callAdmin(c, adminapi.CancelHandovers, first); !errors.Is(err, kerr.PolicyViolation) {
		t.Errorf("cancellation of an earlier handover: %v, want POLICY_VIOLATION", err)
	}
	for range 2 {
		if _, err := callAdmin(c, adminapi.CancelHandovers, renewed); err != nil {
			t.Fatal(err)
		}
	}

	if _, err := callAdmin(c, adminapi.ConfirmHandover, []adminapi.HandoverPartition{{Topic: c.topic}}); !errors.Is(err, kerr.PolicyViolation) {
		t.Errorf("confirmation of a canceled handover: %v, want POLICY_VIOLATION", err)
	}
	if got := c.writes(0, 2); got != "0 0 0 0" {
		t.Errorf("error codes after the cancellation = %s, want none", got)
	}
}

func TestRetryOfAStoredBatchSucceedsAfterAHandover(t *testing.T) {
	t.Parallel()
	for _, by := range []string{"none", "content"} {
		t.Run("dedup.by="+by, func(t *testing.T) {
			t.Parallel()
			cluster := brokertest.Start(t, 1)
			c := startOriginal(t, cluster.Addr(1), map[string]*string{"dedup.by": &by, "dedup.missing": new("store")})
			c.wantProduced("0", kafkatest.Batch(1, 0, 0, 1, "a"))
			c.mustHandOver()

			c.wantProduced("0", kafkatest.Batch(1, 0, 0, 1, "a"))
			c.wantProduced("44", kafkatest.Batch(1, 0, 1, 1, "b"))
			c.wantProduced("44", kafkatest.Batch(1, 0, 2, 1, "c")) // and no sequence gap

			// A resend is a new batch, even if the topic has its idempotency key.
			c.wantProduced("44", kafkatest.Batch(2, 0, 0, 1, "a"))
		})
	}
}

func TestOpenTransactionCanEndButNotGrowAfterAHandover(t *testing.T) {
	t.Parallel()
	cluster := brokertest.Start(t, 1, brokertest.Settings("transactions.enable=true"))
	c := startOriginal(t, cluster.Addr(1), nil)
	writer := newMirrorClient(t, cluster.Addr(1), "writer", kgo.TransactionalID("tx"), kgo.DefaultProduceTopic("m"))
	write := func(key string) error {
		if err := writer.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		return writer.ProduceSync(t.Context(), &kgo.Record{Key: []byte(key)}).FirstErr()
	}

	if err := write("a"); err != nil {
		t.Fatal(err)
	}
	c.mustHandOver()
	if err := writer.EndTransaction(t.Context(), kgo.TryCommit); err != nil {
		t.Fatal(err)
	}
	if got := c.read(1); !strings.HasPrefix(got, "a@0/") {
		t.Errorf("committed records = %s, want a", got)
	}

	if err := write("b"); !errors.Is(err, kerr.PolicyViolation) {
		t.Errorf("next transaction: %v, want POLICY_VIOLATION", err)
	}
}

func TestProducerLearnsTheNewClusterOfAHandedOverTopic(t *testing.T) {
	t.Parallel()
	cluster := brokertest.Start(t, 1)
	startOriginal(t, cluster.Addr(1), nil).mustHandOver()

	p, err := producer.New(map[string]string{"bootstrap.servers": cluster.Addr(1)})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()

	_, err = p.Send(t.Context(), producer.Record{Topic: "m", Value: []byte("a")})
	if !errors.Is(err, producer.ErrNotStored) || !strings.Contains(err.Error(), "handed over to cluster new-site") {
		t.Errorf("error = %v, want ErrNotStored with the new cluster", err)
	}
}

func TestMirrorCannotBeHandedOver(t *testing.T) {
	t.Parallel()
	_, other := startMirror(t, brokertest.Start(t, 1).Addr(1), nil)
	if err := other.handOver("new-site"); !errors.Is(err, kerr.PolicyViolation) {
		t.Errorf("error = %v, want POLICY_VIOLATION", err)
	}
}
