//go:build integration

package main

import (
	_ "embed"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/testissuer"
)

//go:embed differences.txt
var differences string

func mustParse(t *testing.T, text string) table {
	t.Helper()
	parsed, err := parseTable(text)
	if err != nil {
		t.Fatal(err)
	}
	return parsed
}

func startOnceMQ(t *testing.T) (addr string) {
	addr = brokertest.Start(t, 1, brokertest.Settings(settings...), func(_ int, cfg *broker.Config) {
		cfg.FirstAdmin = broker.FirstAdmin{Name: adminUser, Password: secret.New(password)}
		cfg.Listeners = []broker.ListenerConfig{{
			Name:  broker.DefaultListener,
			SASL:  []string{"SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN", "OAUTHBEARER"},
			OAuth: testissuer.New(t).FileConfig(),
		}}
	}).Addr(1)
	enableTransactions(t, addr)
	return addr
}

func enableTransactions(t *testing.T, addr string) {
	admin, err := login(addr, adminUser)
	if err != nil {
		t.Fatal(err)
	}
	defer admin.Close()
	req := setConfigs([]config{{kmsg.ConfigResourceTypeBroker, "", "transactions.enable"}}).(*kmsg.IncrementalAlterConfigsRequest)
	req.Resources[0].Configs[0].Value = new("true")
	if resp, err := admin.exchange(req); resp == nil || summarize(resp, nil) != "[ok]" {
		t.Fatalf("enable transactions: %+v, %v", resp, err)
	}
}

func TestEveryAPIIsAuthorizedAsInKafka(t *testing.T) {
	got, apis, err := probe(t.Context(), startOnceMQ(t))
	if err != nil {
		t.Error(err)
	}
	if err := compare(got, mustParse(t, recorded), mustParse(t, differences)); err != nil {
		t.Error(err)
	}
	for key, span := range apis {
		for version := span.min; version <= span.max; version++ {
			if !slices.ContainsFunc(cases, func(c testCase) bool { return c.key == key && got[row{c.name(), noRights.name, version}] != "" }) {
				t.Errorf("%s v%d is advertised, but cases.go has no request for it", kmsg.NameForKey(int16(key)), version)
			}
		}
	}
	t.Logf("%d outcomes of %d APIs", len(got), len(apis))
}

func TestCompareAcceptsOnlyListedDifferences(t *testing.T) {
	kafka := mustParse(t, "A\n\tuser | v2-3 | ok\nLogin\n\tplain | closed\n")
	if again := mustParse(t, kafka.String()); len(kafka) != 3 || !maps.Equal(again, kafka) {
		t.Fatalf("table %v is read back as %v", kafka, again)
	}
	for _, tt := range []struct{ name, got, differences, want string }{
		{"equal", "user | v2-3 | ok", "", ""},
		{"removed from Kafka", "user | v0-3 | ok", "", ""},
		{"listed", "user | v2-2 | closed", "user | v2-2 | closed", ""},
		{"unlisted", "user | v2-3 | closed", "user | v2-2 | closed", "1 of 2 outcomes are wrong"},
		{"not recorded", "user | v4-4 | ok", "", "want a row in kafka.txt"},
		{"listed, but as in Kafka", "user | v2-2 | ok", "user | v2-2 | ok", "no difference"},
		{"listed, but not sent", "user | v2-2 | ok", "user | v3-3 | closed", "no difference"},
	} {
		err := compare(mustParse(t, "A\n\t"+tt.got), kafka, mustParse(t, strings.TrimSpace("A\n\t"+tt.differences)))
		if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: compare = %v, want %q", tt.name, err, tt.want)
		}
	}
}
