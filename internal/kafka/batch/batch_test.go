package batch

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
	"pgregory.net/rapid"
)

// clientBatch returns a three-record batch of an idempotent producer, for encoding with kmsg.
func clientBatch() kmsg.RecordBatch {
	return kmsg.RecordBatch{
		PartitionLeaderEpoch: -1,
		Magic:                2,
		LastOffsetDelta:      2,
		FirstTimestamp:       1_790_000_000_000,
		MaxTimestamp:         1_790_000_000_005,
		ProducerID:           7,
		ProducerEpoch:        0,
		FirstSequence:        10,
		NumRecords:           3,
		Records:              []byte("not looked at"),
	}
}

// seal encodes a batch with the correct length and CRC.
func seal(b kmsg.RecordBatch) []byte {
	b.Length = int32(HeaderSize - lengthOrigin + len(b.Records))
	return reseal(b.AppendTo(nil))
}

// reseal recomputes the CRC of an encoded batch in place.
func reseal(b []byte) []byte {
	binary.BigEndian.PutUint32(b[atCRC:], crc32.Checksum(b[atAttributes:], castagnoli))
	return b
}

// ParseHeader reads every field from where kmsg writes it.
func TestHeaderAgainstKmsg(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		b := kmsg.RecordBatch{
			FirstOffset:          rapid.Int64().Draw(t, "base offset"),
			Length:               rapid.Int32().Draw(t, "length"),
			PartitionLeaderEpoch: rapid.Int32().Draw(t, "term"),
			Magic:                rapid.Int8().Draw(t, "magic"),
			CRC:                  rapid.Int32().Draw(t, "crc"),
			Attributes:           rapid.Int16().Draw(t, "attributes"),
			LastOffsetDelta:      rapid.Int32().Draw(t, "delta"),
			FirstTimestamp:       rapid.Int64().Draw(t, "base timestamp"),
			MaxTimestamp:         rapid.Int64().Draw(t, "max timestamp"),
			ProducerID:           rapid.Int64().Draw(t, "producer ID"),
			ProducerEpoch:        rapid.Int16().Draw(t, "epoch"),
			FirstSequence:        rapid.Int32().Draw(t, "sequence"),
			NumRecords:           rapid.Int32().Draw(t, "count"),
		}
		got, ok := ParseHeader(b.AppendTo(nil))
		want := Header{
			BaseOffset: Offset(b.FirstOffset), Size: int(b.Length) + 12, Term: Term(b.PartitionLeaderEpoch),
			Magic: b.Magic, CRC: uint32(b.CRC), Attributes: b.Attributes, LastOffsetDelta: b.LastOffsetDelta,
			BaseTimestamp: b.FirstTimestamp, MaxTimestamp: b.MaxTimestamp, ProducerID: ProducerID(b.ProducerID),
			ProducerEpoch: Epoch(b.ProducerEpoch), BaseSequence: Sequence(b.FirstSequence), Count: b.NumRecords,
		}
		if !ok || got != want {
			t.Fatalf("got %+v, want %+v", got, want)
		}
	})
	if _, ok := ParseHeader(make([]byte, HeaderSize-1)); ok {
		t.Error("ParseHeader accepted 60 bytes")
	}
}

