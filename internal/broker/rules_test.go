package broker_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// Stored topics may have rules that know neither append times nor dropped batches. Their partitions
// must move to later rules once a config needs those.
func TestTopicsOfOldAndNewRulesGetAppendTimesAndKeys(t *testing.T) {
	for name, value := range map[string]string{"message.timestamp.type": "LogAppendTime", "dedup.by": "content"} {
		t.Run(name, func(t *testing.T) {
			b := start(t, testConfig(t))
			client := kafkatest.NewFranz(t, kgo.SeedBrokers(b.Addr()), kgo.ConsumeTopics("old"))
			defer client.Close()
			admin := kadm.NewClient(client)

			old := &metadata.CreateTopic{Name: "old", ID: metadata.ID{1}, Partitions: [][]int32{{1}}, Rules: dedupe.Rules1}
			nodetest.MustSucceed(t, b.Node().Execute(t.Context(), old))
			altered, err := admin.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: name, Value: &value}}, "old")
			nodetest.MustSucceed(t, err)
			nodetest.MustSucceed(t, altered[0].Err)

			_, err = admin.CreateTopic(t.Context(), 1, 1, map[string]*string{name: &value}, "new")
			nodetest.MustSucceed(t, err)
			if topic, _ := b.Node().Topics().ByName("new"); topic.Rules != dedupe.Rules4 {
				t.Errorf("a new topic starts with rules version %d, want %d", topic.Rules, dedupe.Rules4)
			}

			for _, topic := range []string{"old", "old", "new", "new"} {
				r, err := client.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Value: []byte("same")}).First()
				if err != nil || name == "dedup.by" && r.Offset != 0 {
					t.Fatalf("topic %s: offset %d, %v; want success, and offset 0 for a duplicate", topic, r.Offset, err)
				}
			}

			records := client.PollRecords(t.Context(), 1).Records()
			if len(records) != 1 || (records[0].Attrs.TimestampType() == 1) != (value == "LogAppendTime") {
				t.Errorf("records of the old topic = %+v, want one with the configured timestamp type", records)
			}
		})
	}
}
