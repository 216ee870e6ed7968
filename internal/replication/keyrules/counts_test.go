package keyrules

import "testing"

// Counts from a corrupt log or a wrong replay must not make the next snapshot unreadable.
func TestCountsStayInRange(t *testing.T) {
	s := stateWith(testSettings())
	for range 10 {
		s.Count(Counts{Stored: countMax, Duplicate: 1})
	}
	parsed, err := ParseState(s.Rewind(0, 0, Counts{Duplicate: 4, Unchecked: 1}).AppendTo(nil))
	if want := (Counts{Stored: countMax, Duplicate: 6}); err != nil || parsed.Counts() != want {
		t.Errorf("counts = %+v, %v, want %+v", parsed.Counts(), err, want)
	}
}
