package history

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// validHistory builds a history of random batches from several producers, all stored in real-time
// order. It returns the records so that a test can plant a fault before calling Read.
func validHistory(rng *rand.Rand, sends int) (*History, []SendID, []Record) {
	h := New()
	var ids []SendID
	var records []Record
	numbers := make(map[int32]int64)
	for range sends {
		p, count := rng.Int32N(3), 1+rng.Int32N(4)
		id := h.Invoke(p, numbers[p], count)
		ids = append(ids, id)
		h.Stored(id, batch.Offset(len(records)))
		for range count {
			records = append(records, Record{Offset: batch.Offset(len(records)), Value: Value{p, numbers[p]}})
			numbers[p]++
		}
	}
	return h, ids, records
}

func (h *History) readAll(records []Record) {
	h.Read(Read{Start: 0, End: batch.Offset(len(records)), Records: records})
}

// renumber gives the records consecutive offsets from 0.
func renumber(records []Record) []Record {
	for i := range records {
		records[i].Offset = batch.Offset(i)
	}
	return records
}

func TestValidHistoryPasses(t *testing.T) {
	for seed := range uint64(50) {
		h, _, records := validHistory(rand.New(rand.NewPCG(seed, 1)), 200)
		h.readAll(records)
		h.readAll(slices.Clone(records[:len(records)/2])) // a second, shorter read
		v := h.CheckRealTime()
		if !v.OK() || len(v.Examples) != 0 {
			t.Fatalf("seed %d: result = %v, want no violations", seed, v)
		}
		if v.Sends != 200 || v.Records != len(records) {
			t.Fatalf("seed %d: counted %d sends and %d records, want 200 and %d", seed, v.Sends, v.Records, len(records))
		}
	}
}

func TestUnknownOutcomeMayBeStoredOrNot(t *testing.T) {
	h := New()
	h.Invoke(1, 0, 2) // not stored
	h.Invoke(1, 2, 2) // stored
	h.Read(Read{End: 2, Records: []Record{{0, Value{1, 2}}, {1, Value{1, 3}}}})
	v := h.CheckRealTime()
	if !v.OK() || v.Unknown != 1 {
		t.Fatalf("result = %v with %d unknown, want no violations and 1 unknown", v, v.Unknown)
	}
}

func TestAckWithoutOffsetCountsInRealTimeOrder(t *testing.T) {
	h := New()
	h.Acknowledged(h.Invoke(1, 0, 2))
	h.Stored(h.Invoke(1, 2, 1), 2)
	h.Read(Read{End: 3, Records: []Record{{0, Value{1, 0}}, {1, Value{1, 1}}, {2, Value{1, 2}}}})
	if v := h.CheckRealTime(); !v.OK() || v.Unknown != 0 {
		t.Errorf("result = %v with %d unknown, want no violations and 0 unknown", v, v.Unknown)
	}
	h = New()
	h.Acknowledged(h.Invoke(1, 0, 1))
	h.Stored(h.Invoke(2, 0, 1), 0)
	h.Read(Read{End: 2, Records: []Record{{0, Value{2, 0}}, {1, Value{1, 0}}}})
	if v := h.CheckRealTime(); v.Stale != 1 {
		t.Errorf("result = %v, want 1 stale", v)
	}
}

