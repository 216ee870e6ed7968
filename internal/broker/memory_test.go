package broker_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

func TestMemoryLimitSizesBudgetsThatAreNotSet(t *testing.T) {
	for _, c := range []struct {
		limit              int64
		settings           map[string]string
		produce, responses float64
		keys               string
	}{
		{0, nil, 128 << 20, 128 << 20, "536870912"},
		{64 << 30, nil, 128 << 20, 128 << 20, "536870912"},
		{256 << 20, nil, 16 << 20, 16 << 20, "33554432"},
		{256 << 20, map[string]string{"queued.max.request.bytes": "268435456", "dedup.memory.bytes": "99999999"}, 128 << 20, 16 << 20, "99999999"},
	} {
		cfg := testConfig(t)
		cfg.Memory.Limit, cfg.Settings = c.limit, c.settings
		b := start(t, cfg)
		_, metrics := httpGet(t, b, "/metrics")
		for budget, want := range map[string]float64{"produce": c.produce, "answer": c.responses} {
			if line := fmt.Sprintf("oncemq_request_memory_max_bytes{budget=%q} %g\n", budget, want); !strings.Contains(metrics, line) {
				t.Errorf("%+v: metrics lack %s", c, line)
			}
		}
		client, err := kgo.NewClient(kgo.SeedBrokers(b.Addr()))
		if err != nil {
			t.Fatal(err)
		}
		described, err := kadm.NewClient(client).DescribeBrokerConfigs(t.Context(), 1)
		client.Close()
		if err != nil || !slices.ContainsFunc(described[0].Configs, func(s kadm.Config) bool {
			return s.Key == "dedup.memory.bytes" && s.MaybeValue() == c.keys
		}) {
			t.Errorf("%+v: DescribeConfigs has another dedup.memory.bytes; error: %v", c, err)
		}
	}
}

func TestBatchLargerThanEveryBudgetIsStoredAndFetched(t *testing.T) {
	cfg := testConfig(t)
	cfg.Memory.Limit, cfg.Settings = 8<<20, map[string]string{"message.max.bytes": "4000000"}
	client := kafkatest.NewFranz(t, kgo.SeedBrokers(start(t, cfg).Addr()), kgo.AllowAutoTopicCreation(), kgo.ConsumeTopics("t"),
		kgo.ProducerBatchMaxBytes(4_000_000), kgo.ProducerBatchCompression(kgo.NoCompression()))
	if err := client.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: make([]byte, 3<<20)}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	if fetches := client.PollFetches(t.Context()); fetches.NumRecords() != 1 {
		t.Errorf("fetched %d records, want 1; error: %v", fetches.NumRecords(), fetches.Err())
	}
}
