package broker_test

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
)

// The metadata keeps the secret of a topic's idempotency keys among the topic's settings.
func TestSecretOfKeysReachesNeitherClientsNorTheLog(t *testing.T) {
	t.Parallel()
	var log logtest.Buffer
	c := brokertest.Start(t, 1, func(_ int, cfg *broker.Config) {
		cfg.Logger = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	})
	client := kafkatest.NewFranz(t, kgo.SeedBrokers(c.Addr(1)))

	var responses []byte
	send := func(request kmsg.Request) {
		response, err := client.Request(t.Context(), request)
		if err != nil {
			t.Fatal(err)
		}
		responses = response.AppendTo(responses)
	}

	// One topic gets its secret when it is created, and the other when it is altered.
	send(&kmsg.CreateTopicsRequest{TimeoutMillis: 60_000, Topics: []kmsg.CreateTopicsRequestTopic{
		{Topic: "created", NumPartitions: 1, ReplicationFactor: 1,
			Configs: []kmsg.CreateTopicsRequestTopicConfig{{Name: "dedup.by", Value: new("key")}}},
		{Topic: "altered", NumPartitions: 1, ReplicationFactor: 1},
	}})
	change := []kadm.AlterConfig{{Name: "dedup.by", Value: new("key")}}
	if _, err := kadm.NewClient(client).AlterTopicConfigs(t.Context(), change, "altered"); err != nil {
		t.Fatal(err)
	}

	const note = "secret:dedup.by"
	for _, name := range []string{"created", "altered"} {
		for _, configs := range [][]string{nil, {note}} {
			send(&kmsg.DescribeConfigsRequest{IncludeSynonyms: true, Resources: []kmsg.DescribeConfigsRequestResource{
				{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: name, ConfigNames: configs},
			}})
		}

		topic, exists := c.Broker(1).Node().Topics().ByName(name)
		if !exists || topic.Settings[note] == "" {
			t.Fatalf("topic %s does not exist, or has no secret", name)
		}
		for where, text := range map[string]string{"responses": string(responses), "log": log.String()} {
			if !strings.Contains(text, "dedup.by") || strings.Contains(text, topic.Settings[note]) {
				t.Errorf("topic %s: want dedup.by in the %s, but not the secret: %q", name, where, text)
			}
		}
	}
}
