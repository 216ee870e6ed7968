package sharefetch

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/txnstate"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

var decompressors = request.NewDecompressors(memlimit.Plan{})

func decompress(b []byte, h batch.Header, use func([]byte) error) error {
	return decompressors.Decompress(nil, b, h, use)
}

// sparseBatch returns a batch with one offset for each letter, of which x has a record. So
// sparseBatch(10, "x..x.") spans offsets 10 to 14, and has records at 10 and 13.
func sparseBatch(base batch.Offset, letters string) []byte {
	b := make([]byte, batch.HeaderSize)
	for delta, letter := range letters {
		if letter == 'x' {
			b = record.Append(b, int32(delta), nil, nil)
		}
	}
	batch.PutHeader(b, int32(strings.Count(letters, "x")), 1000)
	batch.SetOffsetAndTerm(b, base, 1)
	batch.SetLastOffset(b, base+batch.Offset(len(letters)-1))
	return b
}

// String gives each range with its last offset, so "read 5-4" is an empty read at offset 5.
func (d description) String() string {
	text := fmt.Sprintf("read %d-%d, records [", d.read.First, d.read.Next-1)
	var ranges []string
	for _, r := range d.records {
		ranges = append(ranges, fmt.Sprintf("%d-%d", r.First, r.Next-1))
	}
	return text + strings.Join(ranges, " ") + "]"
}

func TestDescribe(t *testing.T) {
	broken := sparseBatch(10, "x..x.")
	broken[batch.HeaderSize] = 0x7f

	for _, x := range []struct {
		name    string
		batches [][]byte
		turn    share.Range
		want    string
	}{
		{"no batch", nil, share.Range{First: 5, Next: 9}, "read 5-4, records []"},
		{"turn inside a batch", [][]byte{sparseBatch(0, "xxxx")}, share.Range{First: 2, Next: 3}, "read 2-3, records [2-3]"},
		{"holes", [][]byte{sparseBatch(5, "xx"), sparseBatch(7, "x"), sparseBatch(20, "x")}, share.Range{Next: 30}, "read 0-20, records [5-6 7-7 20-20]"},
		{"beyond the turn", [][]byte{sparseBatch(5, "x"), sparseBatch(6, "xx"), sparseBatch(9, "x")}, share.Range{Next: 2}, "read 0-7, records [5-5 6-7]"},
		{"gap marker", [][]byte{batch.NewGapMarker(8, batch.NoTerm)}, share.Range{First: 3, Next: 4}, "read 3-8, records []"},
		{"undecodable batch", [][]byte{broken}, share.Range{First: 11, Next: 12}, "read 11-14, records [11-14]"},
		{"offsets that go back", [][]byte{sparseBatch(5, "xx"), sparseBatch(0, "x"), sparseBatch(9, "x")}, share.Range{Next: 30}, "read 0-6, records [5-6]"},
	} {
		if got := describe(slices.Concat(x.batches...), nil, x.turn, 2, decompress).String(); got != x.want {
			t.Errorf("%s: description = %q, want %q", x.name, got, x.want)
		}
	}
}

func TestDescribeDecodesOnlyBatchesWithGaps(t *testing.T) {
	for _, codec := range codectest.Codecs {
		batches := slices.Concat(codec.Compress(sparseBatch(0, ".xx.x..")), codec.Compress(sparseBatch(7, "xxx")))
		decoded := 0
		counting := func(b []byte, h batch.Header, use func([]byte) error) error {
			decoded++
			return decompress(b, h, use)
		}

		const want = "read 2-9, records [2-2 4-4 7-9]"
		if got := describe(batches, nil, share.Range{First: 2, Next: 10}, 8, counting).String(); got != want || decoded != 1 {
			t.Errorf("%s: description = %q after decoding %d batches, want %q after 1", codec.Name, got, decoded, want)
		}
	}
}

func TestDescriptionEndsAtItsLimitOfRanges(t *testing.T) {
	turn := share.Range{Next: math.MaxInt32}
	for _, pairs := range []int{rangesMax, rangesMax + 1} {
		batches := slices.Concat(sparseBatch(0, strings.Repeat("x.", pairs)), sparseBatch(1<<20, "x"))
		if d := describe(batches, nil, turn, math.MaxInt32, decompress); len(d.records) != rangesMax || d.read.Next != 2*rangesMax {
			t.Errorf("%d records: %d ranges up to offset %d, want %d up to %d", pairs, len(d.records), d.read.Next, rangesMax, 2*rangesMax)
		}
	}
}

// modelLog builds a log from a script, and knows which of its offsets have records to deliver.
type modelLog struct {
	batches     []byte
	next        batch.Offset
	deliverable map[batch.Offset]bool
	aborted     []txnstate.Listed
	// open has the offsets of each producer's open transaction.
	open map[batch.ProducerID][]batch.Offset
}

// add appends a hole, a marker or a batch. The bits of shape are the batch's offsets.
func (l *modelLog) add(kind, shape byte) {
	producer := batch.ProducerID(kind / 8 % 3)
	switch kind % 8 {
	case 0:
		l.next += batch.Offset(shape)
	case 1, 2:
		l.addMarker(producer, kind%8 == 1)
	default:
		l.addBatch(producer, kind%8 > 4, shape|1<<(kind/32))
	}
}

