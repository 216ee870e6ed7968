//go:build integration

package harness

import (
	"slices"
	"testing"
)

func TestTolerateCountsViolations(t *testing.T) {
	s := New()
	s.Tolerate()
	s.Violate("%d times", 1)
	s.Violate("once")
	s.Violate("%d times", 2)
	if err := s.Err(); err != nil {
		t.Errorf("Err = %v, want nil", err)
	}
	select {
	case <-s.Violated():
		t.Error("Violated is closed after Tolerate")
	default:
	}
	if got, want := s.Findings(), []Finding{{"1 times", 2}, {"once", 1}}; !slices.Equal(got, want) {
		t.Errorf("Findings = %v, want %v", got, want)
	}
}
