package recordio

import (
	"context"
	"errors"
	"math"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/wire"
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
	d := decompressor{memory: &New(1, 160<<20, nil, nil).memory}
	sp, m := &span{next: 1, until: math.MaxInt64}, newMerger(10, wire.KeySource{})
	if err := n.visitBatches(t.Context(), &d, sp, append(twoRecords(0, 1), twoRecords(2, 0)...), m.add); err != nil {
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
	d := decompressor{memory: &New(1, 160<<20, nil, nil).memory}
	d.memory.usual.Reserve(d.memory.usual.Limit(), nil, nil)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	sp, m := &span{until: math.MaxInt64}, newMerger(10, wire.KeySource{})
	err := n.visitBatches(ctx, &d, sp, append(twoRecords(0, 0), twoRecords(2, 1)...), m.add)
	if !errors.Is(err, errBusy) || sp.next != 2 || len(m.previews()) != 2 {
		t.Errorf("error %v, next offset %d and %d previews, want errBusy, 2 and 2", err, sp.next, len(m.previews()))
	}
}
