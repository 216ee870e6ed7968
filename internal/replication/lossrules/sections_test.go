package lossrules

import (
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/replication/sharestate"
	"github.com/oncemq/oncemq/internal/storage/offlinelog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/testutil/sectiontest"
)

// A second loss may cut the log after the rewound snapshot, and new records then reuse its offsets.
func TestRewindForgetsWhatShareGroupsHaveFinishedLater(t *testing.T) {
	example := sectiontest.Example(t)
	finished := sharestate.Frame{Position: example.Shares.Groups()[0].Position(), Changes: []sharestate.Change{
		{Range: share.Range{First: 0, Next: 6}, Value: sharestate.Record{Status: sharestate.Finished}},
		{Range: share.Range{First: 6, Next: 9}, Value: sharestate.Record{Count: 1}},
	}}
	example.Shares.Apply(finished)
	rules := Rules{Version: dedupe.RulesVersion}
	later := snapshot.Snapshot{NextOffset: 9, Sections: example.Encode(), Body: rules.Empty()}

	walk := func(visit func(seglog.Entry, batch.Header) error) error {
		return visit(seglog.Entry{Kind: seglog.KindShare, Data: finished.AppendTo(nil)}, batch.Header{})
	}
	rewound, err := rules.Rewind(later, 4, offlinelog.Loss{}, walk)
	if err != nil {
		t.Fatal(err)
	}
	shares := &rewound.(*state).Shares
	if g := shares.Groups()[0]; g.Next != 4 || g.UnfinishedCount() != 0 {
		t.Errorf("the rewound group is at offset %d with %d unfinished records, want 4 and none", g.Next, g.UnfinishedCount())
	}

	if err := walk(rewound.Apply); err != nil || shares.Checksum() != example.Shares.Checksum() {
		t.Errorf("the replay does not restore the group: %v", err)
	}
}

// New records that reuse the offsets must not get the append times of the lost ones.
func TestRewindForgetsLaterAppendTimes(t *testing.T) {
	example := sectiontest.Example(t)
	rules := Rules{Version: dedupe.RulesVersion}
	later := snapshot.Snapshot{NextOffset: 9, Sections: example.Encode(), Body: rules.Empty()}

	noEntries := func(func(seglog.Entry, batch.Header) error) error { return nil }
	rewound, err := rules.Rewind(later, example.AppendTimes.End()-1, offlinelog.Loss{}, noEntries)
	if err != nil {
		t.Fatal(err)
	}
	if got := rewound.(*state).AppendTimes; len(got) != 0 {
		t.Errorf("append times = %v, want none", got)
	}
}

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
		{seglog.Entry{Kind: seglog.KindLostRange, Data: example.Lost.AppendTo(nil)}, example},
		{seglog.Entry{Kind: seglog.KindAppendTime, Data: example.AppendTimes[0].AppendTo(nil)}, example},
		{seglog.Entry{Kind: seglog.KindCompact, Data: example.Compaction.AppendTo(nil)}, uncompacted},
	} {
		walk := func(visit func(seglog.Entry, batch.Header) error) error { return visit(c.entry, batch.Header{}) }
		state, err := rules.Rewind(later, later.NextOffset, offlinelog.Loss{}, walk)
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
