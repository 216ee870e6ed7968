package recordio

import (
	"context"
	"errors"
	"math"
	"net/http"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/httpserver/turns"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/recordfilter"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
	"github.com/oncemq/oncemq/internal/testutil/fakeregistry"
)

func TestLargestSearchCursorRoundTripsWithinTheHeaderLimit(t *testing.T) {
	const partitions = 200_000 // the most of a cluster
	c := &searchCursor{from: Start{StartTime, math.MaxInt64}, to: ToEnd, unopened: partitions, end: partitions, offsets: math.MaxInt64}
	for i := range int32(waitingMax) {
		c.waiting = append(c.waiting, partitions-1-i)
	}
	for i := range int32(PartitionsMax) {
		c.open = append(c.open, &span{partition: partitions/2 + i, next: math.MaxInt64 / 2, until: math.MaxInt64, fixed: true})
	}
	if got, err := parseSearchCursor(c.String()); err != nil || !reflect.DeepEqual(got, c) || len(c.String()) > 12_000 {
		t.Errorf("the cursor of %d characters does not round-trip: error %v", len(c.String()), err)
	}
}

func TestSearchCursorWithAValidChecksumIsStillChecked(t *testing.T) {
	for name, c := range map[string]*searchCursor{
		"repeated partition":  {unopened: 2, end: 2, waiting: []int32{1}, open: []*span{{partition: 1, until: 1}}},
		"partition above end": {unopened: 2, end: 2, waiting: []int32{2}},
		"unopened above end":  {unopened: 3, end: 2},
		"negative partition":  {first: -1},
		"negative offset":     {unopened: 1, end: 1, open: []*span{{next: -1, until: 1}}},
		"reversed range":      {unopened: 1, end: 1, open: []*span{{next: 2, until: 1}}},
		"too many records":    {from: Start{StartLast, RecordsMax + 1}},
	} {
		if _, err := parseSearchCursor(c.String()); !errors.Is(err, ErrInvalidCursor) {
			t.Errorf("%s: error = %v, want ErrInvalidCursor", name, err)
		}
	}
}

// Every third partition has no leader. The others must all get their turn, and so must these later.
func TestWavesPassOverPartitionsWithoutALeader(t *testing.T) {
	const partitions = 3000
	c, opened := &searchCursor{end: partitions}, make(map[int32]int)
	for _, down := range []bool{true, false} {
		s := &step{at: c}
		s.failures = make(map[int32]error)
		for wave := s.nextWave(); len(wave) > 0; wave = s.nextWave() {
			for _, partition := range wave {
				if down && partition%3 == 0 {
					c.waiting, s.failures[partition] = append(c.waiting, partition), errShortLog
				} else {
					opened[partition]++
				}
			}
			if len(wave) > PartitionsMax || len(c.waiting) > waitingMax {
				t.Fatalf("a wave of %d, and %d waiting", len(wave), len(c.waiting))
			}
		}
		if want := map[bool]int{true: partitions / 3 * 2, false: partitions}[down]; len(opened) != want || c.finished() == down {
			t.Errorf("down = %v: %d partitions opened and finished = %v, want %d", down, len(opened), c.finished(), want)
		}
	}
}

func TestWaitingHolderOfACPUTurnGivesWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		queue := turns.New[any](1)
		stuck, other, began := cpuTurn{queue: queue, owner: "a"}, cpuTurn{queue: queue, owner: "b"}, time.Now()
		defer stuck.release()
		defer other.release()
		if err := errors.Join(stuck.take(t.Context()), other.take(t.Context())); err != nil || time.Since(began) != cpuTurnMax || !stuck.expired.Load() {
			t.Errorf("the second turn began after %v with error %v, want %v", time.Since(began), err, cpuTurnMax)
		}
	})
}

// searchBatches runs a worker over batches, and returns the offsets of the matches.
func searchBatches(t *testing.T, filter *recordfilter.Filter, sp *span, batches ...[]byte) (s *step, offsets []int64) {
	store := New(1, 160<<20, nil, nil, time.Now)
	s = &step{Search: Search{Filter: filter}, search: new(searcher), at: new(searchCursor), deadline: time.Now().Add(stepTime)}
	s.store, s.collect = store, func(_ context.Context, _ *topic, _ int32, e *entry) (keep, error) {
		offsets = append(offsets, int64(e.Offset))
		return func() (kept, full bool) { return true, false }, nil
	}
	w := &searchWorker{step: s, node: new(nodeScanner), ctx: t.Context(), turn: cpuTurn{queue: store.cpus}}
	d := decompressor{memory: &store.memory}
	defer d.release()
	defer w.turn.release()
	if err := errors.Join(w.turn.take(w.ctx), w.node.visitBatches(w.ctx, &d, sp, slices.Concat(batches...), nil, w.visit)); err != nil {
		t.Fatal(err)
	}
	return s, offsets
}

func TestSearchReportsAnUndecodableBatchAndContinues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		filter, _ := recordfilter.New(recordfilter.Spec{Text: "b"}, nil)
		sp := &span{until: 4}
		s, offsets := searchBatches(t, filter, sp, twoRecords(0, 1), twoRecords(2, 0))
		if !slices.Equal(offsets, []int64{3}) || sp.next != 4 || s.search.unexamined != 2 || !errors.Is(s.notes.Summary(), ErrUnreadable) {
			t.Errorf("matches %v, span %+v, %d unexamined, notes %v", offsets, sp, s.search.unexamined, s.notes.Summary())
		}
	})
}

// Compaction has removed offsets 2 to 9, and with them the end of the range.
func TestSearchEndsInAGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		filter, _ := recordfilter.New(recordfilter.Spec{}, nil)
		sp := &span{next: 1, until: 5}
		if _, offsets := searchBatches(t, filter, sp, twoRecords(0, 0), twoRecords(10, 0)); !slices.Equal(offsets, []int64{1}) || sp.next != 5 {
			t.Errorf("matches %v and span %+v, want offset 1 and the end of the span", offsets, sp)
		}
	})
}

// The registry never responds. The search must let go of its batch, and must not pass the record.
func TestSearchDoesNotHoldItsBatchForASlowRegistry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		registry := fakeregistry.New()
		registry.Intercept(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
		schemas, _ := schemaregistry.New(schemaregistry.Config{URL: "http://registry.invalid", Transport: registry})
		defer schemas.Close()
		filter, _ := recordfilter.New(recordfilter.Spec{Text: "b"}, schemas)
		b := record.Append(make([]byte, batch.HeaderSize), 0, nil, fakeregistry.Payment{}.Avro())
		batch.PutHeader(b, 1, 1)
		batch.SetOffsetAndTerm(b, 0, 1)
		sp, began := &span{until: 1}, time.Now()
		s, _ := searchBatches(t, filter, sp, b)
		if time.Since(began) != schemaWaitMax || sp.next != 0 || sp.err != errSlowRegistry || s.search.unexamined != 0 {
			t.Errorf("after %v: span %+v, %d unexamined", time.Since(began), sp, s.search.unexamined)
		}
	})
}