// Each planted fault must produce exactly the expected counts.
//
//nolint:funlen // one table
func TestPlantedFaultsAreCounted(t *testing.T) {
	var b batch.Offset = 6 // producer 1 has 0-2 at 0, 3-5 at 3; producer 2 has 0-2 at 6
	three := func() (*History, []Record) {
		h := New()
		var records []Record
		for i, v := range []Value{{1, 0}, {1, 3}, {2, 0}} {
			id := h.Invoke(v.Producer, v.Number, 3)
			h.Stored(id, batch.Offset(3*i))
			for n := range int64(3) {
				records = append(records, Record{batch.Offset(len(records)), Value{v.Producer, v.Number + n}})
			}
		}
		return h, records
	}
	tests := []struct {
		name  string
		plant func(h *History, r []Record)
		want  Result
	}{
		{"lost at the end", func(h *History, r []Record) {
			h.readAll(r[:8])
		}, Result{Lost: 1}},
		{"lost in the middle, later records shifted", func(h *History, r []Record) {
			h.readAll(renumber(slices.Delete(r, 2, 3)))
		}, Result{Lost: 1, WrongOffset: 6}},
		{"lost in the middle, leaving a gap", func(h *History, r []Record) {
			h.Read(Read{End: 9, Records: slices.Delete(r, 2, 3)})
		}, Result{Lost: 1, Gap: 1}},
		{"everything lost", func(h *History, r []Record) {
			h.Read(Read{})
		}, Result{Lost: 9}},
		{"no read at all", func(*History, []Record) {}, Result{Lost: 9}},
		{"stored twice", func(h *History, r []Record) {
			h.readAll(renumber(append(r, r[6:9]...)))
		}, Result{Duplicate: 3}},
		{"an older batch stored again is a duplicate, not reordered", func(h *History, r []Record) {
			h.readAll(renumber(append(r, r[0:3]...)))
		}, Result{Duplicate: 3}},
		{"unknown and stored twice", func(h *History, r []Record) {
			h.Invoke(3, 0, 1)
			h.readAll(renumber(append(r, Record{9, Value{3, 0}}, Record{10, Value{3, 0}})))
		}, Result{Duplicate: 1}},
		{"rejected but present", func(h *History, r []Record) {
			h.Rejected(h.Invoke(3, 0, 2))
			h.readAll(append(r, Record{9, Value{3, 0}}))
		}, Result{Phantom: 1}},
		{"never sent", func(h *History, r []Record) {
			h.readAll(append(r, Record{9, Value{0, 0}}, Record{10, Value{1, 6}}, Record{11, Value{7, 7}}))
		}, Result{Phantom: 3}},
		{"not at the acknowledged offset", func(h *History, r []Record) {
			id := h.Invoke(3, 0, 1)
			h.Stored(id, 12)
			h.readAll(append(r, Record{9, Value{3, 0}}))
		}, Result{WrongOffset: 1}},
		{"acknowledged without an offset and missing", func(h *History, r []Record) {
			h.Acknowledged(h.Invoke(3, 0, 2))
			h.readAll(r)
		}, Result{Lost: 2}},
		{"acknowledged without an offset and partly missing", func(h *History, r []Record) {
			h.Acknowledged(h.Invoke(3, 0, 2))
			h.readAll(append(r, Record{9, Value{3, 0}}))
		}, Result{Lost: 1, Torn: 1}},
		{"acknowledged without an offset, retry with a wrong one", func(h *History, r []Record) {
			id := h.Invoke(3, 0, 1)
			h.Acknowledged(id)
			h.Stored(id, 10)
			h.readAll(append(r, Record{9, Value{3, 0}}))
		}, Result{WrongOffset: 1}},
		{"acknowledged without an offset after a rejection", func(h *History, r []Record) {
			id := h.Invoke(3, 0, 1)
			h.Rejected(id)
			h.Acknowledged(id)
			h.readAll(r)
		}, Result{Contradicted: 1}},
		{"rejected after an acknowledgment without an offset", func(h *History, r []Record) {
			id := h.Invoke(3, 0, 1)
			h.Acknowledged(id)
			h.Rejected(id)
			h.readAll(append(r, Record{9, Value{3, 0}}))
		}, Result{Contradicted: 1}},
		{"two batches in the wrong order", func(h *History, r []Record) {
			h.readAll(renumber(slices.Concat(r[3:6], r[0:3], r[6:9])))
		}, Result{Reordered: 3, WrongOffset: 6}},
		{"unknown batch after its successor", func(h *History, r []Record) {
			h.Invoke(4, 0, 1)
			h.Stored(h.Invoke(4, 1, 1), 9)
			h.readAll(append(r, Record{9, Value{4, 1}}, Record{10, Value{4, 0}}))
		}, Result{Reordered: 1}},
		{"half of an unknown batch", func(h *History, r []Record) {
			h.Invoke(3, 0, 2)
			h.readAll(append(r, Record{9, Value{3, 0}}))
		}, Result{Torn: 1}},
		{"second half of an unknown batch", func(h *History, r []Record) {
			h.Invoke(3, 0, 2)
			h.readAll(append(r, Record{9, Value{3, 1}}))
		}, Result{Torn: 1}},
		{"unknown batch with another inside", func(h *History, r []Record) {
			h.Invoke(3, 0, 2)
			h.Stored(h.Invoke(4, 0, 1), 10)
			h.readAll(append(r, Record{9, Value{3, 0}}, Record{10, Value{4, 0}}, Record{11, Value{3, 1}}))
		}, Result{Torn: 1}},
		{"two readers disagree", func(h *History, r []Record) {
			h.readAll(r)
			other := slices.Clone(r)
			other[8].Value, other[7].Value = other[7].Value, other[8].Value
			h.readAll(other)
		}, Result{Divergent: 2, Duplicate: 2}},
		{"a reader skips to a later offset", func(h *History, r []Record) {
			h.readAll(r)
			h.Read(Read{Start: 1, End: 9, Records: append(slices.Clone(r[1:3]), r[6:9]...)})
		}, Result{Gap: 3}},
		{"a reader misses the end", func(h *History, r []Record) {
			h.readAll(r)
			h.Read(Read{Start: 1, End: 9, Records: slices.Clone(r[1:5])})
		}, Result{Gap: 4}},
		{"a reader goes back", func(h *History, r []Record) {
			h.readAll(r)
			h.Read(Read{Start: 1, End: 6, Records: append(slices.Clone(r[1:4]), r[2:6]...)})
		}, Result{Gap: 2}},
		{"a retry gets another offset", func(h *History, r []Record) {
			id := h.Invoke(3, 0, 1)
			h.Stored(id, 9)
			h.Stored(id, 10)
			h.Stored(id, 9)
			h.readAll(append(r, Record{9, Value{3, 0}}))
		}, Result{Contradicted: 1}},
		{"stored after a rejection", func(h *History, r []Record) {
			id := h.Invoke(3, 0, 1)
			h.Rejected(id)
			h.Stored(id, 9)
			h.readAll(r)
		}, Result{Contradicted: 1}},
		{"rejected after being stored", func(h *History, r []Record) {
			id := h.Invoke(3, 0, 1)
			h.Stored(id, 9)
			h.Rejected(id)
			h.readAll(append(r, Record{9, Value{3, 0}}))
		}, Result{Contradicted: 1}},
		{"stored before a batch acknowledged earlier", func(h *History, r []Record) {
			h.Stored(h.Invoke(3, 0, 1), 10)
			h.Stored(h.Invoke(4, 0, 1), 9)
			h.readAll(append(r, Record{9, Value{4, 0}}, Record{10, Value{3, 0}}))
		}, Result{Stale: 1}},
		{"unknown and stored before a batch acknowledged earlier", func(h *History, r []Record) {
			h.Stored(h.Invoke(3, 0, 1), 10)
			h.Invoke(4, 0, 1)
			h.readAll(append(r, Record{9, Value{4, 0}}, Record{10, Value{3, 0}}))
		}, Result{Stale: 1}},
		{"more missing than was trimmed", func(h *History, r []Record) {
			h.Trim(3)
			h.Trim(2)
			h.Read(Read{Start: 5, End: 9, Records: r[5:]})
		}, Result{Lost: 2}},
		{"half of an unknown batch, the other half not deleted", func(h *History, r []Record) {
			h.Trim(9)
			h.Invoke(3, 0, 2)
			h.Read(Read{Start: 10, End: 11, Records: []Record{{10, Value{3, 1}}}})
		}, Result{Torn: 1}},
		{"an unknown batch with a gap, its start deleted", func(h *History, r []Record) {
			h.Trim(10)
			h.Invoke(3, 0, 4)
			h.Read(Read{Start: 10, End: 12, Records: []Record{{10, Value{3, 1}}, {11, Value{3, 3}}}})
		}, Result{Torn: 1}},
		{"the end of an unknown batch, before the first offset", func(h *History, r []Record) {
			h.Trim(9)
			h.Invoke(0, 0, 2)
			h.readAll([]Record{{0, Value{0, 1}}})
		}, Result{Torn: 1}},
		{"duplicate next to a batch that may repeat", func(h *History, r []Record) {
			h.MayRepeat(h.Invoke(3, 0, 1))
			h.readAll(renumber(append(r, r[8])))
		}, Result{Duplicate: 1}},
		{"two acknowledgments with the same offset", func(h *History, r []Record) {
			h.Stored(h.Invoke(3, 0, 1), b)
			h.readAll(r)
		}, Result{Lost: 1, Stale: 1}},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			h, records := three()
			test.plant(h, records)
			got := h.CheckRealTime()
			if got.OK() {
				t.Fatal("fault not detected")
			}
			if len(got.Examples) == 0 {
				t.Error("result has no examples")
			}
			text := got.String()
			got.Sends, got.Records, got.Unknown, got.Examples = 0, 0, 0, nil
			if fmt.Sprint(got) != fmt.Sprint(test.want) {
				t.Errorf("result = %s\nwant %v", text, test.want)
			}
		})
	}
}

