package lossrules

import (
	"errors"
	"math"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/storage/offlinelog"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// A new kind of entry must be added to the replay too, or accept-loss cannot finish on a log that has one.
func TestReplayKnowsEveryKindOfEntry(t *testing.T) {
	for kind := seglog.KindEmpty; kind < math.MaxUint8; kind++ {
		e := seglog.Entry{Kind: kind, Version: 1, Term: 1}
		want, known := e.Check(1) == nil && kind != seglog.KindCommand, false
		for size := range 32 {
			s, err := load(snapshot.Snapshot{Body: Rules{dedupe.RulesVersion}.Empty()})
			if err != nil {
				t.Fatal(err)
			}
			e.Data = make([]byte, size)
			known = known || !errors.Is(s.Apply(e, batch.Header{}), errUnknownEntry)
		}
		if known != want {
			t.Errorf("kind %d: known = %t, want %t; a new kind needs keepsDedupState in its row of seglog.kinds, or a case in applyCommand",
				kind, known, want)
		}
	}
}

// The digest of a deleted batch survives a replay, and the rewinding of its producer's later batch.
func TestReplayAndRewindKeepDigests(t *testing.T) {
	first, second := batch.Identity{ID: 7}, batch.Identity{ID: 7, First: 1, Last: 1}
	kept := dedupe.BatchDigest{Identity: first, Last: 5, Digest: dedupe.Digest{1}}
	s := &state{table: dedupe.New(dedupe.RulesVersion, 0)}
	s.table.Record(first, 5, 0)
	entry := seglog.Entry{Kind: seglog.KindDigests, Data: dedupe.AppendDigests(nil, []dedupe.BatchDigest{kept})}
	if err := s.Apply(entry, batch.Header{}); err != nil {
		t.Fatal(err)
	}
	s.table.Record(second, 10, 0)

	var later snapshot.Snapshot
	s.Encode(&later)
	rewound, err := Rules{}.Rewind(later, 10, offlinelog.Loss{}, func(visit func(seglog.Entry, batch.Header) error) error {
		return visit(seglog.Entry{Kind: seglog.KindBatch}, batch.Header{BaseOffset: 10, ProducerID: 7, BaseSequence: 1})
	})
	if err != nil {
		t.Fatal(err)
	}
	table := rewound.(*state).table
	if got, _ := table.Digest(first, 5); got != kept.Digest || table.Decide(second).Outcome != dedupe.Append {
		t.Errorf("digest = %x, second batch = %+v; want %x and an append", got, table.Decide(second), kept.Digest)
	}
}

// A producer has written at offset 5, and writes again only after the snapshot that is rewound. If its first
// batch is lost, the second must not keep that in the window.
func TestRewindForgetsProducersOfLostBatches(t *testing.T) {
	first, second := batch.Identity{ID: 7}, batch.Identity{ID: 7, First: 1, Last: 1}
	for name, c := range map[string]struct {
		loss offlinelog.Loss
		want dedupe.Outcome
	}{
		"lost":      {offlinelog.Loss{Head: offlinelog.OffsetRange{First: 2, Next: 10}}, dedupe.OutOfOrder},
		"in a gap":  {offlinelog.Loss{Gaps: []offlinelog.OffsetRange{{First: 4, Next: 10}}}, dedupe.OutOfOrder},
		"deleted":   {offlinelog.Loss{Head: offlinelog.OffsetRange{First: 6, Next: 10}}, dedupe.Duplicate},
		"compacted": {offlinelog.Loss{Gaps: []offlinelog.OffsetRange{{First: 6, Next: 10}}}, dedupe.Duplicate},
	} {
		table := dedupe.New(dedupe.RulesVersion, 0)
		table.Record(first, 5, 0)
		noEntries := func(func(seglog.Entry, batch.Header) error) error { return nil }
		rewound, err := Rules{}.Rewind(snapshot.Snapshot{Body: table.AppendTo(nil), NextOffset: 10}, 10, c.loss, noEntries)
		if err == nil {
			table, err = dedupe.Parse(encoded(rewound).Body)
		}
		if err != nil {
			t.Fatal(err)
		}
		table.Record(second, 20, 0)
		if retry, kept := table.Decide(first), table.Decide(second); retry.Outcome != c.want || kept.Outcome != dedupe.Duplicate {
			t.Errorf("%s: the retries are %v and %v, want %v and Duplicate", name, retry.Outcome, kept.Outcome, c.want)
		}
	}
}

// A window has five batches. The test tries every number of them that the log replays, and every set of
// the others that is lost. The batches after the last lost one keep their offsets, and no other is a duplicate.
func TestRewindAndReplayKeepRemainingWindow(t *testing.T) {
	const window = 5
	idOf := func(i int) batch.Identity {
		return batch.Identity{ID: 7, First: batch.Sequence(i), Last: batch.Sequence(i)}
	}
	for split := range window {
		for lost := range uint(1) << split {
			table, loss := dedupe.New(dedupe.RulesVersion, 0), offlinelog.Loss{}
			for i := range window {
				if table.Record(idOf(i), batch.Offset(i), 0); lost>>i&1 == 1 {
					loss.Gaps = append(loss.Gaps, offlinelog.OffsetRange{First: batch.Offset(i), Next: batch.Offset(i + 1)})
				}
			}
			replayed := func(visit func(seglog.Entry, batch.Header) error) (err error) {
				for range window - split {
					err = errors.Join(err, visit(seglog.Entry{Kind: seglog.KindBatch}, batch.Header{ProducerID: 7}))
				}
				return err
			}
			rewound, err := Rules{}.Rewind(snapshot.Snapshot{Body: table.AppendTo(nil), NextOffset: window}, batch.Offset(split), loss, replayed)
			if err == nil {
				table, err = dedupe.Parse(encoded(rewound).Body)
			}
			if err != nil {
				t.Fatal(err)
			}
			for i := split; i < window; i++ {
				if d := table.Decide(idOf(i)); d.Outcome != dedupe.Append {
					t.Fatalf("split %d, lost %04b: the replay of batch %d gets %+v", split, lost, i, d)
				}
				table.Record(idOf(i), batch.Offset(i), 0)
			}
			for i := range window {
				want, base := dedupe.Duplicate, batch.Offset(i)
				if lost>>i != 0 {
					want, base = dedupe.OutOfOrder, -1
				}
				if d := table.Decide(idOf(i)); d.Outcome != want || d.Base != base {
					t.Errorf("split %d, lost %04b: the retry of batch %d gets %+v, want %v at %d", split, lost, i, d, want, base)
				}
			}
		}
	}
}

// The log begins with duplicates at offset 0, and has a keys frame that an election has parted from its
// batch. Rewind must give the counts of every earlier place, and a replay from there the final ones.
func TestRewindAndReplayKeepTheCounts(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	change := keyrules.Change{Settings: keyrules.Settings{By: keyrules.ByKey, Partitions: 2, Window: time.Hour, KeysMax: 10}}
	h := batch.Header{ProducerID: -1, Count: 1}
	keys := seglog.Entry{Kind: seglog.KindKeys, Data: keyrules.AppendKeys(nil, h, nil, keyrules.Counts{Unchecked: 1}, keyrules.Digest{})}
	duplicates := func(sequence batch.Sequence) seglog.Entry {
		id := batch.Identity{ID: 7, First: sequence, Last: sequence}
		frame := keyrules.Duplicates{Identity: id, Response: keyrules.NoOffset, Counts: keyrules.Counts{Duplicate: 1}}
		return seglog.Entry{Kind: seglog.KindDuplicates, Data: frame.AppendTo(nil)}
	}
	log := []seglog.Entry{
		{Kind: seglog.KindKeySettings, Data: change.AppendTo(nil)}, duplicates(0), keys, {Kind: seglog.KindEmpty},
		keys, {Kind: seglog.KindBatch}, duplicates(1), {Kind: seglog.KindKeySettings, Data: keyrules.Change{Floor: 1}.AppendTo(nil)},
	}
	walk := func(entries []seglog.Entry) offlinelog.EntryWalk {
		return func(visit func(seglog.Entry, batch.Header) error) error {
			for _, e := range entries {
				check(visit(e, h))
			}
			return nil
		}
	}
	replay := func(snap snapshot.Snapshot, entries []seglog.Entry) (snapshot.Snapshot, keyrules.Counts) {
		s, err := load(snap)
		check(err)
		check(walk(entries)(s.Apply))
		snap = snapshot.Snapshot{NextOffset: s.next}
		s.Encode(&snap)
		return snap, s.Keys.Counts()
	}
	empty := snapshot.Snapshot{Body: Rules{dedupe.RulesVersion}.Empty()}
	later, _ := replay(empty, log)
	for _, split := range []int{0, 1, 2, 4, 6, 7, 8} { // no snapshot follows a keys frame
		snap, want := replay(empty, log[:split])
		earlier, err := Rules{}.Rewind(later, snap.NextOffset, offlinelog.Loss{}, walk(log[split:]))
		check(err)
		earlier.Encode(&snap)
		_, rewound := replay(snap, nil)
		if _, final := replay(snap, log[split:]); rewound != want || final != (keyrules.Counts{Duplicate: 2, Unchecked: 1}) {
			t.Errorf("split %d: rewound to %+v, want %+v; replayed to %+v", split, rewound, want, final)
		}
	}
	// The originals are in another partition, so no loss here touches the producer.
	if entries, err := (Rules{}).ForgetLost(empty, offlinelog.Loss{Tail: offlinelog.OffsetRange{Next: 1}}, 0, walk(log[:2])); err != nil || len(entries) > 0 {
		t.Errorf("ForgetLost = %v, %v, want no entries", entries, err)
	}
}

func encoded(s raftlog.ReplayedState) (snap snapshot.Snapshot) {
	s.Encode(&snap)
	return snap
}
