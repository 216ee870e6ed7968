package broker_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

func TestIdempotencyKeysNeedVersion2(t *testing.T) {
	cfg := testConfig(t)
	cfg.Version1 = true
	b := start(t, cfg)
	client, err := kgo.NewClient(kgo.SeedBrokers(b.Addr()))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	admin, by := kadm.NewClient(client), new("content")
	if _, err := admin.CreateTopic(t.Context(), 1, 1, nil, "old"); err != nil {
		t.Fatal(err)
	}
	changes := map[string]func() (string, error){
		"new": func() (string, error) {
			r, err := admin.CreateTopic(t.Context(), 1, 1, map[string]*string{"dedup.by": by}, "new")
			return r.ErrMessage, err
		},
		"old": func() (string, error) {
			r, err := admin.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: "dedup.by", Value: by}}, "old")
			if err != nil {
				return "", err
			}
			return r[0].ErrMessage, r[0].Err
		},
	}
	const remedy = "`oncemq cluster finalize`"
	for topic, change := range changes {
		if text, err := change(); !errors.Is(err, kerr.InvalidConfig) || !strings.Contains(text, remedy) {
			t.Errorf("topic %s at version 1: %q, %v; want INVALID_CONFIG that names %s", topic, text, err, remedy)
		}
	}
	if err := b.Node().Finalize(t.Context(), nil); err != nil {
		t.Fatal(err)
	}
	for topic, change := range changes {
		if text, err := change(); err != nil {
			t.Fatalf("topic %s at version 2: %q, %v", topic, text, err)
		}
		for range 2 {
			r, err := client.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Value: []byte("same")}).First()
			if err != nil || r.Offset != 0 {
				t.Errorf("topic %s: offset %d, %v; want 0", topic, r.Offset, err)
			}
		}
	}
}
