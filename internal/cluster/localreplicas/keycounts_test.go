package localreplicas

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/replication/keydedup"
)

func TestSpellingIsReportedForADay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c KeyCounters
		c.Add(keydedup.Counts{OtherCase: 2, Spelling: "ID"})
		for _, want := range []string{"ID", ""} {
			<-time.After(23 * time.Hour)
			c.Add(keydedup.Counts{Missing: 1})
			if got := c.Load(); got.Spelling != want || got.OtherCase != 2 {
				t.Errorf("counts = %+v, want 2 in another case and the spelling %q", got, want)
			}
		}
	})
}
