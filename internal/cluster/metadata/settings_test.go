package metadata

import (
	"math/rand/v2"
	"strings"
)

// change reads set=(name:value,...) unset=(name,...) replace=1.
func (s testCase) change() Change {
	c := Change{Replace: s.number("replace", 0) > 0}
	if text := s.text("set", ""); text != "" {
		c.Set = Settings{}
		for assignment := range strings.SplitSeq(text, ",") {
			name, value, _ := strings.Cut(assignment, ":")
			c.Set[name] = value
		}
	}
	if text := s.text("unset", ""); text != "" {
		c.Unset = strings.Split(text, ",")
	}
	return c
}

func randomChange(rng *rand.Rand) Change {
	c := Change{Replace: rng.IntN(4) == 0, Set: Settings{}}
	for range rng.IntN(3) {
		c.Set[string("xyz"[rng.IntN(3)])] = string("01\n"[rng.IntN(3)])
	}
	for range rng.IntN(3) {
		c.Unset = append(c.Unset, string("xyz"[rng.IntN(3)]))
	}
	return c
}
