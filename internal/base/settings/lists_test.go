package settings

import (
	"strings"
	"testing"
)

func TestThrottledReplicas(t *testing.T) {
	s, err := Topic(FollowerThrottledReplicas)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		value, canonical string
		listed           bool // replica 1:2
	}{
		{"", "", false},
		{" * ", "*", true},
		{"0:1, 01:2,", "0:1,1:2", true},
		{"11:2,1:22,2:1", "11:2,1:22,2:1", false},
		{strings.Repeat("7:7,", 1000), "*", true},
	} {
		got, err := s.Canonical(c.value)
		if listed := Throttles(got, 1, 2); err != nil || got != c.canonical || listed != c.listed {
			t.Errorf("%.20q: canonical = %q, %v, listed = %v; want %q, %v", c.value, got, err, listed, c.canonical, c.listed)
		}
	}
	for _, value := range []string{"1", "1:", "*,0:1", "a:b", "-1:1", "0:1:2"} {
		if s.Validate(value) == nil {
			t.Errorf("%q was accepted", value)
		}
	}
}
