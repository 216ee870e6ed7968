package lossrules

import (
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/testutil/sectiontest"
)

// Rewinding over an entry changes only the section that the entry sets, and its replay restores that.
func TestRewindAndReplayKeepEverySection(t *testing.T) {
	example := sectiontest.Example(t)
	uncompacted := example
	uncompacted.Compaction = sections.Compaction{}
	rules := Rules{Version: dedupe.RulesVersion}
	later := snapshot.Snapshot{NextOffset: 9, Sections: example.Encode(), Body: rules.Empty()}

	for _, c := range []struct {
		entry  seglog.Entry
		before sections.State
	}{
		{seglog.Entry{Kind: seglog.KindEmpty}, example},
		{seglog.Entry{Kind: seglog.KindCompact, Data: example.Compaction.AppendTo(nil)}, uncompacted},
	} {
		walk := func(visit func(seglog.Entry, batch.Header) error) error { return visit(c.entry, batch.Header{}) }
		state, err := rules.Rewind(later, later.NextOffset, raftlog.Loss{}, walk)
		if err != nil {
			t.Fatal(err)
		}
		sectiontest.WantEqual(t, encoded(state).Sections, c.before.Encode())

		if err := walk(state.Apply); err != nil {
			t.Fatal(err)
		}
		sectiontest.WantEqual(t, encoded(state).Sections, later.Sections)
	}
}
