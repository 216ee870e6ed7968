package history

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// maxExamples limits the examples that a Result keeps per kind of violation.
const maxExamples = 3

// Result counts the violations described in the package comment. Torn, Contradicted and Stale count
// batches, Gap counts offsets, and the others count values.
type Result struct {
	Sends   int // batches sent
	Records int // distinct offsets read
	Unknown int // batches with an unknown outcome that were not found; not a violation
	Repeats int // of a KeyHistory: acknowledgments after the first of each key; not a violation

	Lost, Duplicate, Phantom, WrongOffset, Reordered int
	Divergent, Gap, Torn, Contradicted, Stale        int

	Examples []Example // the first few violations of each kind
}

// OK reports whether there are no violations.
func (v Result) OK() bool {
	return v.Lost+v.Duplicate+v.Phantom+v.WrongOffset+v.Reordered+v.Divergent+v.Gap+v.Torn+v.Contradicted+v.Stale == 0
}

// String returns the counts on one line, followed by one line per example.
func (v Result) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%d batches sent, %d records read: %d lost, %d duplicate, %d phantom, %d reordered, %d at a wrong offset, "+
		"%d torn, %d contradicted, %d divergent, %d gaps, %d stale", v.Sends, v.Records, v.Lost, v.Duplicate, v.Phantom,
		v.Reordered, v.WrongOffset, v.Torn, v.Contradicted, v.Divergent, v.Gap, v.Stale)
	for _, e := range v.Examples {
		b.WriteString("\n  " + e.String())
	}
	return b.String()
}

func (v *Result) add(count *int, e Example) {
	*count++
	if *count <= maxExamples {
		v.Examples = append(v.Examples, e)
	}
}

// checker is the state of one check. Its steps depend on the order in runChecks.
type checker struct {
	sends   []send
	seen    []Record
	trimmed batch.Offset
	result  Result
}

// checkReadOrder checks that a read has each offset of its range once, in ascending order.
func (j *checker) checkReadOrder(r Read) {
	next := r.Start
	for _, rec := range r.Records {
		switch {
		case rec.Offset > next:
			j.result.add(&j.result.Gap, newExample(Gap, nil, "offset %d is missing, and the log continues at %d", next, rec.Offset))
			j.result.Gap += int(rec.Offset-next) - 1
		case rec.Offset < next:
			j.result.add(&j.result.Gap, newExample(Gap, new(rec.Value), "was read at offset %d when %d was next", rec.Offset, next))
		}
		next = max(next, rec.Offset+1)
	}
	if next < r.End {
		j.result.add(&j.result.Gap, newExample(Gap, nil, "offset %d is missing, and the log ends at %d", next, r.End))
		j.result.Gap += int(r.End-next) - 1
	}
}

// checkDivergence sorts the records by offset, merges identical ones, and reports offsets at which
// reads differ.
func (j *checker) checkDivergence() {
	slices.SortFunc(j.seen, func(a, b Record) int {
		return cmp.Or(cmp.Compare(a.Offset, b.Offset), a.Value.compare(b.Value))
	})
	j.seen = slices.Compact(j.seen)
	j.result.Records = len(j.seen)
	for i := 1; i < len(j.seen); i++ {
		if a, b := j.seen[i-1], j.seen[i]; a.Offset == b.Offset {
			j.result.Records--
			j.result.add(&j.result.Divergent, newExample(Divergent, new(a.Value), "is at offset %d, and so is %v", a.Offset, b.Value))
		}
	}
}

// checkOffsets sorts sends and records by value and checks each send against the offsets of its
// values.
func (j *checker) checkOffsets() {
	slices.SortFunc(j.seen, func(a, b Record) int {
		return cmp.Or(a.Value.compare(b.Value), cmp.Compare(a.Offset, b.Offset))
	})
	slices.SortFunc(j.sends, func(a, b send) int { return a.value(0).compare(b.value(0)) })
	j.result.Sends = len(j.sends)
	seen := j.seen
	for i := range j.sends {
		s := &j.sends[i]
		if i > 0 && j.sends[i-1].value(j.sends[i-1].count-1).compare(s.value(0)) >= 0 {
			panic(fmt.Sprintf("history: %v was invoked twice", s.value(0)))
		}
		seen = j.reportUnsent(seen, s.value(0))
		seen = j.checkSend(s, seen)
	}
	j.reportUnsent(seen, Value{Producer: math.MaxInt32, Number: math.MaxInt64})
}

// reportUnsent reports the records with values less than below as phantoms, and returns the rest.
func (j *checker) reportUnsent(seen []Record, below Value) []Record {
	for len(seen) > 0 && seen[0].Value.compare(below) < 0 {
		j.result.add(&j.result.Phantom, newExample(Phantom, new(seen[0].Value), "is at offset %d but was never sent", seen[0].Offset))
		seen = seen[1:]
	}
	return seen
}