func TestCheckProduceAccepts(t *testing.T) {
	for _, c := range []struct {
		name     string
		change   func(*kmsg.RecordBatch)
		identity Identity
	}{
		{"idempotent producer", func(*kmsg.RecordBatch) {}, Identity{7, 0, 10, 12}},
		{"no producer", func(b *kmsg.RecordBatch) {
			b.ProducerID, b.ProducerEpoch, b.FirstSequence = -1, -1, -1
		}, Identity{-1, -1, -1, -1}},
		{"no producer, as franz-go and sarama send it", func(b *kmsg.RecordBatch) {
			b.ProducerID, b.ProducerEpoch, b.FirstSequence = -1, -1, 0
		}, Identity{-1, -1, -1, -1}},
		{"one record, every field at its lowest", func(b *kmsg.RecordBatch) {
			b.NumRecords, b.LastOffsetDelta, b.ProducerID, b.FirstSequence = 1, 0, 0, 0
		}, Identity{0, 0, 0, 0}},
		{"empty records", func(b *kmsg.RecordBatch) { b.Records = nil }, Identity{7, 0, 10, 12}},
		{"zstd", func(b *kmsg.RecordBatch) { b.Attributes = 4 }, Identity{7, 0, 10, 12}},
		{"leader epoch is ignored", func(b *kmsg.RecordBatch) { b.PartitionLeaderEpoch = 9 }, Identity{7, 0, 10, 12}},
		{"timestamps are not checked", func(b *kmsg.RecordBatch) {
			b.FirstTimestamp, b.MaxTimestamp = math.MaxInt64, math.MinInt64
		}, Identity{7, 0, 10, 12}},
		{"sequence wraps within the batch", func(b *kmsg.RecordBatch) {
			b.FirstSequence, b.LastOffsetDelta, b.NumRecords = math.MaxInt32-10, 20, 21
		}, Identity{7, 0, math.MaxInt32 - 10, 9}},
		{"every field at its highest", func(b *kmsg.RecordBatch) {
			b.ProducerID, b.ProducerEpoch, b.FirstSequence = math.MaxInt64, math.MaxInt16, math.MaxInt32
			b.NumRecords, b.LastOffsetDelta = math.MaxInt32, math.MaxInt32-1
		}, Identity{math.MaxInt64, math.MaxInt16, math.MaxInt32, math.MaxInt32 - 2}},
	} {
		t.Run(c.name, func(t *testing.T) {
			b := clientBatch()
			c.change(&b)
			data := seal(b)
			before := bytes.Clone(data)
			h, fault := CheckProduce(data)
			if fault != FaultNone || fault.Class() != ClassNone || h.Size != len(data) {
				t.Fatalf("%v, size %d of %d", fault, h.Size, len(data))
			}
			if got := h.Identity(); got != c.identity {
				t.Errorf("Identity() = %+v, want %+v", got, c.identity)
			}
			last := Offset(b.LastOffsetDelta)
			if h.LastOffset() != last || h.NextOffset() != last+1 || h.Codec() != int8(b.Attributes) {
				t.Errorf("last offset %d, next %d, codec %d", h.LastOffset(), h.NextOffset(), h.Codec())
			}
			if !bytes.Equal(data, before) {
				t.Error("CheckProduce modified the batch")
			}
		})
	}
}

