package harness

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
)

// Finding counts the tolerated violations of one kind.
type Finding struct {
	First string // message of the first one
	Count int
}

// Tolerate turns violations into findings, so that a broker can be measured without failing the
// run. Call it before any other method.
func (s *Harness) Tolerate() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tolerant, s.findings = true, make(map[string]Finding)
}

// addFinding counts a finding. Each format string is one kind. s.mu must be held.
func (s *Harness) addFinding(format string, args []any) {
	f := s.findings[format]
	if f.Count++; f.Count == 1 {
		f.First = fmt.Sprintf(format, args...)
	}
	s.findings[format] = f
}

// Findings returns all findings, most frequent first.
func (s *Harness) Findings() []Finding {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.SortedFunc(maps.Values(s.findings), func(a, b Finding) int {
		return cmp.Or(cmp.Compare(b.Count, a.Count), cmp.Compare(a.First, b.First))
	})
}