// checkSend checks the records of one send and returns the rest of seen. If no response gave the
// send's offset, it sets the offset at which the batch was found.
func (j *checker) checkSend(s *send, seen []Record) []Record {
	found, missing, whole := int32(0), int32(-1), true // missing: index of the last missing value
	base := batch.Offset(-1)                           // implied by the first value found
	for i := range s.count {
		value := s.value(i)
		n := 0
		for n < len(seen) && seen[n].Value == value {
			n++
		}
		at := seen[:n]
		seen = seen[n:]
		if !s.mayRepeat {
			j.result.duplicate(at)
		}
		j.checkValue(s, i, at)
		if n == 0 {
			missing = i
			continue
		}
		found++
		if found == 1 {
			base = at[0].Offset - batch.Offset(i)
		}
		whole = whole && at[0].Offset == base+batch.Offset(i)
	}
	if s.outcome == rejected || s.base >= 0 {
		return seen
	}
	trimmed := missing < 0 || base+batch.Offset(missing) < j.trimmed
	switch {
	case found == 0 && s.outcome == unknown:
		j.result.Unknown++
	case found == 0: // it may have been trimmed
	case base < 0 || !whole || !trimmed:
		j.result.add(&j.result.Torn, newExample(Torn, new(s.value(0)),
			"starts a batch of %d records that is incomplete or not contiguous, %d found", s.count, found))
	default:
		s.base = base
	}
	return seen
}

func (v *Result) duplicate(at []Record) {
	for i := 1; i < len(at); i++ {
		v.add(&v.Duplicate, newExample(Duplicate, new(at[i].Value), "is at offsets %d and %d", at[0].Offset, at[i].Offset))
	}
}

// checkValue checks the offsets at which value i of a send with a known outcome was found.
func (j *checker) checkValue(s *send, i int32, at []Record) {
	want := s.base + batch.Offset(i)
	switch {
	case s.outcome == rejected && len(at) > 0:
		j.result.add(&j.result.Phantom, newExample(Phantom, new(s.value(i)), "was rejected but is at offset %d", at[0].Offset))
	case s.outcome == stored && s.base < 0:
		if len(at) == 0 && j.trimmed == 0 {
			j.result.add(&j.result.Lost, newExample(Lost, new(s.value(i)), "was acknowledged but is not in the log"))
		}
	case s.outcome == stored && len(at) == 0:
		if want >= j.trimmed {
			j.result.add(&j.result.Lost, newExample(Lost, new(s.value(i)), "was acknowledged at offset %d but is not in the log", want))
		}
	case s.outcome == stored:
		if !slices.ContainsFunc(at, func(r Record) bool { return r.Offset == want }) {
			j.result.add(&j.result.WrongOffset, newExample(WrongOffset, new(s.value(i)),
				"is at offset %d but was acknowledged at %d", at[0].Offset, want))
		}
	}
}

// checkOrder walks the log in offset order and compares each value with its producer's highest
// number so far. Only the first copy of a duplicated value counts.
func (j *checker) checkOrder() {
	// checkOffsets left seen sorted by value and offset, so the first copy of a value comes first.
	firsts := slices.CompactFunc(j.seen, func(a, b Record) bool { return a.Value == b.Value })
	slices.SortFunc(firsts, func(a, b Record) int { return cmp.Compare(a.Offset, b.Offset) })
	highest := make(map[int32]Record)
	for _, r := range firsts {
		top, known := highest[r.Value.Producer]
		if known && r.Value.Number < top.Value.Number {
			j.result.add(&j.result.Reordered, newExample(Reordered, new(r.Value),
				"is at offset %d, after its producer's later record %d at offset %d", r.Offset, top.Value.Number, top.Offset))
			continue
		}
		highest[r.Value.Producer] = r
	}
}

// checkRealTime sweeps over invocations and acknowledgments in time order. A send must follow
// every batch that was acknowledged before it began.
func (j *checker) checkRealTime() {
	placed := slices.DeleteFunc(slices.Clone(j.sends), func(s send) bool { return s.base < 0 })
	acked := slices.DeleteFunc(slices.Clone(placed), func(s send) bool { return s.outcome != stored })
	slices.SortFunc(placed, func(a, b send) int { return cmp.Compare(a.invoked, b.invoked) })
	slices.SortFunc(acked, func(a, b send) int { return cmp.Compare(a.ended, b.ended) })
	last := batch.Offset(-1)
	for _, s := range placed {
		for len(acked) > 0 && acked[0].ended < s.invoked {
			last = max(last, acked[0].base+batch.Offset(acked[0].count)-1)
			acked = acked[1:]
		}
		if s.base <= last {
			j.result.add(&j.result.Stale, newExample(Stale, new(s.value(0)),
				"is at offset %d but was sent after offset %d was acknowledged", s.base, last))
		}
	}
}

// Kind is a kind of violation.
type Kind string

// The kinds of violation, which the package comment describes.
const (
	Lost         Kind = "lost"
	Duplicate    Kind = "duplicate"
	Phantom      Kind = "phantom"
	WrongOffset  Kind = "wrong offset"
	Reordered    Kind = "reordered"
	Divergent    Kind = "divergent"
	Gap          Kind = "gap"
	Torn         Kind = "torn"
	Contradicted Kind = "contradicted"
	Stale        Kind = "stale"
)

// Example is the evidence of one violation.
type Example struct {
	Place   string // such as a partition name, if the caller sets one
	Kind    Kind
	Value   *Value         // nil if the violation concerns only offsets
	Detail  string         // a sentence about Value without its subject, or a whole one
	Offsets []batch.Offset // those that Detail names, in that order
}

// newExample formats the detail, and takes the offsets from args.
func newExample(kind Kind, value *Value, format string, args ...any) Example {
	e := Example{Kind: kind, Value: value, Detail: fmt.Sprintf(format, args...)}
	for _, arg := range args {
		if offset, ok := arg.(batch.Offset); ok {
			e.Offsets = append(e.Offsets, offset)
		}
	}
	return e
}

// String formats the example on one line.
func (e Example) String() string {
	text := e.Place + string(e.Kind) + ": "
	if e.Value != nil {
		text += e.Value.String() + " "
	}
	return text + e.Detail
}
