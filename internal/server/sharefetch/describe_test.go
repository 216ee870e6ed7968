package sharefetch

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/txnstate"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

var decompressors = request.NewDecompressors(memlimit.Plan{})

func newTrimmer() *trimmer {
	t := &trimmer{decompressors: decompressors, cache: new(batchCache)}
	t.cache.init(0, time.Now)
	return t
}

// describe adds one read to a description, and returns the batches that are kept.
func describe(d *description, batches []byte, aborted []txnstate.Listed) []byte {
	batches = slices.Clone(batches)
	return newTrimmer().keepDescribed(batches[:0], batches, aborted, d)
}

// offsets returns ranges, given the first and the last offset of each.
func offsets(bounds ...batch.Offset) (ranges share.Ranges) {
	for pair := range slices.Chunk(bounds, 2) {
		ranges = append(ranges, share.Range{First: pair[0], Next: pair[1] + 1})
	}
	return ranges
}

// keyAt is the key of the record at an offset of a sparseBatch.
func keyAt(offset batch.Offset) []byte { return fmt.Append(nil, offset) }

// sparseBatch returns a batch with one offset for each letter, of which x has a record. So
// sparseBatch(10, "x..x.") spans offsets 10 to 14, and has records at 10 and 13.
func sparseBatch(base batch.Offset, letters string) []byte {
	b := make([]byte, batch.HeaderSize)
	for delta, letter := range letters {
		if letter == 'x' {
			b = record.Append(b, int32(delta), keyAt(base+batch.Offset(delta)), nil)
		}
	}
	batch.PutHeader(b, int32(strings.Count(letters, "x")), 1000)
	batch.SetOffsetAndTerm(b, base, 1)
	batch.SetLastOffset(b, base+batch.Offset(len(letters)-1))
	return b
}

func formatRanges(ranges share.Ranges) string {
	var parts []string
	for _, r := range ranges {
		parts = append(parts, fmt.Sprintf("%d-%d", r.First, r.Next-1))
	}
	return "[" + strings.Join(parts, " ") + "]"
}

// String gives each range with its last offset.
func (d description) String() string {
	text := "read " + formatRanges(d.read()) + ", records " + formatRanges(d.records)
	if d.undecodable.Len() > 0 {
		text += ", undecodable " + formatRanges(share.Ranges{d.undecodable})
	}
	return text
}

func TestDescribe(t *testing.T) {
	broken := sparseBatch(10, "x..x.")
	broken[batch.HeaderSize] = 0x7f
	join := slices.Concat[[]byte]
	exact := func(turn ...batch.Offset) description {
		return newDescription(offsets(turn...), share.Secret{}, 2, false)
	}
	optimized := func(turn ...batch.Offset) description {
		return newDescription(offsets(turn...), share.Secret{}, 2, true)
	}
	keyed := func(turn ...batch.Offset) description {
		return newDescription(offsets(turn...), share.Secret{1}, 2, true)
	}

	for _, x := range []struct {
		name    string
		batches []byte
		d       description
		want    string
	}{
		{"no batch", nil, exact(5, 8), "read [], records []"},
		{"exact", sparseBatch(0, "xxxxx"), exact(1, 2), "read [1-2], records [1-2]"},
		{"to the end of the batch", join(sparseBatch(0, "xxxxx"), sparseBatch(5, "x")), optimized(1, 2), "read [1-4], records [1-4]"},
		{"holes", join(sparseBatch(5, "xx"), sparseBatch(7, "x"), sparseBatch(20, "x")), exact(0, 29), "read [0-20], records [5-6 7-7 20-20]"},
		{"beyond the turn", join(sparseBatch(5, "x"), sparseBatch(6, "xx"), sparseBatch(9, "x")), exact(0, 1), "read [0-6], records [5-5 6-6]"},
		{"several ranges", join(sparseBatch(0, "xx.xxx"), sparseBatch(8, "xx")), exact(1, 3, 5, 6, 9, 9), "read [1-3 5-6 9-9], records [1-1 3-3 5-5 9-9]"},
		{"adjacent ranges", sparseBatch(0, "xxxx."), exact(0, 1, 2, 3), "read [0-1 2-4], records [0-1 2-3]"},
		{"gap marker", batch.NewGapMarker(8, batch.NoTerm), exact(3, 3), "read [3-8], records []"},
		{"undecodable batch", broken, optimized(11, 11), "read [11-14], records [11-14]"},
		{"offsets that go back", join(sparseBatch(5, "xx"), sparseBatch(0, "x"), sparseBatch(9, "x")), exact(0, 29), "read [0-6], records [5-6]"},
		{"keys, with gaps beyond the turn", sparseBatch(0, "x...xx"), keyed(0, 1), "read [0-3], records [0-0]"},
		{"keys of an undecodable batch", join(sparseBatch(7, "x"), broken, sparseBatch(15, "x")), keyed(7, 20), "read [7-9], records [7-7], undecodable [10-14]"},
	} {
		if describe(&x.d, x.batches, nil); x.d.String() != x.want {
			t.Errorf("%s: description = %q, want %q", x.name, x.d, x.want)
		}
	}
}

