//go:build integration

package main

import (
	"strings"
	"testing"

	"github.com/oncemq/oncemq/oncemqtest"
	"github.com/oncemq/oncemq/test/internal/stepscript"
)

func TestResponsesAreAsInKafka(t *testing.T) {
	options := []oncemqtest.Option{oncemqtest.Setting("transactions.enable", "true")}
	for _, setting := range settings {
		name, value, _ := strings.Cut(setting, "=")
		options = append(options, oncemqtest.Setting(name, value))
	}
	addr := oncemqtest.Start(t, options...).Addrs()[0]

	s := stepscript.Parse(scenarios)
	outcomes, err := play(t.Context(), addr, s, stepscript.Step.OnceMQ)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Compare(outcomes, stepscript.Step.OnceMQ); err != nil {
		t.Error(err)
	}
	t.Logf("%d steps", len(outcomes))
}
