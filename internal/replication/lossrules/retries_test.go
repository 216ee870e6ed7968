package lossrules

import (
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/storage/offlinelog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

func walkOf(entries []seglog.Entry) offlinelog.EntryWalk {
	return func(visit func(seglog.Entry, batch.Header) error) (err error) {
		for i := 0; err == nil && i < len(entries); i++ {
			err = visit(entries[i], batch.Header{})
		}
		return err
	}
}

// afterLoss returns the table that results from ForgetLost. It checks that a call which follows a crash at
// any entry returns just the rest.
func afterLoss(t *testing.T, table *dedupe.Table, loss offlinelog.Loss) *dedupe.Table {
	t.Helper()
	snap := snapshot.Snapshot{Body: table.AppendTo(nil), NextOffset: 1 << 20}
	entries, err := Rules{}.ForgetLost(snap, loss, 0, walkOf(nil))
	if err != nil {
		t.Fatal(err)
	}
	for written := range len(entries) + 1 {
		rest, err := Rules{}.ForgetLost(snap, loss, 0, walkOf(entries[:written]))
		if err != nil || !reflect.DeepEqual(slices.Concat(entries[:written], rest), entries) {
			t.Fatalf("after %d of the entries %v: ForgetLost = %v, %v", written, entries, rest, err)
		}
	}
	s, err := load(snap)
	if err == nil {
		err = walkOf(entries)(s.Apply)
	}
	if err != nil {
		t.Fatal(err)
	}
	return s.table
}

func TestReplayDoesNotBringBackLearnedKeysOfLostRecords(t *testing.T) {
	keys := keyrules.NewState()
	keys.Apply(keyrules.Change{Settings: keyrules.Settings{By: keyrules.ByKey, Window: time.Hour, KeysMax: 100}, Floor: 20, Secret: keyrules.Secret{1}})
	keys.Apply(keys.Learn(0, []keyindex.Row{{Offset: 3}, {Offset: 7}, {Offset: 15}}, 0))

	// The entry with the learned keys precedes the snapshot.
	var entries []seglog.Entry
	snap := snapshot.Snapshot{NextOffset: 20}
	(&state{State: sections.State{Keys: keys}, table: dedupe.New(dedupe.RulesVersion, 0)}).Encode(&snap)
	loss := offlinelog.Loss{Head: offlinelog.OffsetRange{Next: 10}}

	for range 2 { // the second call adds nothing
		added, err := Rules{}.ForgetLost(snap, loss, 10, walkOf(entries))
		if entries = append(entries, added...); err != nil || len(entries) != 1 {
			t.Fatalf("ForgetLost = %v, %v; want one entry in all", added, err)
		}
	}

	s, err := load(snap)
	if err == nil {
		err = walkOf(entries)(s.Apply)
	}
	if err != nil || s.Keys.Floor() != 10 {
		t.Errorf("replay = %v, %v; want the key floor 10", s.Keys, err)
	}
}

// The test tries every window in which each batch was stored (s), dropped as a duplicate of consecutive
// records (d), or of others (?). A capital letter means that the batch's first record is lost.
func TestNoRetryIsAcknowledgedWithLostOffset(t *testing.T) {
	for windows := []string{""}; len(windows) > 0; windows = windows[1:] {
		window := windows[0]
		for _, kind := range "sSdD?" {
			if len(window) < 5 {
				windows = append(windows, window+string(kind))
			}
		}
		idOf := func(i int) batch.Identity { // the sequences wrap
			first := batch.AddSequence(math.MaxInt32-2, int32(2*i))
			return batch.Identity{ID: 7, Epoch: 3, First: first, Last: batch.AddSequence(first, 1)}
		}
		table, loss := dedupe.New(dedupe.RulesVersion, 1), offlinelog.Loss{Gaps: []offlinelog.OffsetRange{{Next: 1}}}
		for i, kind := range window {
			base := batch.Offset(10 * (i + 1))
			switch kind {
			case 's', 'S':
				table.Record(idOf(i), base, 0)
			case 'd', 'D':
				table.RecordDuplicates(idOf(i), base+5, base)
			default:
				table.RecordDuplicates(idOf(i), base, dedupe.NoOffset)
			}
			if kind == 'S' || kind == 'D' {
				loss.Gaps = append(loss.Gaps, offlinelog.OffsetRange{First: base, Next: base + 1})
			}
		}
		after := afterLoss(t, table, loss)
		end := len(strings.TrimRight(window, "SD"))
		start := len(strings.TrimRight(window[:end], "sd?"))
		for i := range window {
			want, base := dedupe.OutOfOrder, batch.Offset(-1)
			if start <= i && i < end {
				want, base = dedupe.Duplicate, table.Decide(idOf(i)).Base
			} else if i == end || end == 0 {
				want = dedupe.Append
			}
			if d := after.Decide(idOf(i)); d.Outcome != want || d.Base != base {
				t.Fatalf("window %s: the retry of batch %d gets %+v, want %v at %d", window, i, d, want, base)
			}
		}
	}
}

func TestPartOfBatchInLoss(t *testing.T) {
	frame := keyrules.Duplicates{Identity: batch.Identity{Last: 9}, Response: 100}
	end := offlinelog.OffsetRange{First: 105, Next: 200}
	if gap := (offlinelog.Loss{Gaps: []offlinelog.OffsetRange{end}}); isLost(frame, false, gap) || !isLost(frame, true, gap) {
		t.Error("a gap over the end of a batch must cost a dropped batch, and not a compacted one")
	}
	if !isLost(frame, false, offlinelog.Loss{Head: end}) {
		t.Error("a batch that contains the log start is not lost with the beginning of the log")
	}
}

// A log of cluster version 1 has no duplicates frame, and no log has one for too many records.
func TestWindowStaysIfFramesCannotExpressIt(t *testing.T) {
	for rules, last := range map[uint16]batch.Sequence{dedupe.Rules1: 1, dedupe.Rules2: keyrules.MaxKeysPerBatch + 1} {
		table := dedupe.New(rules, 0)
		table.Record(batch.Identity{ID: 7}, 0, 0)
		table.Record(batch.Identity{ID: 7, First: 1, Last: last}, 1, 0)
		if afterLoss(t, table, offlinelog.Loss{Head: offlinelog.OffsetRange{Next: 1}}).Checksum() != table.Checksum() {
			t.Errorf("rules %d: the producer state has changed", rules)
		}
	}
}
