package harness

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
)

// Finding is what would have been violations of one kind.
type Finding struct {
	First string // the text of the first one
	Count int
}

// Tolerate makes all that would be a violation a finding, for a broker that is measured and not judged: the run goes on. It is
// called before anything else.
func (s *Harness) Tolerate() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tolerant, s.findings = true, make(map[string]Finding)
}

// find counts one. There are as many kinds as there are formats. s.mu is held.
func (s *Harness) addFinding(format string, args []any) {
	f := s.findings[format]
	if f.Count++; f.Count == 1 {
		f.First = fmt.Sprintf(format, args...)
	}
	s.findings[format] = f
}

// Findings are all of them, the most frequent first.
func (s *Harness) Findings() []Finding {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.SortedFunc(maps.Values(s.findings), func(a, b Finding) int {
		return cmp.Or(cmp.Compare(b.Count, a.Count), cmp.Compare(a.First, b.First))
	})
}