func TestWholeBatchWithoutGapsIsNotDecoded(t *testing.T) {
	for _, codec := range codectest.Codecs[1:] {
		sparse := sparseBatch(0, ".xx.x..")
		whole := codec.Compress(sparseBatch(7, "xxx"))
		batches := slices.Concat(codec.Compress(sparse), whole)

		d := newDescription(offsets(0, 9), share.Secret{}, 10, false)
		trimmer := newTrimmer()
		kept := trimmer.keepDescribed(batches[:0], batches, nil, &d)
		kept = trimmer.keepAcquired(kept, []share.Acquired{{Range: share.Range{First: 7, Next: 10}}})

		if want := "read [0-9], records [1-2 4-4 7-9]"; d.String() != want || !slices.Equal(kept, whole) {
			t.Errorf("%s: description = %q with %d bytes, want %q and the second batch", codec.Name, d, len(kept), want)
		}
		if want := len(sparse) - batch.HeaderSize; trimmer.decompressedBytes != want {
			t.Errorf("%s: decompressed %d bytes, want only the %d of the first batch", codec.Name, trimmer.decompressedBytes, want)
		}
	}
}

func TestDescriptionEndsAtItsLimitOfRanges(t *testing.T) {
	for _, pairs := range []int{rangesMax, rangesMax + 1} {
		d := newDescription(offsets(0, math.MaxInt32), share.Secret{}, math.MaxInt32, true)
		describe(&d, slices.Concat(sparseBatch(0, strings.Repeat("x.", pairs)), sparseBatch(1<<20, "x")), nil)

		if got := d.read()[0].Next; len(d.records) != rangesMax || got < 2*rangesMax-1 || pairs > rangesMax && got > 2*rangesMax {
			t.Errorf("%d records: %d ranges up to offset %d, want %d up to the next record", pairs, len(d.records), got, rangesMax)
		}
	}
}

