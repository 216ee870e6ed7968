package dedupe

import (
	"bytes"
	"encoding/hex"
	"errors"
	"math"
	"runtime"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// The sizes of the fields that Rules2 adds.
const (
	leaderStartBytes = 8
	runBytes         = 4 + 4 + 1 // with the flags
	extraBytes       = 8
)

// sample returns a table with a clock, a floor, a watermark and two producers.
func sample() *Table {
	t := New(Rules1, 2)
	t.SetClock(1000)
	t.Record(batch.Identity{ID: 3<<32 | 9, Epoch: 1, First: 0, Last: 4}, 10, 0)
	t.Expire([]ExpiredProducer{{ID: 3<<32 | 9, Epoch: 1, NextSequence: 5}})
	t.Record(batch.Identity{ID: 7, Epoch: 258, First: maxSequence, Last: 1}, 15, 0)
	t.SetClock(2000)
	t.Record(batch.Identity{ID: 3<<32 | 8, Epoch: 2, First: 0, Last: 0}, 20, 0)
	t.Record(batch.Identity{ID: 7, Epoch: 258, First: 2, Last: 2}, 21, 0)
	return t
}

// TestLayout pins the encoding, which is stored on disk and sent between nodes.
func TestLayout(t *testing.T) {
	want := strings.Join([]string{
		"0001", "00000000000007d0", "00000002", // rules, clock, floor
		"00000001", "00000003", "00000009", // watermarks
		"00000002", // producers
		// id, epoch, next sequence, clock, batches
		"0000000000000007", "0102", "00000003", "00000000000007d0", "02",
		"7fffffff", "00000001", "000000000000000f",
		"00000002", "00000002", "0000000000000015",
		"0000000300000008", "0002", "00000001", "00000000000007d0", "01",
		"00000000", "00000000", "0000000000000014",
	}, "")
	if got := hex.EncodeToString(sample().AppendTo(nil)); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	if got := sample().AppendTo([]byte("before")); !bytes.HasPrefix(got, []byte("before\x00\x01")) {
		t.Errorf("AppendTo = %q, want the existing bytes of dst first", got[:10])
	}
}

// Byte positions of fields in the encoded sample.
const (
	atSampleWatermark = 18
	atSampleCount     = 26
	atSampleProducer  = 30
	atSampleBatch     = atSampleProducer + producerBytes
	atSampleSecond    = atSampleBatch + 2*batchBytes
)

// Each case corrupts one field of a valid table.
func TestParseRejectsCorruptFields(t *testing.T) {
	valid := sample().AppendTo(nil)
	for _, c := range []struct {
		name string
		at   int
		hex  string
	}{
		{"clock below -1", 2, "fffffffffffffffe"},
		{"table clock before a producer's clock", 2, "00000000000007cf"},
		{"watermark count exceeds input", 14, "0000ffff"},
		{"watermark count exceeds limit", 14, "00000401"},
		{"watermark below the floor", atSampleWatermark, "00000001"},
		{"watermark block out of range", atSampleWatermark, "80000000"},
		{"producer count exceeds input", atSampleCount, "00000003"},
		{"maximum producer count", atSampleCount, "ffffffff"},
		{"producer count too low", atSampleCount, "00000001"},
		{"negative id", atSampleProducer, "ffffffffffffffff"},
		{"ids not ascending", atSampleProducer, "0000000300000009"},
		{"duplicate ID", atSampleProducer, "0000000300000008"},
		{"negative epoch", atSampleProducer + 8, "ffff"},
		{"next sequence too high", atSampleProducer + 10, "00000004"},
		{"next sequence negative", atSampleProducer + 10, "80000003"},
		{"producer's clock ahead", atSampleProducer + 14, "00000000000007d1"},
		{"producer's clock below -1", atSampleProducer + 14, "fffffffffffffffe"},
		{"no batch", atSampleProducer + 22, "00"},
		{"six batches", atSampleProducer + 22, "06"},
		{"wrong batch count", atSampleProducer + 22, "03"},
		{"negative first sequence", atSampleBatch, "ffffffff"},
		{"negative last sequence", atSampleBatch + 4, "80000001"},
		{"a gap in the window", atSampleBatch + 4, "00000000"},
		{"an overlap in the window", atSampleBatch + batchBytes, "00000001"},
		{"all sequences in one batch", atSampleBatch, "00000002"},
		{"negative offset", atSampleBatch + 8, "ffffffffffffffff"},
		{"offsets that overlap", atSampleBatch + batchBytes + 8, "0000000000000011"},
		{"offsets not ascending", atSampleBatch + batchBytes + 8, "000000000000000e"},
		{"last offset beyond an int64", atSampleBatch + batchBytes + 8, "7fffffffffffffff"},
		{"producer above the watermarks that does not start at 0", atSampleSecond, "0000000400000001"},
	} {
		t.Run(c.name, func(t *testing.T) {
			field, err := hex.DecodeString(c.hex)
			if err != nil {
				t.Fatal(err)
			}
			data := bytes.Clone(valid)
			copy(data[c.at:], field)
			if c.name == "producer above the watermarks that does not start at 0" {
				copy(data[atSampleSecond+10:], []byte{0, 0, 0, 2})
				copy(data[atSampleSecond+producerBytes:], []byte{0, 0, 0, 1, 0, 0, 0, 1})
			}
			if table, err := Parse(data); err == nil {
				t.Errorf("Parse succeeded, want an error:\n%s", show(table))
			} else {
				t.Log(err)
			}
		})
	}
}

func TestParseRejectsWrongLength(t *testing.T) {
	valid := sample().AppendTo(nil)
	for n := range valid {
		if table, err := Parse(valid[:n]); err == nil {
			t.Errorf("Parse accepted the first %d bytes as\n%s", n, show(table))
		}
	}
	if _, err := Parse(append(valid, 0)); err == nil {
		t.Error("Parse accepted a trailing byte")
	}
}

// The error names the conflicting values, also for a full window.
func TestParseErrorNamesConflictingValues(t *testing.T) {
	table := New(Rules1, 0)
	for i := range batch.Sequence(windowMax) {
		table.Record(batch.Identity{ID: 7, First: 10 * i, Last: 10*i + 9}, batch.Offset(10*i), 0)
	}
	data := table.AppendTo(nil)
	atProducer := len(data) - producerBytes - windowMax*batchBytes
	for _, c := range []struct {
		at   int
		want string
	}{
		{atProducer + 13, "producer 7: next sequence 51 after 49"},
		{len(data) - batchBytes + 3, "producer 7: batch 4 starts at sequence 41 after 39"},
		{len(data) - 4*batchBytes + 3, "producer 7: batch 1 starts at sequence 11 after 9"},
	} {
		wrong := bytes.Clone(data)
		wrong[c.at]++
		if _, err := Parse(wrong); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("got %v, want %s", err, c.want)
		}
	}
}

