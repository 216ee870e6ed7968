package harness

import (
	"io"
	"slices"
	"testing"
	"time"
)

func TestTolerateCountsViolations(t *testing.T) {
	s := New(io.Discard, time.Second, time.Second)
	s.Tolerate()
	s.Violate("%d times", 1)
	s.Violate("seldom")
	s.Violate("%d times", 2)
	if err := s.Err(); err != nil {
		t.Errorf("a violation: %v", err)
	}
	select {
	case <-s.Violated():
		t.Error("a violation ends what could go on")
	default:
	}
	if got, want := s.Findings(), []Finding{{"1 times", 2}, {"seldom", 1}}; !slices.Equal(got, want) {
		t.Errorf("found %v, want %v", got, want)
	}
}
