package dedupe

import (
	"bytes"
	"encoding/hex"
	"math"
	"runtime"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"pgregory.net/rapid"
)

// TestExpiredLayout pins the encoding, which is stored in the log.
func TestExpiredLayout(t *testing.T) {
	list := []ExpiredProducer{{ID: 3<<32 | 9, Epoch: 258, NextSequence: maxSequence}, {ID: 7}}
	const want = "00000002" + "0000000300000009" + "0102" + "7fffffff" + "0000000000000007" + "0000" + "00000000"
	data := AppendExpired([]byte("x"), list)
	if got := hex.EncodeToString(data[1:]); data[0] != 'x' || got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	if got, err := ParseExpired(data[1:]); err != nil || !slices.Equal(got, list) {
		t.Errorf("%+v, %v", got, err)
	}
}

func TestExpiredRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		list := make([]ExpiredProducer, rapid.SampledFrom([]int{1, 2, 3, MaxExpiredPerEntry - 1, MaxExpiredPerEntry}).Draw(t, "length"))
		for i := range min(len(list), 20) {
			list[i] = ExpiredProducer{
				ID:           batch.ProducerID(rapid.Int64Range(0, math.MaxInt64).Draw(t, "id")),
				Epoch:        batch.Epoch(rapid.Int16Range(0, math.MaxInt16).Draw(t, "epoch")),
				NextSequence: batch.Sequence(rapid.Int32Range(0, math.MaxInt32).Draw(t, "next")),
			}
		}
		data := AppendExpired(nil, list)
		got, err := ParseExpired(data)
		if err != nil || !slices.Equal(got, list) {
			t.Fatalf("%+v, %v", got, err)
		}
		for _, cut := range []int{0, 3, 4, len(data) - 1} {
			if _, err := ParseExpired(data[:cut]); err == nil {
				t.Fatalf("ParseExpired accepted %d of %d bytes", cut, len(data))
			}
		}
		if _, err := ParseExpired(append(data, 0)); err == nil {
			t.Fatal("ParseExpired accepted a trailing byte")
		}
	})
}

func TestParseExpiredRejectsInvalidInput(t *testing.T) {
	const valid = "00000001" + "0000000000000007" + "0000" + "00000001"
	for name, text := range map[string]string{
		"nothing":                 "",
		"zero count":              "00000000",
		"negative id":             "00000001" + "8000000000000007" + "0000" + "00000001",
		"negative epoch":          "00000001" + "0000000000000007" + "8000" + "00000001",
		"negative sequence":       "00000001" + "0000000000000007" + "0000" + "80000001",
		"count too high":          "00000002" + valid[8:],
		"count too low":           "00000000" + valid[8:],
		"invalid second producer": "00000002" + valid[8:] + "ffffffffffffffff" + "0000" + "00000001",
		"maximum count":           "ffffffff" + valid[8:],
	} {
		data, err := hex.DecodeString(text)
		if err != nil {
			t.Fatal(err)
		}
		if list, err := ParseExpired(data); err == nil {
			t.Errorf("%s: parsed as %+v, want an error", name, list)
		} else {
			t.Log(err)
		}
	}
	data := AppendExpired(nil, make([]ExpiredProducer, MaxExpiredPerEntry))
	data = append(data, make([]byte, expiredBytes)...)
	data[3]++
	if _, err := ParseExpired(data); err == nil {
		t.Error("ParseExpired accepted MaxExpiredPerEntry+1 producers")
	}
}

// A count that exceeds the input must not cause a large allocation.
func TestParseExpiredLimitsAllocation(t *testing.T) {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	if _, err := ParseExpired([]byte{0, 0, 0x10, 0, 0}); err == nil { // MaxExpiredPerEntry
		t.Error("ParseExpired accepted a count that exceeds the input")
	}
	runtime.ReadMemStats(&after)
	if n := after.TotalAlloc - before.TotalAlloc; n > 16<<10 {
		t.Errorf("allocated %d bytes, want at most 16 KiB", n)
	}
}

// FuzzParseExpired checks that any accepted input re-encodes to the same bytes and can be applied.
func FuzzParseExpired(f *testing.F) {
	f.Add(AppendExpired(nil, []ExpiredProducer{{ID: 3<<32 | 8, Epoch: 2, NextSequence: 1}, {ID: 7, Epoch: 258, NextSequence: 3}}))
	f.Add(AppendExpired(nil, make([]ExpiredProducer, MaxExpiredPerEntry)))
	f.Add([]byte{0, 0, 0, 0})
	f.Fuzz(func(t *testing.T, data []byte) {
		list, err := ParseExpired(data)
		if err != nil {
			return
		}
		if got := AppendExpired(nil, list); !bytes.Equal(got, data) {
			t.Fatalf("read %x, wrote %x", data, got)
		}
		table := sample()
		table.Expire(list)
		if err := table.Check(); err != nil {
			t.Fatal(err)
		}
	})
}

func TestWatermarksEndAtLastProducerIDBlock(t *testing.T) {
	for block, valid := range map[uint32]bool{1<<31 - 1: true, 1 << 31: false} {
		m := expiryWatermarks{list: []watermark{{block: block}}}
		if err := m.check(); (err == nil) != valid {
			t.Errorf("block %d: check = %v, want valid = %t", block, err, valid)
		}
	}
}
