package scan

import (
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/recordclient"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
	"github.com/oncemq/oncemq/internal/testutil/fakeleader"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// entries collects what a scan visits.
type entries []recordclient.Entry

func (all *entries) add(_ *recordclient.Span, e *recordclient.Entry) bool {
	*all = append(*all, *e)
	return true
}

func response(batches ...[]byte) recordclient.Response {
	return recordclient.Response{FetchResponseTopicPartition: &kmsg.FetchResponseTopicPartition{RecordBatches: slices.Concat(batches...)}}
}

// A broker stores such a batch if its check of compressed batches is off.
func TestUndecodableBatchNeitherVanishesNorBlocks(t *testing.T) {
	var n Node
	d := decompressor{memory: &NewSource(1, 160<<20, nil, nil).memory}
	sp := &recordclient.Span{Next: 1, Until: math.MaxInt64}
	var got entries
	if err := n.visitBatches(t.Context(), &d, sp, response(fakeleader.TwoRecords(0, 1), fakeleader.TwoRecords(2, 0)), got.add); err != nil {
		t.Fatal(err)
	}
	if len(got) != 3 || got[0].Offset != 1 || !got[0].Unreadable || got[0].Value != nil || string(got[2].Value) != "b" || sp.Next != 4 || sp.Unreadable == nil {
		t.Errorf("%d entries, the first is %+v, and the span %+v", len(got), got[0], sp)
	}
	if d.release(); d.memory.usual.Reserved() != 0 {
		t.Error("the decompressor is still reserved")
	}
}

// A mirror's batch can cover billions of offsets without records.
func TestUndecodableBatchHasNoEntriesForItsGap(t *testing.T) {
	b := fakeleader.TwoRecords(0, 1)
	batch.SetLastOffset(b, 999)

	// A scan from within the batch cannot know whether a record follows, so it reports one.
	for from, want := range map[int64]int{0: 2, 1: 1, 500: 1} {
		var n Node
		var got entries
		d := decompressor{memory: &NewSource(1, 160<<20, nil, nil).memory}
		sp := &recordclient.Span{Next: from, Until: math.MaxInt64}
		err := n.visitBatches(t.Context(), &d, sp, response(b), got.add)
		d.release()
		if err != nil || len(got) != want || sp.Next != 1000 {
			t.Errorf("from %d: %d entries up to offset %d, %v; want %d up to 1000", from, len(got), sp.Next, err, want)
		}
	}
}

func TestScanWithoutMemoryKeepsItsPosition(t *testing.T) {
	var n Node
	d := decompressor{memory: &NewSource(1, 160<<20, nil, nil).memory}
	d.memory.usual.Reserve(d.memory.usual.Limit(), nil, nil)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	sp := &recordclient.Span{Until: math.MaxInt64}
	var got entries
	err := n.visitBatches(ctx, &d, sp, response(fakeleader.TwoRecords(0, 0), fakeleader.TwoRecords(2, 1)), got.add)
	if !errors.Is(err, errBusy) || sp.Next != 2 || len(got) != 2 {
		t.Errorf("error %v, next offset %d and %d entries, want errBusy, 2 and 2", err, sp.Next, len(got))
	}
}

// The log cleaner or a producer holds the turn for large batches for a minute.
func TestReadStopsWaitingForALargeTurnAtItsDeadline(t *testing.T) {
	b := kafkatest.Zeros(codectest.Codecs[1], record.UsualBytesMax)
	h, _ := batch.ParseHeader(b)
	synctest.Test(t, func(t *testing.T) {
		shared := request.NewDecompressors(memlimit.Plan{})
		_, release, _ := shared.DecompressLarge(b, h)
		defer time.AfterFunc(time.Minute, release).Stop()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		d := decompressor{memory: &NewSource(1, 160<<20, shared, nil).memory}
		began := time.Now()
		_, err := d.records(ctx, b, h)
		d.release()
		if waited := time.Since(began); !errors.Is(err, errBusy) || waited != time.Second {
			t.Errorf("error = %v after %v, want errBusy after 1s", err, waited)
		}
	})
}

// A search evaluates its conditions between records and release.
func TestLargeBatchIsUsedWithoutTheTurnOfProducersOrOtherReads(t *testing.T) {
	b := kafkatest.Zeros(codectest.Codecs[1], record.UsualBytesMax)
	h, _ := batch.ParseHeader(b)
	synctest.Test(t, func(t *testing.T) {
		shared := request.NewDecompressors(memlimit.Plan{})
		m := &NewSource(1, 160<<20, shared, nil).memory
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()

		search, read := decompressor{memory: m, sweeping: true}, decompressor{memory: m}
		_, searchErr := search.records(ctx, b, h)
		_, readErr := read.records(ctx, b, h)
		_, release, producerErr := shared.DecompressLargeContext(ctx, b, h)
		release()
		if err := errors.Join(searchErr, readErr, producerErr); err != nil || m.largeFrames.Reserved() < 2*record.UsualBytesMax {
			t.Errorf("error = %v with %d bytes reserved, want none and both batches", err, m.largeFrames.Reserved())
		}

		search.release()
		read.release()
		if m.largeFrames.Reserved() != 0 {
			t.Errorf("%d bytes are still reserved", m.largeFrames.Reserved())
		}
	})
}

func TestPanicOfVisitorReachesItsRequestAndReleasesMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := NewSource(1, 160<<20, nil, time.Now)
		s := source.NewScanner(&Caller{Dial: fakeleader.Dial(t, kafkatest.Zeros(kafkatest.Codec("gzip"), 100))}, false)
		defer s.Close()

		p := panics.Catch(func() {
			_ = s.Find(t.Context(), "t", 0, 0, func(*recordclient.Span, *recordclient.Entry) bool { panic("planted") })
		})
		if p == nil || !strings.HasPrefix(p.String(), "planted") {
			t.Fatalf("the request got the panic %v, want the planted one", p)
		}

		if m := &source.memory; m.smallFrames.Reserved() != 0 || m.usual.Reserved() != 0 {
			t.Errorf("%d bytes and %d decompressors are still reserved", m.smallFrames.Reserved(), m.usual.Reserved())
		}
	})
}