// Each case has invalid fields but a correct length and CRC.
func TestCheckProduceRejectsInvalidFields(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(*kmsg.RecordBatch)
		want   Fault
		class  FaultClass
	}{
		{"format v1", func(b *kmsg.RecordBatch) { b.Magic = 1 }, FaultMagic, ClassInvalid},
		{"future format", func(b *kmsg.RecordBatch) { b.Magic = 3 }, FaultMagic, ClassInvalid},
		{"base offset", func(b *kmsg.RecordBatch) { b.FirstOffset = 5 }, FaultBaseOffset, ClassInvalid},
		{"negative base offset", func(b *kmsg.RecordBatch) { b.FirstOffset = -1 }, FaultBaseOffset, ClassInvalid},
		{"fewer records than offsets", func(b *kmsg.RecordBatch) { b.LastOffsetDelta = 4 }, FaultCount, ClassInvalid},
		{"more records than offsets", func(b *kmsg.RecordBatch) { b.LastOffsetDelta = 1 }, FaultCount, ClassInvalid},
		{"no record", func(b *kmsg.RecordBatch) { b.NumRecords, b.LastOffsetDelta = 0, -1 }, FaultCount, ClassInvalid},
		{"negative count", func(b *kmsg.RecordBatch) {
			b.NumRecords, b.LastOffsetDelta = -2, -3
		}, FaultCount, ClassInvalid},
		{"count overflows", func(b *kmsg.RecordBatch) {
			b.NumRecords, b.LastOffsetDelta = math.MinInt32, math.MaxInt32
		}, FaultCount, ClassInvalid},
		{"control batch", func(b *kmsg.RecordBatch) { b.Attributes = controlBit }, FaultControl, ClassInvalid},
		{"control batch of a transaction", func(b *kmsg.RecordBatch) {
			b.Attributes = controlBit | transactionalBit
		}, FaultControl, ClassInvalid},
		{"delete horizon", func(b *kmsg.RecordBatch) { b.Attributes = 1 << 6 }, FaultAttributes, ClassInvalid},
		{"highest attribute bit", func(b *kmsg.RecordBatch) {
			b.Attributes = math.MinInt16
		}, FaultAttributes, ClassInvalid},
		{"codec 5", func(b *kmsg.RecordBatch) { b.Attributes = 5 }, FaultCodec, ClassInvalid},
		{"codec 7", func(b *kmsg.RecordBatch) { b.Attributes = 7 }, FaultCodec, ClassInvalid},
		{"producer without epoch", func(b *kmsg.RecordBatch) { b.ProducerEpoch = -1 }, FaultProducer, ClassInvalid},
		{"producer without sequence", func(b *kmsg.RecordBatch) { b.FirstSequence = -1 }, FaultProducer, ClassInvalid},
		{"sequence overflowed instead of wrapping", func(b *kmsg.RecordBatch) {
			b.FirstSequence = math.MinInt32
		}, FaultProducer, ClassInvalid},
		{"producer below -1", func(b *kmsg.RecordBatch) { b.ProducerID = -2 }, FaultProducer, ClassInvalid},
		{"producer below -1, rest none", func(b *kmsg.RecordBatch) {
			b.ProducerID, b.ProducerEpoch, b.FirstSequence = -2, -1, -1
		}, FaultProducer, ClassInvalid},
		{"epoch without producer", func(b *kmsg.RecordBatch) {
			b.ProducerID, b.FirstSequence = -1, -1
		}, FaultProducer, ClassInvalid},
		{"transaction", func(b *kmsg.RecordBatch) {
			b.Attributes = transactionalBit
		}, FaultTransactional, ClassTransactional},
		{"log append time", func(b *kmsg.RecordBatch) {
			b.Attributes = timestampTypeBit
		}, FaultTimestampType, ClassTimestamp},
		{"transaction with log append time", func(b *kmsg.RecordBatch) {
			b.Attributes = transactionalBit | timestampTypeBit
		}, FaultTransactional, ClassTransactional},
	} {
		t.Run(c.name, func(t *testing.T) {
			b := clientBatch()
			c.change(&b)
			if _, fault := CheckProduce(seal(b)); fault != c.want || fault.Class() != c.class {
				t.Errorf("got %q (class %d), want %q (class %d)", fault, fault.Class(), c.want, c.class)
			}
		})
	}
}

// Each case corrupts the bytes of a valid batch. Cases with several faults pin the order of checks.
func TestCheckProduceRejectsCorruptBytes(t *testing.T) {
	valid := seal(clientBatch())
	put := func(at int, value uint32) []byte {
		b := bytes.Clone(valid)
		binary.BigEndian.PutUint32(b[at:], value)
		return b
	}
	oldFormat := bytes.Clone(valid)
	oldFormat[atMagic] = 0
	flipped := bytes.Clone(valid)
	flipped[len(flipped)-1] ^= 1
	twice := slices.Concat(valid, valid)
	offsetAndTrailing := slices.Concat(valid, []byte{0})
	offsetAndTrailing[7] = 5
	for _, c := range []struct {
		name  string
		bytes []byte
		want  Fault
		class FaultClass
	}{
		{"null", nil, FaultEmpty, ClassInvalid},
		{"empty", []byte{}, FaultEmpty, ClassInvalid},
		{"one byte", valid[:1], FaultShort, ClassCorrupt},
		{"up to the magic", valid[:atMagic], FaultShort, ClassCorrupt},
		{"with the magic", valid[:atMagic+1], FaultShort, ClassCorrupt},
		{"with an old magic", oldFormat[:atMagic+1], FaultMagic, ClassInvalid},
		{"old magic, wrong CRC", oldFormat, FaultMagic, ClassInvalid},
		{"less than a header", valid[:HeaderSize-1], FaultShort, ClassCorrupt},
		{"a header only", valid[:HeaderSize], FaultLengthBeyondEnd, ClassCorrupt},
		{"a byte missing", valid[:len(valid)-1], FaultLengthBeyondEnd, ClassCorrupt},
		{"length a byte too short for a header", put(atBatchLength, 48), FaultLengthBelowHeader, ClassCorrupt},
		{"length zero", put(atBatchLength, 0), FaultLengthBelowHeader, ClassCorrupt},
		{"length negative", put(atBatchLength, math.MaxUint32), FaultLengthBelowHeader, ClassCorrupt},
		{"length lowest", put(atBatchLength, 1<<31), FaultLengthBelowHeader, ClassCorrupt},
		{"length highest", put(atBatchLength, math.MaxInt32), FaultLengthBeyondEnd, ClassCorrupt},
		{"length a byte shorter", put(atBatchLength, uint32(len(valid)-lengthOrigin-1)), FaultCRC, ClassCorrupt},
		{"a bit flipped in the records", flipped, FaultCRC, ClassCorrupt},
		{"a wrong CRC", put(atCRC, 0), FaultCRC, ClassCorrupt},
		{"corrupt count", put(atCount, 4), FaultCRC, ClassCorrupt},
		{"two batches", twice, FaultTrailing, ClassInvalid},
		{"trailing byte and nonzero base offset", offsetAndTrailing, FaultTrailing, ClassInvalid},
	} {
		t.Run(c.name, func(t *testing.T) {
			if _, fault := CheckProduce(c.bytes); fault != c.want || fault.Class() != c.class {
				t.Errorf("got %q (class %d), want %q (class %d)", fault, fault.Class(), c.want, c.class)
			}
		})
	}
}

