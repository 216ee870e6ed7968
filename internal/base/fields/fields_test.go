package fields

import (
	"math"
	"strings"
	"testing"
)

func TestInvalidFieldEndsTheInput(t *testing.T) {
	for name, c := range map[string]struct {
		read    func(*Reader) int
		valid   string // has the value 2, and is followed by two bytes
		invalid []string
	}{
		"enum":    {func(r *Reader) int { return r.Enum(0, 2) }, "\x02ab", []string{"", "\x03ab", "\x80ab"}},
		"natural": {func(r *Reader) int { return int(r.Natural()) }, "\x00\x00\x00\x00\x00\x00\x00\x02ab", []string{"\x00", strings.Repeat("\xff", 9)}},
		"count":   {func(r *Reader) int { return r.Count(1) }, "\x00\x00\x00\x02ab", []string{"\x00\x00\x00\x03ab", "\xff\xff\xff\xffab"}},
		"length":  {func(r *Reader) int { return r.Length(2) }, "\x00\x00\x00\x02ab", []string{"\x00\x00\x00\x03abc", "\x00\x00\x00\x02a"}},
		"number":  {func(r *Reader) int { return int(r.Number(math.MaxInt64)) }, "\x02ab", []string{"\x80", strings.Repeat("\xff", 9) + "\x01ab"}},
		"varint":  {func(r *Reader) int { return r.VarLength(2) }, "\x02ab", []string{"\x03abc", "\x02"}},
	} {
		r := NewReader([]byte(c.valid))
		if got := c.read(r); got != 2 || r.Done() || string(r.Span(2)) != "ab" || !r.Done() {
			t.Errorf("%s: %q is read as %d, and leaves %+v", name, c.valid, got, r)
		}

		for _, input := range c.invalid {
			r := NewReader([]byte(input))
			if got := c.read(r); got != 0 || r.Ok() || r.Done() || len(r.Src) > 0 {
				t.Errorf("%s: %q is read as %d, and leaves %+v", name, input, got, r)
			}
		}
	}
}
