//go:build integration

package main

import (
	"strings"
	"testing"

	"github.com/oncemq/oncemq/oncemqtest"
	"github.com/oncemq/oncemq/test/internal/stepscript"
)

func startOnceMQ(t *testing.T) (addr string) {
	options := []oncemqtest.Option{oncemqtest.Setting("transactions.enable", "true")}
	for _, setting := range settings {
		name, value, _ := strings.Cut(setting, "=")
		options = append(options, oncemqtest.Setting(name, value))
	}
	return oncemqtest.Start(t, options...).Addrs()[0]
}

func TestEdgeCasesAreAsInKafka(t *testing.T) {
	s := stepscript.Parse(scenarios)
	outcomes, err := play(t.Context(), startOnceMQ(t), s)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Compare(outcomes, stepscript.Step.OnceMQ); err != nil {
		t.Error(err)
	}
	t.Logf("%d steps", len(outcomes))
}

func TestCompareAcceptsOnlyListedDifferences(t *testing.T) {
	for line, wantErr := range map[string]bool{
		"commit -> ok": false, "commit -> closed // OnceMQ: ok": false,
		"commit -> closed": true, "commit -> ok // OnceMQ: closed": true, "commit -> ok // OnceMQ: ok": true, "commit": true,
	} {
		if err := stepscript.Parse("name\n\t# comment\n\t"+line).Compare([]string{"ok"}, stepscript.Step.OnceMQ); (err != nil) != wantErr {
			t.Errorf("%q with the outcome ok: error = %v, want one: %t", line, err, wantErr)
		}
	}
}