// Trimmed records may be missing or appear only in an earlier read, and the retry of an expired
// producer may be stored twice.
func TestTrimmedAndRepeatedRecordsAreAllowed(t *testing.T) {
	h := New()
	h.Stored(h.Invoke(1, 0, 3), 0)
	h.Stored(h.Invoke(1, 3, 3), 3) // partly deleted
	h.Invoke(2, 0, 3)              // unknown, partly deleted
	twice := h.Invoke(3, 0, 1)
	h.Stored(twice, 9)
	h.MayRepeat(twice)
	unknown := h.Invoke(3, 1, 2)
	h.MayRepeat(unknown)
	h.Read(Read{End: 2, Records: []Record{{0, Value{1, 0}}, {1, Value{1, 1}}}})
	h.Trim(8)
	h.Read(Read{Start: 8, End: 15, Records: []Record{
		{8, Value{2, 2}}, {9, Value{3, 0}}, {10, Value{3, 1}}, {11, Value{3, 2}}, {12, Value{3, 0}}, {13, Value{3, 1}}, {14, Value{3, 2}}}})
	if v := h.CheckRealTime(); !v.OK() || v.Unknown != 0 || v.Records != 9 {
		t.Error(v)
	}
}

// Sends that overlap in time may be stored in any order.
func TestConcurrentSendsHaveNoOrder(t *testing.T) {
	h := New()
	first, second := h.Invoke(1, 0, 1), h.Invoke(2, 0, 1)
	h.Stored(first, 1)
	h.Stored(second, 0)
	h.Read(Read{End: 2, Records: []Record{{0, Value{2, 0}}, {1, Value{1, 0}}}})
	if v := h.CheckRealTime(); !v.OK() {
		t.Fatal(v)
	}
}

