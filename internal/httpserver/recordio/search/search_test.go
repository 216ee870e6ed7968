package search

import (
	"context"
	"errors"
	"math"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/httpserver/recordio"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/scan"
	"github.com/oncemq/oncemq/internal/httpserver/turns"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/recordfilter"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
	"github.com/oncemq/oncemq/internal/recordclient"
	"github.com/oncemq/oncemq/internal/testutil/fakeleader"
	"github.com/oncemq/oncemq/internal/testutil/fakeregistry"
)

func TestLargestSearchCursorRoundTripsWithinTheHeaderLimit(t *testing.T) {
	const partitions = 200_000 // the most of a cluster
	c := &cursor{from: scan.Start{Kind: scan.StartTime, N: math.MaxInt64}, to: ToEnd, unopened: partitions, end: partitions, offsets: math.MaxInt64}
	for i := range int32(waitingMax) {
		c.waiting = append(c.waiting, partitions-1-i)
	}
	for i := range int32(scan.PartitionsMax) {
		c.open = append(c.open, &recordclient.Span{Partition: partitions/2 + i, Next: math.MaxInt64 / 2, Until: math.MaxInt64, Fixed: true})
	}
	if got, err := parseCursor(c.String()); err != nil || !reflect.DeepEqual(got, c) || len(c.String()) > 12_000 {
		t.Errorf("the cursor of %d characters does not round-trip: error %v", len(c.String()), err)
	}
}

func TestSearchCursorWithAValidChecksumIsStillChecked(t *testing.T) {
	for name, c := range map[string]*cursor{
		"repeated partition":  {unopened: 2, end: 2, waiting: []int32{1}, open: []*recordclient.Span{{Partition: 1, Until: 1}}},
		"partition above end": {unopened: 2, end: 2, waiting: []int32{2}},
		"unopened above end":  {unopened: 3, end: 2},
		"negative partition":  {first: -1},
		"negative offset":     {unopened: 1, end: 1, open: []*recordclient.Span{{Next: -1, Until: 1}}},
		"reversed range":      {unopened: 1, end: 1, open: []*recordclient.Span{{Next: 2, Until: 1}}},
		"too many records":    {from: scan.Start{Kind: scan.StartLast, N: scan.RecordsMax + 1}},
	} {
		if _, err := parseCursor(c.String()); !errors.Is(err, recordio.ErrInvalidCursor) {
			t.Errorf("%s: error = %v, want ErrInvalidCursor", name, err)
		}
	}
}

// Every third partition has no leader. The others must all get their turn, and so must these later.
func TestWavesPassOverPartitionsWithoutALeader(t *testing.T) {
	const partitions = 3000
	c, opened := &cursor{end: partitions}, make(map[int32]int)
	for _, down := range []bool{true, false} {
		s := &step{Scanner: new(scan.Scanner), at: c}
		s.Failures = make(map[int32]error)
		for wave := s.nextWave(); len(wave) > 0; wave = s.nextWave() {
			for _, partition := range wave {
				if down && partition%3 == 0 {
					c.waiting, s.Failures[partition] = append(c.waiting, partition), errShortLog
				} else {
					opened[partition]++
				}
			}
			if len(wave) > scan.PartitionsMax || len(c.waiting) > waitingMax {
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

// stepOver returns a step that has sp open on a partition with these batches.
func stepOver(t *testing.T, filter *recordfilter.Filter, sp *recordclient.Span, collect collector, batches ...[]byte) *step {
	runner := NewRunner(scan.NewSource(1, 160<<20, nil, time.Now), 1<<20, nil)
	runner.cpus = turns.New[any](1)
	se := &searcher{Query: Query{Filter: filter}, runner: runner, caller: &scan.Caller{Dial: fakeleader.Dial(t, batches...)}}

	s := se.newStep(collect)
	t.Cleanup(s.Close)
	if err := s.begin(t.Context()); err != nil {
		t.Fatal(err)
	}
	s.at.open = []*recordclient.Span{sp}
	return s
}

// searchBatches searches batches, and returns the offsets of the matches.
func searchBatches(t *testing.T, filter *recordfilter.Filter, sp *recordclient.Span, batches ...[]byte) (s *step, offsets []int64) {
	s = stepOver(t, filter, sp, func(_ context.Context, _ *recordclient.Topic, _ int32, e *recordclient.Entry) (keep, error) {
		offsets = append(offsets, int64(e.Offset))
		return func() (kept, full bool) { return true, false }, nil
	}, batches...)
	s.scanOpen(t.Context())
	return s, offsets
}

func TestPanicOfWorkerReachesItsRequestAndReleasesItsTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		collect := func(context.Context, *recordclient.Topic, int32, *recordclient.Entry) (keep, error) { panic("planted") }
		s := stepOver(t, new(recordfilter.Filter), &recordclient.Span{Until: 1}, collect, fakeleader.TwoRecords(0, 0))

		p := panics.Catch(func() { s.scanOpen(t.Context()) })
		if p == nil || !strings.HasPrefix(p.String(), "planted") {
			t.Fatalf("the request got the panic %v, want the planted one", p)
		}

		began := time.Now()
		if _, err := s.search.runner.cpus.Take(t.Context(), nil, 1); err != nil || time.Since(began) > 0 {
			t.Errorf("the next search waited %v for its turn (error %v)", time.Since(began), err)
		}
	})
}

func TestSearchReportsAnUndecodableBatchAndContinues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		filter, _ := recordfilter.New(recordfilter.Spec{Text: "b"}, nil)
		sp := &recordclient.Span{Until: 4}
		s, offsets := searchBatches(t, filter, sp, fakeleader.TwoRecords(0, 1), fakeleader.TwoRecords(2, 0))
		if !slices.Equal(offsets, []int64{3}) || sp.Next != 4 || s.search.unexamined != 2 || !errors.Is(s.Notes.Summary(), scan.ErrUnreadable) {
			t.Errorf("matches %v, span %+v, %d unexamined, notes %v", offsets, sp, s.search.unexamined, s.Notes.Summary())
		}
	})
}

// Compaction has removed offsets 2 to 9, and with them the end of the range.
func TestSearchEndsInAnOffsetGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		filter, _ := recordfilter.New(recordfilter.Spec{}, nil)
		sp := &recordclient.Span{Next: 1, Until: 5}
		if _, offsets := searchBatches(t, filter, sp, fakeleader.TwoRecords(0, 0), fakeleader.TwoRecords(10, 0)); !slices.Equal(offsets, []int64{1}) || sp.Next != 5 {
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
		sp, began := &recordclient.Span{Until: 1}, time.Now()
		s, _ := searchBatches(t, filter, sp, b)
		if time.Since(began) != schemaWaitMax || sp.Next != 0 || sp.Err != errSlowRegistry || s.search.unexamined != 0 {
			t.Errorf("after %v: span %+v, %d unexamined", time.Since(began), sp, s.search.unexamined)
		}
	})
}
