package recordio

import (
	"context"
	"errors"
	"io"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// twoRecords returns a batch that claims a codec, although its records are not compressed.
func twoRecords(base batch.Offset, codec int8) []byte {
	b := record.Append(record.Append(make([]byte, batch.HeaderSize), 0, nil, []byte("a")), 1, nil, []byte("b"))
	batch.PutHeader(b, 2, 1)
	batch.SetCodec(b, codec)
	batch.SetOffsetAndTerm(b, base, 1)
	return b
}

// A broker stores such a batch if its check of compressed batches is off.
func TestUndecodableBatchNeitherVanishesNorBlocks(t *testing.T) {
	var n nodeScanner
	d := decompressor{memory: &New(1, 160<<20, nil, nil, nil).memory}
	sp, m := &span{next: 1, until: math.MaxInt64}, newMerger(10, wire.KeySource{})
	if err := n.visitBatches(t.Context(), &d, sp, append(twoRecords(0, 1), twoRecords(2, 0)...), nil, m.add); err != nil {
		t.Fatal(err)
	}
	got := m.previews()
	if len(got) != 3 || got[0].Offset != 1 || !got[0].Truncated || got[0].Value != nil || string(got[2].Value) != "b" || sp.next != 4 || sp.unreadable == nil {
		t.Errorf("%d previews, the first is %+v, and the span %+v", len(got), got[0], sp)
	}
	if d.release(); d.memory.usual.Reserved() != 0 {
		t.Error("the decompressor is still reserved")
	}
}

func TestScanWithoutMemoryKeepsItsPosition(t *testing.T) {
	var n nodeScanner
	d := decompressor{memory: &New(1, 160<<20, nil, nil, nil).memory}
	d.memory.usual.Reserve(d.memory.usual.Limit(), nil, nil)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	sp, m := &span{until: math.MaxInt64}, newMerger(10, wire.KeySource{})
	err := n.visitBatches(ctx, &d, sp, append(twoRecords(0, 0), twoRecords(2, 1)...), nil, m.add)
	if !errors.Is(err, errBusy) || sp.next != 2 || len(m.previews()) != 2 {
		t.Errorf("error %v, next offset %d and %d previews, want errBusy, 2 and 2", err, sp.next, len(m.previews()))
	}
}

// A download shares the memory for a large batch with producers, and gives way to them.
func TestStalledDownloadYieldsToProducer(t *testing.T) {
	b := make([]byte, batch.HeaderSize)
	b = record.Append(b, 0, nil, make([]byte, record.UsualBytesMax))
	batch.PutHeader(b, 1, 1)
	b = rawclient.Codecs[1].Compress(b)
	h, _ := batch.ParseHeader(b)
	synctest.Test(t, func(t *testing.T) {
		shared := request.NewDecompressors(memlimit.Plan{})
		store := New(1, 160<<20, shared, nil, nil)
		client, w := io.Pipe()
		disconnect := func() { _ = client.Close() }
		defer disconnect()
		time.AfterFunc(time.Minute, disconnect)
		go func() {
			dl := download{scanner: scanner{store: store}, open: func(int) io.Writer { return w }}
			d := decompressor{memory: &store.memory}
			defer d.release()
			if err := new(nodeScanner).visitBatches(t.Context(), &d, &span{until: 1}, b, nil, dl.write); err != nil {
				t.Error(err)
			}
		}()
		synctest.Wait()
		began := time.Now()
		err := shared.Decompress(nil, b, h, func([]byte) error { return nil })
		if waited := time.Since(began); err != nil || waited != holdTurn {
			t.Errorf("the producer waited %v, want %v; error: %v", waited, holdTurn, err)
		}
	})
}

// The log cleaner or a producer holds the turn for large batches for a minute.
func TestReadStopsWaitingForALargeTurnAtItsDeadline(t *testing.T) {
	b := kafkatest.Zeros(rawclient.Codecs[1], record.UsualBytesMax)
	h, _ := batch.ParseHeader(b)
	synctest.Test(t, func(t *testing.T) {
		shared := request.NewDecompressors(memlimit.Plan{})
		_, release, _ := shared.DecompressLarge(b, h)
		defer time.AfterFunc(time.Minute, release).Stop()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		d := decompressor{memory: &New(1, 160<<20, shared, nil, nil).memory}
		began := time.Now()
		_, err := d.records(ctx, b, h)
		d.release()
		if waited := time.Since(began); !errors.Is(err, errBusy) || waited != time.Second {
			t.Errorf("error = %v after %v, want errBusy after 1s", err, waited)
		}
	})
}
