//go:build integration

package main

import (
	"errors"
	"maps"
	"testing"
)

func TestRowAcceptsOnlyListedExceptions(t *testing.T) {
	s := suite{client: "c", tests: "some", exceptions: map[string]string{"B": "it needs Docker"}}
	passed, skipped := testResult{verdict: testPassed}, testResult{verdict: testSkipped}
	const want = "| c 1.0 | some | 1 of 2 | `B`: it needs Docker |\n"
	if row, err := s.row("1.0", testResults{"A": passed, "B": skipped}); row != want || err != nil {
		t.Errorf("row = %q, %v, want %q", row, err, want)
	}
	for name, results := range map[string]testResults{
		"nothing passed":        {"B": skipped},
		"another is skipped":    {"A": passed, "B": skipped, "C": skipped},
		"another failed":        {"A": passed, "B": skipped, "C": {verdict: testFailed}},
		"the exception passed":  {"A": passed, "B": passed},
		"the exception is gone": {"A": passed},
	} {
		if _, err := s.row("1.0", results); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
}

func TestLibrdkafkaVerdicts(t *testing.T) {
	summary := func(state string) string { return "|\x1b[32m 0103_txn      |     " + state + " |   1.000s \x1b[0m|\n" }
	const cases = "[ do_test_a:1: x: PASS (0.10s) ]\n[ do_test_b:2: SKIP: old broker ]\n"
	for _, c := range []struct {
		output string
		exit   error
		want   map[string]verdict
	}{
		{summary("PASSED"), nil, map[string]verdict{"0103_txn": testPassed}},
		{summary("SKIPPED"), nil, map[string]verdict{"0103_txn": testSkipped}},
		{summary("PASSED"), errors.New("exit status 1"), map[string]verdict{"0103_txn": testFailed}},
		{"", nil, map[string]verdict{"0103_txn": testFailed}},
		{cases + summary("PASSED"), nil, map[string]verdict{"0103_txn/do_test_a:1: x": testPassed, "0103_txn/do_test_b:2": testSkipped}},
	} {
		results, got := make(testResults), make(map[string]verdict)
		results.addLibrdkafka("0103_txn", c.output, c.exit)
		results.dropParents()
		for name, r := range results {
			got[name] = r.verdict
		}
		if !maps.Equal(got, c.want) {
			t.Errorf("output %q, exit %v: verdicts = %v, want %v", c.output, c.exit, got, c.want)
		}
	}
}
