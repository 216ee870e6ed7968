//go:build integration

package extproducer

import "testing"

func TestParseReport(t *testing.T) {
	for line, want := range map[string]struct {
		number, offset int64
		text           string
		ok             bool
	}{
		"stored 3 40":          {3, 40, "", true},
		"stored 3 -1":          {3, -1, "", true},
		"failed 7 \"no luck\"": {7, -1, `"no luck"`, true},
		"stored 3":             {0, 0, "", false},
		"stored x 40":          {0, 0, "", false},
		"hello":                {0, 0, "", false},
		"":                     {0, 0, "", false},
	} {
		number, offset, text, ok := ParseReport(line)
		if ok != want.ok || ok && (number != want.number || offset != want.offset || text != want.text) {
			t.Errorf("%q: %d, %d, %q, %t", line, number, offset, text, ok)
		}
	}
}
