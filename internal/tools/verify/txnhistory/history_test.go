package txnhistory

import (
	"maps"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
)

// fixture is a history of two partitions and one group, which has no offset at first.
type fixture struct {
	*History
	ends [2]batch.Offset
}

func newFixture() *fixture {
	f := &fixture{History: New(2)}
	f.FetchedOffset("g", 0, NoOffset)
	return f
}

// write adds an acknowledged record at the end of a partition.
func (f *fixture) write(id ID, partition int32) Record {
	r := Record{f.ends[partition], f.Write(id, partition)}
	f.Acknowledged(r.Value, r.Offset)
	f.ends[partition]++
	return r
}

// pair adds a transaction with a record in each partition.
func (f *fixture) pair(outcome Outcome) (ID, Record, Record) {
	id := f.Begin("p")
	a, b := f.write(id, 0), f.write(id, 1)
	f.SetOutcome(id, outcome)
	return id, a, b
}

// readBack completes the history with the visible records.
func (f *fixture) readBack(records ...Record) {
	for partition := range int32(2) {
		var own []Record
		for _, r := range records {
			if f.transactions[r.Value.Transaction].writes[r.Value.Index].partition == partition {
				own = append(own, r)
			}
		}
		f.ReadBack(partition, own, true)
	}
}

type counts = map[history.Kind]int

func expect(t *testing.T, f *fixture, want counts, evidence string) {
	t.Helper()
	got := f.Check()
	if !maps.Equal(got.Violations, want) {
		t.Fatalf("result = %+v, want counts %v", got, want)
	}
	for _, e := range got.Evidence {
		if strings.Contains(e.Detail, evidence) {
			return
		}
	}
	if len(want) > 0 {
		t.Errorf("examples = %+v, want one with %q", got.Evidence, evidence)
	}
}

// Each outcome is checked with each subset of two records and an offset as the visible parts.
func TestOutcomeMustMatchVisibleParts(t *testing.T) {
	for _, outcome := range []Outcome{Aborted, Unknown, Committed} {
		for subset := range 8 {
			f := newFixture()
			id, a, b := f.pair(outcome)
			f.SendOffset(id, "g", 7)
			var records []Record
			for i, r := range []Record{a, b} {
				if subset&(1<<i) != 0 {
					records = append(records, r)
				}
			}
			f.readBack(records...)
			f.FetchedOffset("g", 0, []GroupOffset{NoOffset, {7, id}}[subset>>2])
			var want counts
			switch {
			case outcome == Aborted && subset != 0:
				want = counts{AbortedRead: 1}
			case outcome == Committed && subset == 0:
				want = counts{Lost: 1}
			case subset != 0 && subset != 7:
				want = counts{Torn: 1}
			}
			if got := f.Check(); !maps.Equal(got.Violations, want) {
				t.Errorf("%v with the parts %03b: result = %+v, want counts %v", outcome, subset, got, want)
			}
		}
	}
}

