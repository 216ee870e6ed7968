package broker_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/broker"
)

func TestLogAppendTimeNeedsVersion2(t *testing.T) {
	const remedy = "`oncemq cluster finalize`"
	cfg := testConfig(t)
	cfg.Version1, cfg.Settings = true, map[string]string{"log.message.timestamp.type": "LogAppendTime"}
	if _, err := broker.Start(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), remedy) {
		t.Fatalf("Start at version 1 = %v, want an error that names %s", err, remedy)
	}
	cfg.Settings = nil
	b := start(t, cfg)
	client, err := kgo.NewClient(kgo.SeedBrokers(b.Addr()), kgo.ConsumeTopics("old"))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	admin, value := kadm.NewClient(client), new("LogAppendTime")
	if _, err := admin.CreateTopic(t.Context(), 1, 1, nil, "old"); err != nil {
		t.Fatal(err)
	}
	altered := func(r kadm.AlterConfigsResponses, err error) (string, error) {
		if err != nil {
			return "", err
		}
		return r[0].ErrMessage, r[0].Err
	}
	changes := map[string]func() (string, error){
		"create": func() (string, error) {
			r, err := admin.CreateTopic(t.Context(), 1, 1, map[string]*string{"message.timestamp.type": value}, "new")
			return r.ErrMessage, err
		},
		"alter topic": func() (string, error) {
			return altered(admin.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: "message.timestamp.type", Value: value}}, "old"))
		},
		"alter brokers": func() (string, error) {
			return altered(admin.AlterBrokerConfigs(t.Context(), []kadm.AlterConfig{{Name: "log.message.timestamp.type", Value: value}}))
		},
	}
	for name, change := range changes {
		if text, err := change(); !errors.Is(err, kerr.InvalidConfig) || !strings.Contains(text, remedy) {
			t.Errorf("%s at version 1 = %q, %v; want INVALID_CONFIG that names %s", name, text, err, remedy)
		}
	}
	if err := b.Node().Finalize(t.Context(), nil); err != nil {
		t.Fatal(err)
	}
	for name, change := range changes {
		if text, err := change(); err != nil {
			t.Errorf("%s at version 2 = %q, %v", name, text, err)
		}
	}
	for name, want := range map[string]uint16{"old": 1, "new": 4} {
		if topic, _ := b.Node().Topics().ByName(name); topic.Rules != want {
			t.Errorf("topic %s starts with rules version %d, want %d", name, topic.Rules, want)
		}
	}
	if err := client.ProduceSync(t.Context(), &kgo.Record{Topic: "old"}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	if records := client.PollRecords(t.Context(), 1).Records(); len(records) != 1 || records[0].Attrs.TimestampType() != 1 {
		t.Errorf("records of the older topic = %+v, want one with LogAppendTime", records)
	}
}