func (l *modelLog) addMarker(producer batch.ProducerID, commit bool) {
	b, _ := batch.NewMarker(producer, 0, commit, 1, 1000)
	batch.SetOffsetAndTerm(b, l.next, 1)
	l.batches = append(l.batches, b...)

	if offsets := append(l.open[producer], l.next); !commit {
		l.aborted = append(l.aborted, txnstate.Listed{ProducerID: producer, FirstOffset: offsets[0]})
		for _, offset := range offsets {
			delete(l.deliverable, offset)
		}
	}
	delete(l.open, producer)
	l.next++
}

func (l *modelLog) addBatch(producer batch.ProducerID, transactional bool, shape byte) {
	letters := strings.NewReplacer("1", "x", "0", ".").Replace(fmt.Sprintf("%08b", shape))
	b := sparseBatch(l.next, letters)
	binary.BigEndian.PutUint64(b[rawclient.FieldProducerID:], uint64(producer))
	if transactional {
		b[rawclient.FieldAttributes+1] |= 1 << 4
	}
	l.batches = append(l.batches, b...)

	for _, letter := range letters {
		l.deliverable[l.next] = letter == 'x'
		if transactional {
			l.open[producer] = append(l.open[producer], l.next)
		}
		l.next++
	}
}

// A description lists exactly the deliverable records of the offsets that it covers, and covers
// enough for the fetch to progress.
func FuzzDescribe(f *testing.F) {
	f.Add([]byte{3, 255, 0, 9, 5, 7, 13, 1, 2, 0, 3, 129, 5, 3, 9, 0, 1, 0}, uint8(3), uint8(200), uint8(1))
	f.Add([]byte{0, 20, 5, 255, 3, 1, 2, 0, 2, 0, 5, 6, 4, 255}, uint8(0), uint8(1), uint8(4))

	f.Fuzz(func(t *testing.T, script []byte, first, length, wanted uint8) {
		l := modelLog{deliverable: make(map[batch.Offset]bool), open: make(map[batch.ProducerID][]batch.Offset)}
		for step := range slices.Chunk(script[:min(len(script), 1000)&^1], 2) {
			l.add(step[0], step[1])
		}
		slices.SortFunc(l.aborted, func(a, b txnstate.Listed) int { return int(a.FirstOffset - b.FirstOffset) })

		// A read starts in its first batch, or before it.
		var firstNext, end batch.Offset
		for h := range eachBatch(l.batches) {
			end = h.NextOffset()
			if firstNext == 0 {
				firstNext = end
			}
		}
		turn := share.Range{First: batch.Offset(first) % max(firstNext, 1)}
		turn.Next = turn.First + 1 + batch.Offset(length)

		d := describe(l.batches, l.aborted, turn, int(wanted)+1, decompress)
		checkRanges(t, d, turn)
		for offset := d.read.First; offset < d.read.Next; offset++ {
			listed := slices.ContainsFunc(d.records, func(r share.Range) bool { return r.First <= offset && offset < r.Next })
			if listed != l.deliverable[offset] {
				t.Fatalf("description %v: offset %d is listed = %t", d, offset, listed)
			}
		}
		if d.read.Next > end || d.read.Next < end && d.count <= int64(wanted) {
			t.Errorf("description %v of a read up to offset %d, for %d records", d, end, int(wanted)+1)
		}
	})
}

// Any bytes give a well-formed description, and keepAcquired keeps the batches of its records.
func FuzzDescribeAnyBytes(f *testing.F) {
	f.Add(slices.Concat(sparseBatch(3, "x.xx."), batch.NewGapMarker(9, batch.NoTerm), sparseBatch(12, "xx")), uint16(4))
	for _, codec := range codectest.Codecs {
		f.Add(codec.Compress(sparseBatch(0, ".x.x")), uint16(0))
	}

	f.Fuzz(func(t *testing.T, batches []byte, first uint16) {
		turn := share.Range{First: batch.Offset(first), Next: batch.Offset(first) + 100}
		d := describe(batches, nil, turn, 100, decompress)
		checkRanges(t, d, turn)

		var acquired []share.Acquired
		for _, r := range d.records {
			acquired = append(acquired, share.Acquired{Range: r})
		}
		kept := keepAcquired(slices.Clone(batches[:d.bytes]), acquired)
		if again := describe(kept, nil, turn, 100, decompress); again.count < min(d.count, 1) || len(kept) > d.bytes {
			t.Errorf("description %v, but %v of the %d bytes that are kept", d, again, len(kept))
		}
	})
}

func checkRanges(t *testing.T, d description, turn share.Range) {
	t.Helper()
	next := turn.First
	for _, r := range d.records {
		if r.First < next || r.Len() == 0 {
			t.Fatalf("description %v does not ascend from offset %d", d, turn.First)
		}
		next = r.Next
	}
	if d.read.First != turn.First || d.read.Next < next {
		t.Fatalf("description %v does not cover its records from offset %d", d, turn.First)
	}
}

func TestEpochWrapsToOne(t *testing.T) {
	if got := nextEpoch(math.MaxInt32); got != 1 {
		t.Errorf("epoch after the highest = %d, want 1", got)
	}
}
