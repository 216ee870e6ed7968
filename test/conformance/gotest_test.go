//go:build integration

package main

import (
	"maps"
	"strings"
	"testing"
)

func TestReadTests(t *testing.T) {
	const events = `{"Action":"run","Test":"A"}
{"Action":"output","Test":"A","Output":"a\n"}
{"Action":"pass","Test":"A"}
{"Action":"output","Test":"B","Output":"b\n"}
{"Action":"fail","Test":"B"}
{"Action":"output","Test":"C","Output":"c\n"}
{"Action":"skip","Test":"C"}
{"Action":"run","Test":"D"}
{"Action":"output","Test":"D","Output":"d\n"}
{"Action":"output","Output":"ok\n"}
{"Action":"pass"}
`
	want := testResults{"A": {testPassed, "a\n"}, "B": {testFailed, "b\n"}, "C": {testSkipped, "c\n"}, "D": {testUnfinished, "d\n"}}
	if results, other := readTests(strings.NewReader(events)); !maps.Equal(results, want) || other != "ok\n" {
		t.Errorf("readTests = %v, %q, want %v and the last line", results, other, want)
	}
}

func TestDropParentsKeepsSubtestsAndFailures(t *testing.T) {
	passed, failed := testResult{verdict: testPassed}, testResult{verdict: testFailed}
	results := testResults{"A": passed, "A/x": passed, "A/x/y": passed, "B": failed, "B/x": passed, "C": passed}
	want := maps.Clone(results)
	delete(want, "A")
	if results.dropParents(); !maps.Equal(results, want) {
		t.Errorf("after dropParents: %v, want %v", results, want)
	}
}