func TestDescriptionEndsAtItsLimitOfDecompressedBytes(t *testing.T) {
	var batches []byte
	for offset := range batch.Offset(4) {
		b := kafkatest.Zeros(kafkatest.Codec("lz4"), decompressedBytesMax/3)
		batch.SetOffsetAndTerm(b, offset, 1)
		batches = append(batches, b...)
	}

	d := newDescription(offsets(0, 3), share.Secret{1}, 4, false)
	if describe(&d, batches, nil); d.count != 3 || !d.complete() {
		t.Errorf("description = %q, want three records and no further read", d)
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

// A description lists exactly the deliverable records of the offsets that it covers, and covers enough
// for the fetch to progress. The kept batches have exactly those records. Each pair of steps is the
// length of a range of the turn, and the distance to the next.
func FuzzDescribe(f *testing.F) {
	const exact, optimized, keyed = 0, 1, 2
	script := []byte{3, 255, 0, 9, 5, 7, 13, 1, 2, 0, 3, 129, 5, 3, 9, 0, 1, 0, 3, 255, 3, 254}
	f.Add(script, uint8(3), []byte{200}, uint8(1), uint8(optimized))
	f.Add(script, uint8(1), []byte{0, 2, 1, 0, 3, 20, 9, 9, 4}, uint8(9), uint8(keyed))
	f.Add([]byte{0, 20, 5, 255, 3, 1, 2, 0, 2, 0, 5, 6, 4, 255}, uint8(0), []byte{1}, uint8(4), uint8(exact))

	f.Fuzz(func(t *testing.T, script []byte, first uint8, steps []byte, wanted, mode uint8) {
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
		var turn share.Ranges
		at := batch.Offset(first) % max(firstNext, 1)
		for step := range slices.Chunk(slices.Concat(steps[:min(len(steps), 100)], []byte{0}), 2) {
			turn = append(turn, share.Range{First: at, Next: at + 1 + batch.Offset(step[0])})
			at += 1 + batch.Offset(step[0]) + batch.Offset(step[len(step)-1])
		}

		var secret share.Secret
		if mode%3 == keyed {
			secret[0] = 1
		}
		d := newDescription(turn, secret, int(wanted)+1, mode%3 == optimized)
		kept := describe(&d, l.batches, l.aborted)
		checkRanges(t, d)
		l.check(t, d, kept, secret)

		if d.next > max(end, turn[0].First) || d.next < end && (d.next < d.end() || d.count < d.wanted) {
			t.Errorf("description %v of a read up to offset %d, for %d records", d, end, d.wanted)
		}
	})
}

// check compares a description and its batches with the log.
func (l *modelLog) check(t *testing.T, d description, kept []byte, secret share.Secret) {
	t.Helper()
	var want []batch.Offset
	var keys []share.KeyHash
	for _, offset := range eachOffset(d.read()) {
		if l.deliverable[offset] {
			want = append(want, offset)
			keys = append(keys, secret.Hasher().Hash(keyAt(offset)))
		}
	}

	if !slices.Equal(eachOffset(d.records), want) || !slices.Equal(offsetsIn(t, kept), want) {
		t.Fatalf("description %v with the records %v, want %v", d, offsetsIn(t, kept), want)
	}
	if secret.Exists() && (!slices.Equal(d.keys, keys) || len(want) > 0 && want[len(want)-1] >= d.end()) {
		t.Fatalf("description %v has the keys %v, want %v and no record from offset %d on", d, d.keys, keys, d.end())
	}
}

func eachOffset(ranges share.Ranges) (all []batch.Offset) {
	for _, r := range ranges {
		for offset := r.First; offset < r.Next; offset++ {
			all = append(all, offset)
		}
	}
	return all
}

// offsetsIn returns the offsets of the records in uncompressed batches from sparseBatch.
func offsetsIn(t *testing.T, batches []byte) (all []batch.Offset) {
	t.Helper()
	for h, b := range eachBatch(batches) {
		for r, err := range record.All(b[batch.HeaderSize:], h) {
			if err != nil || !slices.Equal(r.Key, keyAt(r.Offset)) {
				t.Fatalf("record at offset %d has the key %q; error: %v", r.Offset, r.Key, err)
			}
			all = append(all, r.Offset)
		}
	}
	return all
}

// Any bytes give a well-formed description, and trimming never makes them more.
func FuzzDescribeAnyBytes(f *testing.F) {
	f.Add(slices.Concat(sparseBatch(3, "x.xx."), batch.NewGapMarker(9, batch.NoTerm), sparseBatch(12, "xx")), uint16(4), byte(0))
	for i, codec := range codectest.Codecs {
		f.Add(codec.Compress(sparseBatch(0, ".x.x")), uint16(0), byte(i%2))
	}

	f.Fuzz(func(t *testing.T, batches []byte, first uint16, secret byte) {
		from := batch.Offset(first)
		d := newDescription(offsets(from, from+1, from+3, from+100), share.Secret{secret}, 100, false)
		kept := describe(&d, batches, nil)
		checkRanges(t, d)
		if secret != 0 && int64(len(d.keys)) != d.count {
			t.Errorf("description %v has %d keys", d, len(d.keys))
		}

		var acquired []share.Acquired
		for _, r := range d.records {
			acquired = append(acquired, share.Acquired{Range: share.Range{First: r.First, Next: r.First + 1}})
		}
		sent := newTrimmer().keepAcquired(kept, acquired)
		if len(sent) > len(kept) || len(kept) > len(batches) || (len(sent) == 0) != (d.count == 0) {
			t.Errorf("description %v: of %d bytes, %d are kept and %d sent", d, len(batches), len(kept), len(sent))
		}
	})
}

// checkRanges checks that the read covers the turn up to some offset, and that the records are within it.
func checkRanges(t *testing.T, d description) {
	t.Helper()
	read := d.read()
	for i, r := range read {
		if r.First != d.turn[i].First || i < len(read)-1 && r != d.turn[i] {
			t.Fatalf("description %v does not follow the turn %s", d, formatRanges(d.turn))
		}
	}

	next := d.turn[0].First
	for _, r := range d.records {
		if r.First < next || r.Len() == 0 || !slices.ContainsFunc(read, func(in share.Range) bool { return r.Within(in) == r }) {
			t.Fatalf("the records of the description %v do not ascend within its read", d)
		}
		next = r.Next
	}
}

func TestEpochWrapsToOne(t *testing.T) {
	if got := nextEpoch(math.MaxInt32); got != 1 {
		t.Errorf("epoch after the highest = %d, want 1", got)
	}
}