// A large random history guards against a checker that only finds faults at the positions of the
// small cases above.
func TestFaultAtRandomPositionIsDetected(t *testing.T) {
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 2))
		h, ids, records := validHistory(rng, 100)
		at := rng.IntN(len(records))
		var count func(v Result) int
		switch kind := seed % 6; kind {
		case 0:
			records = slices.Delete(records, at, at+1)
			count = func(v Result) int { return v.Lost }
		case 1:
			records = slices.Insert(records, rng.IntN(len(records)), records[at])
			count = func(v Result) int { return v.Duplicate }
		case 2:
			records = slices.Insert(records, at, Record{Value: Value{9, int64(at)}})
			count = func(v Result) int { return v.Phantom }
		case 3:
			h.sends[ids[rng.IntN(len(ids))]].base += 1 + batch.Offset(rng.IntN(50))
			count = func(v Result) int { return v.WrongOffset }
		case 4:
			at = slices.IndexFunc(records, func(r Record) bool { return r.Value.Number >= 5 })
			before := slices.IndexFunc(records, func(r Record) bool { return r.Value.Producer == records[at].Value.Producer })
			records[at].Value, records[before].Value = records[before].Value, records[at].Value
			count = func(v Result) int { return v.Reordered }
		case 5:
			h.Rejected(h.Invoke(8, 0, 1))
			records = append(records, Record{Value: Value{8, 0}})
			count = func(v Result) int { return v.Phantom }
		}
		h.readAll(renumber(records))
		if v := h.Check(); count(v) == 0 {
			t.Fatalf("seed %d: fault of kind %d not detected: %v", seed, seed%6, v)
		}
	}
}

func TestInvokedTwicePanics(t *testing.T) {
	for _, second := range []int64{0, 1, 2} {
		h := New()
		h.Invoke(1, 0, 3)
		h.Invoke(1, second, 1)
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("no panic although value %d was invoked twice", second)
				}
			}()
			h.Check()
		}()
	}
}

func TestExamplesAreLimited(t *testing.T) {
	h := New()
	for i := range int64(100) {
		h.Stored(h.Invoke(1, i, 1), batch.Offset(i))
	}
	v := h.Check()
	if v.Lost != 100 || len(v.Examples) != maxExamples || !strings.Contains(v.String(), "producer 1 number 0") {
		t.Errorf("result = %v, want 100 lost and a limited number of examples", v)
	}
}

func TestPayloadRoundTripDetectsCorruption(t *testing.T) {
	for _, size := range []int{0, MinPayloadSize, MinPayloadSize + 1, 100, 5000} {
		v := Value{Producer: 7, Number: 1<<40 + int64(size)}
		b := AppendPayload([]byte("x"), v, size)[1:]
		if len(b) != max(size, MinPayloadSize) {
			t.Fatalf("payload of %d bytes, want %d", len(b), size)
		}
		got, err := ParsePayload(b)
		if err != nil || got != v {
			t.Fatalf("parsed %v, %v, want %v", got, err, v)
		}
		for i := range b {
			b[i] ^= 0x10
			if got, err := ParsePayload(b); err == nil && got == v {
				t.Fatalf("size %d: corruption of byte %d not detected", size, i)
			}
			b[i] ^= 0x10
		}
	}
	if _, err := ParsePayload(make([]byte, MinPayloadSize-1)); err == nil {
		t.Error("ParsePayload accepted a short payload")
	}
}

func BenchmarkCheck(b *testing.B) {
	h, _, records := validHistory(rand.New(rand.NewPCG(1, 1)), 400_000)
	h.readAll(records)
	for b.Loop() {
		h.CheckRealTime()
	}
	b.ReportMetric(float64(len(records)), "records/op")
}