func TestParseRejectsInvalidClockInEmptyTable(t *testing.T) {
	data := New(Rules1, 0).AppendTo(nil)
	data[9]-- // -1 becomes -2
	if _, err := Parse(data); err == nil {
		t.Error("Parse accepted clock -2")
	}
}

func TestParseRejectsNewerRules(t *testing.T) {
	data := sample().AppendTo(nil)
	data[1] = byte(RulesVersion + 1)
	if _, err := Parse(data); !errors.Is(err, ErrUnknownRules) {
		t.Errorf("err = %v, want ErrUnknownRules", err)
	}
}

// Counts that exceed the input must not cause large allocations.
func TestParseLimitsAllocation(t *testing.T) {
	data := New(Rules1, 0).AppendTo(nil)
	data = append(data, make([]byte, producerBytes+batchBytes)...)
	for _, count := range []byte{0x00, 0x7f, 0xff} {
		for _, at := range []int{14, 18} { // watermark count, producer count
			oversized := bytes.Clone(data)
			for i := range 4 {
				oversized[at+i] = count | 1
			}
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			if _, err := Parse(oversized); err == nil {
				t.Errorf("Parse accepted count %x at byte %d", oversized[at:at+4], at)
			}
			runtime.ReadMemStats(&after)
			if n := after.TotalAlloc - before.TotalAlloc; n > 64<<10 {
				t.Errorf("count %x at byte %d: allocated %d bytes, want at most 64 KiB", oversized[at:at+4], at, n)
			}
		}
	}
}

// FuzzParse checks that any accepted input is a valid table and re-encodes to the same bytes.
func FuzzParse(f *testing.F) {
	f.Add(New(Rules1, 0).AppendTo(nil))
	f.Add(New(Rules1, math.MaxUint32).AppendTo(nil))
	f.Add(sample().AppendTo(nil))
	f.Add(sampleRules2().AppendTo(nil))
	f.Add(sampleWithoutOffsets().AppendTo(nil))
	f.Fuzz(func(t *testing.T, data []byte) {
		table, err := Parse(data)
		if err != nil {
			return
		}
		if err := table.Check(); err != nil {
			t.Fatal(err)
		}
		if got := table.AppendTo(nil); !bytes.Equal(got, data) {
			t.Fatalf("read %x, wrote %x", data, got)
		}
	})
}

func sampleWithoutOffsets() *Table {
	t := New(Rules2, 0)
	t.RecordDuplicates(batch.Identity{ID: 7}, 0, NoOffset)
	return t
}

func TestOnlyDroppedBatchWithoutOffsetsPrecedesOffsetZero(t *testing.T) {
	b := sampleWithoutOffsets().AppendTo(nil)
	if table, err := Parse(b); err != nil || table.Decide(batch.Identity{ID: 7}).Base != NoOffset {
		t.Fatalf("the batch is not read back: %v", err)
	}
	for name, flags := range map[string]byte{"stored batch": 0, "dropped batch with the response 0": 2} {
		if _, err := Parse(append(b[:len(b)-extraBytes-1], flags)); err == nil {
			t.Errorf("a %s is accepted at offset -1", name)
		}
	}
}
