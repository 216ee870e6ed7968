//go:build integration

package main

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const sample = `package p

type list[T any] []T

var wide = 1 + 2

func (l *list[T]) holds(n int, whole bool) bool {
	for i := 0; i < len(*l); i++ {
		n--
	}
	if n == 0 || whole && !l.empty() {
		return true
	}
	switch {
	case l.empty():
		return n+1 >= max(3, n)
	case n > 1:
	}
	if l.empty() {
		return n-1 != 0
	}
	return n == 0
}

func (l list[T]) empty() bool { return len(l) <= 0 }
`

func TestMutantsOf(t *testing.T) {
	mutants, err := mutantsOf("p", "p.go", []byte(sample))
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, m := range mutants {
		got = append(got, m.key)
	}
	want := strings.Split(strings.TrimSpace(`
p wide: 1 + 2 => 0 + 2
p wide: 1 + 2 => 2 - 1
p (*list[T]).holds: i < len(*l) => i <= len(*l)
p (*list[T]).holds: i < len(*l) => i >= len(*l)
p (*list[T]).holds: n-- => n++
p (*list[T]).holds: n == 0 || whole && !l.empty() => ((n == 0) && (whole && !l.empty()))
p (*list[T]).holds: n == 0 => n != 0
p (*list[T]).holds: whole => !whole
p (*list[T]).holds: whole && !l.empty() => ((whole) || (!l.empty()))
p (*list[T]).holds: !l.empty() => l.empty()
p (*list[T]).holds: l.empty() => !l.empty()
p (*list[T]).holds: n+1 >= max(3, n) => n+1 > max(3, n)
p (*list[T]).holds: n+1 >= max(3, n) => n+1 < max(3, n)
p (*list[T]).holds: n+1 => n + 0
p (*list[T]).holds: n+1 => n - 1
p (*list[T]).holds: max(3, n) => min(3, n)
p (*list[T]).holds: n > 1 => n >= 1
p (*list[T]).holds: n > 1 => n <= 1
p (*list[T]).holds: l.empty() => !l.empty() #2
p (*list[T]).holds: n-1 != 0 => n-1 == 0
p (*list[T]).holds: n-1 => n - 0
p (*list[T]).holds: n-1 => n + 1
p (*list[T]).holds: n == 0 => n != 0 #2
p list[T].empty: len(l) <= 0 => len(l) < 0
p list[T].empty: len(l) <= 0 => len(l) > 0
`), "\n")
	if !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	changed := string(mutants[8].apply())
	if want := strings.Replace(sample, "whole && !l.empty()", "((whole) || (!l.empty()))", 1); changed != want {
		t.Errorf("got\n%s", changed)
	}
}

// A sample has the requested size, keeps the order, spans packages and depends only on the seed.
func TestSampleMutants(t *testing.T) {
	sampled := func(n int, seed uint64) (keys string) {
		byPackage := [][]*mutant{{{key: "a"}, {key: "b"}, {key: "c"}}, nil, {{key: "d"}, {key: "e"}}}
		sampleMutants(byPackage, n, seed)
		for _, m := range slices.Concat(byPackage...) {
			keys += m.key
		}
		return keys
	}
	seen := map[string]bool{}
	for seed := range uint64(200) {
		got := sampled(2, seed)
		if len(got) != 2 || got[0] >= got[1] || got != sampled(2, seed) {
			t.Fatalf("seed %d: samples %q and %q, want the same ordered pair", seed, got, sampled(2, seed))
		}
		seen[got] = true
	}
	if len(seen) != 10 {
		t.Errorf("got %d distinct pairs of five mutants, want 10", len(seen))
	}
	if got := sampled(0, 1) + sampled(5, 1) + sampled(9, 1); got != "abcdeabcde" {
		t.Errorf("got %q", got)
	}
}

func TestParseEquivalents(t *testing.T) {
	entries, err := parseEquivalents("# a comment\n\np f: a < b => a <= b\n\tThey are never\n\tequal.\np f: x\n\tWhy.\n")
	if err != nil || len(entries) != 2 || *entries[0] != (equivalent{"p f: a < b => a <= b", "They are never equal.", 3}) {
		t.Fatalf("got %v, %v", entries, err)
	}
	mutants := []*mutant{{key: "p f: a < b => a <= b"}, {key: "p f: y"}}
	unmatched := match(entries, "p", mutants)
	if len(unmatched) != 1 || unmatched[0].line != 6 || mutants[0].reason == "" || mutants[1].reason != "" {
		t.Errorf("unmatched = %v, mutants = %v", unmatched, mutants)
	}
	if unmatched := match(entries, "q", nil); len(unmatched) != 0 {
		t.Errorf("unmatched for another package = %v, want none", unmatched)
	}
	for _, wrong := range []string{"\treason\n", "p f: x\n", "p f: x\n\ty\np f: x\n\ty\n", "p f: x\n\t\n"} {
		if _, err := parseEquivalents(wrong); err == nil {
			t.Errorf("parseEquivalents(%q) succeeded, want an error", wrong)
		}
	}
}

func TestStages(t *testing.T) {
	got := stages("=== RUN   TestA\n--- PASS: TestA (0.10s)\n    --- PASS: TestA/sub (0.00s)\nnoise\n--- PASS: FuzzB (2.50s)\n--- PASS: TestC (0.00s)\nPASS\n", "x")
	if want := [][]string{{"-test.run", "^(TestA|TestC)$"}, {"-test.run", "x", "-test.skip", "^(TestA|TestC)$"}}; !slices.EqualFunc(got, want, slices.Equal) {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := stages("--- PASS: TestA (0.11s)\n", ""); len(got) != 1 || !slices.Equal(got[0], []string{"-test.run", ""}) {
		t.Errorf("got %q, want one stage", got)
	}
}

// Every entry in equivalent.txt must match a mutant. Only the command checks that the mutant is
// equivalent.
func TestEquivalentsMatchMutants(t *testing.T) {
	entries, err := readEquivalents(filepath.Base(equivalentFile))
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		_, packages, err := load(t.Context(), []string{"../../" + e.packageName()})
		if err != nil {
			t.Fatal(err)
		}
		mutants, err := packages[0].mutants()
		if err != nil {
			t.Fatal(err)
		}
		if unmatched := match([]*equivalent{e}, packages[0].name, mutants); len(unmatched) > 0 {
			t.Errorf("line %d matches no mutant: %s", e.line, e.key)
		}
	}
}