func TestAnomaliesOfReadsAreFound(t *testing.T) {
	for _, test := range []struct {
		name     string
		build    func(f *fixture)
		want     counts
		evidence string
	}{
		{"committed records are read twice", func(f *fixture) {
			_, a, b := f.pair(Committed)
			f.pair(Aborted)
			f.Read(f.Begin("q"), 0, 0, 2, []Record{a})
			f.Read(f.Begin("q"), 0, 1, 2, nil)
			f.readBack(a, b)
		}, nil, ""},
		{"only a transaction reads an aborted record", func(f *fixture) {
			_, a, _ := f.pair(Aborted)
			f.Read(f.Begin("q"), 0, 0, 1, []Record{a})
			f.readBack()
		}, counts{AbortedRead: 1}, "transaction 0 (p, aborted): its record at offset 0 of partition 0 was read"},
		{"a record is read, and its unknown outcome is an abort", func(f *fixture) {
			_, a, _ := f.pair(Unknown)
			f.Read(f.Begin("q"), 0, 0, 1, []Record{a})
			f.readBack()
		}, counts{AbortedRead: 1}, "did not commit"},
		{"a record is read before its commit", func(f *fixture) {
			id, a, b := f.pair(Aborted)
			f.Read(f.Begin("q"), 0, 0, 1, []Record{a})
			f.SetOutcome(id, Committed)
			f.readBack(a, b)
		}, counts{UncommittedRead: 1}, "before the producer asked to commit"},
		{"a read skips a committed record", func(f *fixture) {
			_, a, b := f.pair(Committed)
			f.Read(f.Begin("q"), 0, 0, 1, nil)
			f.readBack(a, b)
		}, counts{SkippedRead: 1}, "got 0 of their 1"},
		{"a record is stored three times", func(f *fixture) {
			_, a, b := f.pair(Committed)
			f.readBack(a, Record{1, a.Value}, Record{2, a.Value}, b)
		}, counts{history.Duplicate: 1}, "at offsets 0 and 1"},
		{"a record has moved", func(f *fixture) {
			_, a, b := f.pair(Committed)
			f.readBack(Record{5, a.Value}, b)
		}, counts{history.WrongOffset: 1}, "acknowledged at offset 0, but is at 5"},
		{"records were never sent to the partition", func(f *fixture) {
			_, _, b := f.pair(Aborted)
			f.ReadBack(0, []Record{b, {1, Value{None, 0}}, {2, Value{9, 0}}, {3, Value{0, 2}}, {4, Value{0, -1}}}, true)
		}, counts{history.Phantom: 5}, "not sent there"},
		{"a partition was not read to its end", func(f *fixture) {
			_, a, _ := f.pair(Committed)
			f.ReadBack(0, []Record{a}, true)
			f.ReadBack(1, nil, false)
		}, nil, ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			f := newFixture()
			test.build(f)
			expect(t, f, test.want, test.evidence)
		})
	}
}

func TestGroupOffsetMustNotGoBack(t *testing.T) {
	f := newFixture()
	for offset := range batch.Offset(2) {
		id := f.Begin("p")
		f.SendOffset(id, "g", offset)
		f.SetOutcome(id, Committed)
		f.FetchedOffset("g", 0, GroupOffset{offset, id})
	}
	expect(t, f, nil, "")
	f.FetchedOffset("g", 0, GroupOffset{0, 0})
	expect(t, f, counts{WrongGroupOffset: 1}, "offset 0 from transaction 0 after offset 1 from transaction 1")
}

func TestFencedProducerMustNotCommit(t *testing.T) {
	for _, outcome := range []Outcome{Unknown, Committed} {
		f := newFixture()
		rejected, _, _ := f.pair(Unknown)
		f.Fenced(rejected)
		id, a, b := f.pair(outcome)
		f.Fenced(id)
		f.readBack(a, b)
		expect(t, f, counts{FencedCommit: 1}, "transaction 1 ")
	}
}

// In a chain each transaction reads the two before it, so many paths meet without a cycle.
func TestOnlyACycleOfReadsIsAViolation(t *testing.T) {
	for _, length := range []int{2, 3, 10_000} {
		f := newFixture()
		var records []Record
		for i := range length {
			id := f.Begin("p")
			from := max(0, i-2)
			f.Read(id, 0, batch.Offset(from), batch.Offset(i), records[from:])
			records = append(records, f.write(id, 0))
			f.SetOutcome(id, Committed)
		}
		f.readBack(records...)
		expect(t, f, nil, "")
		last := records[length-1]
		f.Read(0, 0, last.Offset, last.Offset+1, []Record{last})
		got := f.Check()
		if got.Violations[ReadCycle] == 0 || len(got.Violations) != 1 || len(got.Evidence) > history.MaxEvidence || len(got.Evidence[0].Detail) > 300 {
			t.Errorf("cycle of %d: result = %.500v, want only cycles, with a few short examples", length, got)
		}
	}
}

func TestStuckOffsetsAreFound(t *testing.T) {
	f := newFixture()
	f.pair(Aborted)
	f.Stalled(1, 2, 2)
	expect(t, f, nil, "")
	f.Stalled(0, 0, 3)
	expect(t, f, counts{Stuck: 1}, "stays at 0, below the high watermark 3, because of transaction 0 (p, aborted)")
	f.Unstable("g", 0)
	expect(t, f, counts{Stuck: 2}, "group g keeps a pending offset")
}
