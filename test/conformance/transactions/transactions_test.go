//go:build integration

package main

import (
	"testing"

	"github.com/oncemq/oncemq/test/internal/stepscript"
)

func TestEdgeCasesAreAsInKafka(t *testing.T) { suite.Test(t) }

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
