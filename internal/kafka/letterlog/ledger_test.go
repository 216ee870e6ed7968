package letterlog

import (
	"context"
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
)

// logs are the two logs of a ledger, with one event at each offset and pages of two.
type logs struct {
	events [2][]Event
	start  [2]batch.Offset
	term   [2]batch.Term
	// scanned counts the events that were read. beforeScan, unless nil, can change the logs or fail a scan.
	scanned    int
	beforeScan func() error
}

func (w *logs) add(log Log, e Event) {
	e.Offset = batch.Offset(len(w.events[log]))
	w.events[log] = append(w.events[log], e)
}

func (w *logs) scan(_ context.Context, log Log, from batch.Offset) (Page, error) {
	if w.beforeScan != nil {
		if err := w.beforeScan(); err != nil {
			return Page{}, err
		}
	}

	page := Page{Start: w.start[log], Next: max(from, w.start[log]), End: batch.Offset(len(w.events[log])), History: History{Term: w.term[log]}}
	for ; page.Next < page.End && len(page.Events) < 2; page.Next++ {
		page.Events = append(page.Events, w.events[log][page.Next])
	}
	w.scanned += len(page.Events)
	return page, nil
}

// states computes what the logs say without a Ledger.
func (w *logs) states() (states map[ID]State, open int64) {
	states = map[ID]State{}
	for _, log := range []Log{Letters, Retries} {
		for _, e := range w.events[log][w.start[log]:] {
			if e.State == Open || states[e.ID] != Unknown {
				states[e.ID] = max(states[e.ID], e.State)
			}
		}
	}

	for _, state := range states {
		if state.IsOpen() {
			open++
		}
	}
	return states, open
}

func TestLedgerFollowsLogsThatChangeDuringItsUpdates(t *testing.T) {
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 0))
		var w logs
		var ids []ID
		change := func() {
			log := Log(random.IntN(2))
			switch n := random.IntN(20); {
			case n < 7 || len(ids) == 0:
				ids = append(ids, ID{1, byte(len(ids)), byte(len(ids) >> 8)})
				w.add(Letters, Event{State: Open, ID: ids[len(ids)-1]})
			case n < 14:
				w.add(Retries, Event{State: Retried, ID: ids[len(ids)-1-random.IntN(min(len(ids), 4))]})
			case n < 18:
				w.add(Letters, Event{State: Skipped + State(log), ID: ids[random.IntN(len(ids))]})
			case n == 18:
				w.start[log] = min(w.start[log]+2, batch.Offset(len(w.events[log])))
			default: // a new leader has lost the last record
				w.events[log] = w.events[log][:max(len(w.events[log])-1, int(w.start[log]))]
				w.term[log]++
			}
		}

		var l Ledger
		for round := range 30 {
			w.beforeScan = func() error {
				for random.IntN(2) == 0 {
					change()
				}
				if random.IntN(6) == 0 {
					return errors.New("no leader")
				}
				return nil
			}
			_ = l.Update(t.Context(), w.scan)

			w.beforeScan = nil
			if err := l.Update(t.Context(), w.scan); err != nil {
				t.Fatal(err)
			}
			want, open := w.states()
			for i, id := range ids {
				if l.State(id) != want[id] || l.Open() != open {
					t.Fatalf("seed %d, round %d: letter %d has state %d with %d open, want %d with %d", seed, round, i, l.State(id), l.Open(), want[id], open)
				}
			}
		}
	}
}

func TestUpdateReadsOnlyNewRecords(t *testing.T) {
	var w logs
	var l Ledger
	for i := range 100 {
		w.add(Letters, Event{State: Open, ID: ID{1, byte(i)}})
		w.add(Retries, Event{State: Retried, ID: ID{1, byte(i)}})
		if err := l.Update(t.Context(), w.scan); err != nil || l.Open() != 0 {
			t.Fatalf("update %d: %d open, error %v", i, l.Open(), err)
		}
	}

	if w.scanned != 200 {
		t.Errorf("the updates have read %d events, want each of the 200 once", w.scanned)
	}
}

func TestNewestDeadLetterStandsForAHold(t *testing.T) {
	old, newer, hold := ID{1}, ID{2}, ID{3}
	var w logs
	var l Ledger
	for _, step := range []struct {
		event      Event
		letter     ID
		old, newer State
	}{
		{Event{State: Open, ID: old, Hold: hold}, old, Open, Unknown},
		{Event{State: Open, ID: old, Hold: hold}, old, Open, Unknown}, // a failover has repeated the write
		{Event{State: Open, ID: newer, Hold: hold}, newer, Superseded, Open},
		{Event{State: Retried, ID: newer}, newer, Superseded, Retried},
	} {
		w.add(Letters, step.event)
		if err := l.Update(t.Context(), w.scan); err != nil {
			t.Fatal(err)
		}
		if l.LetterOf(hold) != step.letter || l.State(old) != step.old || l.State(newer) != step.newer {
			t.Errorf("after %+v: letter %x with states %d and %d, want %x with %d and %d",
				step.event, l.LetterOf(hold), l.State(old), l.State(newer), step.letter, step.old, step.newer)
		}
	}
}

func TestSecondCopyOutlastsTheFirstAsInANewLedger(t *testing.T) {
	id := ID{1}
	var w logs
	for _, state := range []State{Open, Skipped, Open} {
		w.add(Letters, Event{State: state, ID: id})
	}

	var l Ledger
	for start := range batch.Offset(4) {
		w.start[Letters] = start
		if err := l.Update(t.Context(), w.scan); err != nil {
			t.Fatal(err)
		}
		if want, open := w.states(); l.State(id) != want[id] || l.Open() != open {
			t.Errorf("from offset %d: state %d with %d open, want %d with %d", start, l.State(id), l.Open(), want[id], open)
		}
	}
}

func decodeOne(t *testing.T, encoded []byte) *record.Record {
	for r, err := range record.All(encoded, batch.Header{Count: 1}) {
		if err == nil {
			return &r
		}
	}
	t.Fatal("the record cannot be decoded")
	return nil
}

func TestMarkCountsOnlyForItsGroupAndNotAsAFailedRecord(t *testing.T) {
	mark := decodeOne(t, AppendMark(nil, "w", Skipped, []ID{{1}, {2}}, "id"))
	if got := Letters.AppendEvents(nil, "w", mark); len(got) != 2 || got[1] != (Event{State: Skipped, ID: ID{2}}) {
		t.Errorf("events = %+v, want two that are skipped", got)
	}
	if got := Letters.AppendEvents(nil, "other", mark); got != nil {
		t.Errorf("events of another group = %+v, want none", got)
	}

	// Another group has rejected a record that looks like the mark.
	letter := decodeOne(t, record.AppendWithHeaders(nil, 0, mark.Key, mark.Value, func(yield func(name, value []byte) bool) {
		for name, value := range mark.Headers() {
			yield(name, value)
		}
		for _, name := range []string{KafkaPrefix + "topic", KafkaPrefix + "group", "id"} {
			yield([]byte(name), []byte("other"))
		}
	}))
	if got := Letters.AppendEvents(nil, "w", letter); got != nil {
		t.Errorf("events of a dead letter with the headers of a mark = %+v, want none", got)
	}
}
