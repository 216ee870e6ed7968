package main

import (
	"cmp"
	"context"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

func startOnceMQ(t *testing.T) (addr string) {
	static := make(map[string]string)
	for _, setting := range settings {
		name, value, _ := strings.Cut(setting, "=")
		static[name] = value
	}
	b, err := broker.Start(context.Background(), broker.Config{
		Dir: "/data", FS: memfs.New(), Listen: "127.0.0.1:0", Settings: static, DiskReserveBytes: 1 << 20,
		OnFatal: func(err error) { t.Error(err) },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := b.Close(); err != nil {
			t.Error(err)
		}
	})
	c, err := rawclient.Dial(b.Addr(), rawclient.Options{Timeout: stepTimeout})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	resp, err := rawclient.Roundtrip[*kmsg.IncrementalAlterConfigsResponse](c, &kmsg.IncrementalAlterConfigsRequest{
		Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeBroker,
			Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "transactions.enable", Value: new("true")}},
		}},
	})
	if err != nil || resp.Resources[0].ErrorCode != 0 {
		t.Fatalf("enable transactions: %+v, %v", resp, err)
	}
	return b.Addr()
}

func ofOnceMQ(st step) string { return cmp.Or(st.different, st.kafka) }

func TestEdgeCasesAreAsInKafka(t *testing.T) {
	s := parseScript(scenarios)
	outcomes, err := play(t.Context(), startOnceMQ(t), s)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.compare(outcomes, ofOnceMQ); err != nil {
		t.Error(err)
	}
	t.Logf("%d steps", len(outcomes))
}

func TestCompareAcceptsOnlyListedDifferences(t *testing.T) {
	for line, wantErr := range map[string]bool{
		"commit -> ok": false, "commit -> closed // OnceMQ: ok": false,
		"commit -> closed": true, "commit -> ok // OnceMQ: closed": true, "commit -> ok // OnceMQ: ok": true, "commit": true,
	} {
		if err := parseScript("name\n\t# comment\n\t"+line).compare([]string{"ok"}, ofOnceMQ); (err != nil) != wantErr {
			t.Errorf("%q with the outcome ok: error = %v, want one: %t", line, err, wantErr)
		}
	}
}
