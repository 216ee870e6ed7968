//go:build integration

package main

import (
	"errors"
	"strings"
	"testing"
)

func TestCheckDetectsInvalidRecords(t *testing.T) {
	commitErr := errors.New("rebalance in progress")
	for _, x := range []struct {
		first  string // valid records received earlier
		err    error  // result of committing first
		second string
		want   string // the error, "" for none
	}{
		{"0 0 a,0 1 b", nil, "0 2 c,1 0 a", ""},
		{"0 0 a,0 1 b", nil, "0 1 b", "redelivered after its commit"},
		{"0 0 a,0 1 b", commitErr, "0 0 a,0 1 b,0 2 c", ""},
		{"0 0 a,0 1 b", errUnsupported, "0 0 a", ""},
		{"", nil, "0 0 a,0 2 c", "offset 2 came after 0"},
		{"", nil, "0 1 a", "not produced at that position"},
		{"", nil, "0 3 d", "not produced at that position"},
		{"", nil, "0 0", "want PARTITION OFFSET VALUE"},
	} {
		g := &group{session: &session{values: []string{"a", "b", "c"}}, got: make(map[position]bool), committed: make(map[position]bool)}
		if err := g.check(strings.FieldsFunc(x.first, isComma), x.err); err != nil {
			t.Errorf("%q: %v", x.first, err)
		}
		err := g.check(strings.FieldsFunc(x.second, isComma), nil)
		if x.want == "" && err != nil || x.want != "" && (err == nil || !strings.Contains(err.Error(), x.want)) {
			t.Errorf("%q after %q: got %v, want %q", x.second, x.first, err, x.want)
		}
		if g.commitUnknown != (x.err == errUnsupported) {
			t.Errorf("%v: commitUnknown = %t", x.err, g.commitUnknown)
		}
	}
}

func isComma(r rune) bool { return r == ',' }