// Any single bit flip outside partitionLeaderEpoch is detected.
func TestCheckProduceDetectsEveryBitFlip(t *testing.T) {
	valid := seal(clientBatch())
	for at := range valid {
		if at >= atTerm && at < atMagic {
			continue // the broker overwrites partitionLeaderEpoch
		}
		for bit := range 8 {
			b := bytes.Clone(valid)
			b[at] ^= 1 << bit
			if _, fault := CheckProduce(b); fault == FaultNone {
				t.Errorf("flip of bit %d in byte %d was not detected", bit, at)
			}
		}
	}
}

func TestCheckProduceAllocatesNothing(t *testing.T) {
	for _, data := range [][]byte{seal(clientBatch()), seal(clientBatch())[:70], nil} {
		if n := testing.AllocsPerRun(10, func() { CheckProduce(data) }); n != 0 {
			t.Errorf("%d bytes: %v allocations", len(data), n)
		}
	}
}

// The batch stays valid, and only the two fields change.
func TestSetOffsetAndTerm(t *testing.T) {
	data := seal(clientBatch())
	before := bytes.Clone(data)
	SetOffsetAndTerm(data, 1_000_000_007, 42)
	h, err := CheckStored(data)
	if err != nil {
		t.Fatal(err)
	}
	if h.BaseOffset != 1_000_000_007 || h.LastOffset() != 1_000_000_009 || h.NextOffset() != 1_000_000_010 ||
		h.Term != 42 {
		t.Errorf("got %+v", h)
	}
	SetOffsetAndTerm(data[:HeaderSize], MaxBaseOffset, math.MaxInt32)
	SetOffsetAndTerm(data[:HeaderSize], 0, math.MaxInt32)
	copy(before[atTerm:], data[atTerm:atMagic])
	if !bytes.Equal(data, before) {
		t.Error("other fields changed")
	}
	for _, f := range []func(){
		func() { SetOffsetAndTerm(data[:HeaderSize-1], 0, 1) },
		func() { SetOffsetAndTerm(data, -1, 1) },
		func() { SetOffsetAndTerm(data, MaxBaseOffset+1, 1) },
		func() { SetOffsetAndTerm(data, 0, math.MaxInt32+1) },
	} {
		func() {
			defer func() {
				if text, _ := recover().(string); !strings.HasPrefix(text, "BUG: ") {
					t.Errorf("panic = %q, want prefix BUG", text)
				}
			}()
			f()
		}()
	}
}

// The batch stays valid, and only the timestamp and the CRC change.
func TestSetMaxTimestamp(t *testing.T) {
	data := seal(clientBatch())
	before := bytes.Clone(data)
	h := SetMaxTimestamp(data, 1_234_567_890_123)
	if checked, fault := CheckProduce(data); fault != FaultNone || checked != h || h.MaxTimestamp != 1_234_567_890_123 {
		t.Errorf("%v, %+v, returned %+v", fault, checked, h)
	}
	copy(data[atCRC:], before[atCRC:atAttributes])
	copy(data[atMaxTimestamp:], before[atMaxTimestamp:atProducerID])
	if !bytes.Equal(data, before) {
		t.Error("other fields changed")
	}
}

func TestSetCodec(t *testing.T) {
	want := clientBatch()
	want.Records = append(want.Records, "longer"...)
	for codec := range int8(codecMax + 1) {
		before := clientBatch()
		before.Attributes, want.Attributes = timestampTypeBit|1, timestampTypeBit|int16(codec)
		data := append(seal(before), "longer"...)
		if h := SetCodec(data, codec); h.Codec() != codec || h.Size != len(data) || !bytes.Equal(data, seal(want)) {
			t.Errorf("codec %d: header %+v, batch %x, want %x", codec, h, data, seal(want))
		}
	}
	for _, codec := range []int8{-1, codecMax + 1} {
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("SetCodec(%d) did not panic", codec)
				}
			}()
			SetCodec(seal(clientBatch()), codec)
		}()
	}
}

func TestCheckStored(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(*kmsg.RecordBatch)
		want   string // substring of the error; empty for success
	}{
		{"as produced", func(*kmsg.RecordBatch) {}, ""},
		{"offset and term set", func(b *kmsg.RecordBatch) { b.FirstOffset, b.PartitionLeaderEpoch = 99, 3 }, ""},
		{"log append time is allowed", func(b *kmsg.RecordBatch) { b.Attributes = timestampTypeBit }, ""},
		{"maximum base offset", func(b *kmsg.RecordBatch) { b.FirstOffset = int64(MaxBaseOffset) }, ""},
		{"base offset too high", func(b *kmsg.RecordBatch) { b.FirstOffset = int64(MaxBaseOffset) + 1 }, "out of range"},
		{"base offset below 0", func(b *kmsg.RecordBatch) { b.FirstOffset = -1 }, "out of range"},
		{"no record", func(b *kmsg.RecordBatch) { b.NumRecords, b.LastOffsetDelta = 0, -1 }, "recordCount"},
		{"wrong count", func(b *kmsg.RecordBatch) { b.NumRecords = 2 }, "recordCount"},
		{"producer ID without epoch", func(b *kmsg.RecordBatch) { b.ProducerEpoch = -1 }, "producerEpoch"},
		{"format v1", func(b *kmsg.RecordBatch) { b.Magic = 1 }, "magic"},
	} {
		t.Run(c.name, func(t *testing.T) {
			b := clientBatch()
			c.change(&b)
			_, err := CheckStored(append(seal(b), "the next entry"...))
			if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want %q", err, c.want)
			}
		})
	}
	valid := seal(clientBatch())
	for n := range valid {
		if _, err := CheckStored(valid[:n]); err == nil {
			t.Errorf("CheckStored accepted %d of %d bytes", n, len(valid))
		}
	}
}

func TestAddSequence(t *testing.T) {
	for _, c := range []struct {
		s    Sequence
		n    int32
		want Sequence
	}{
		{0, 0, 0}, {5, 1, 6}, {math.MaxInt32, 0, math.MaxInt32}, {math.MaxInt32, 1, 0}, {math.MaxInt32, 100, 99},
		{99, math.MaxInt32, 98}, {math.MaxInt32 - 10, 20, 9}, {math.MaxInt32, math.MaxInt32, math.MaxInt32 - 1},
	} {
		if got := AddSequence(c.s, c.n); got != c.want {
			t.Errorf("%d + %d = %d, want %d", c.s, c.n, got, c.want)
		}
	}
}

// Every fault has a class and a distinct text.
func TestFaultTexts(t *testing.T) {
	seen := map[string]bool{}
	for f := range FaultTimestampType + 1 {
		if f.String() == "" || seen[f.String()] || (f.Class() == ClassNone) != (f == FaultNone) {
			t.Errorf("fault %d: %q, class %d", f, f, f.Class())
		}
		seen[f.String()] = true
	}
}
