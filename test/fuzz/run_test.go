//go:build integration

package main

import (
	"strings"
	"testing"
	"time"
)

// TestRun fuzzes a passing, a failing and a missing target.
func TestRun(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, map[string]string{
		"go.mod": "module m\n\ngo 1.26\n",
		"p_test.go": `package m

import (
	"testing"
	"time"
)

func FuzzRight(f *testing.F) {
	f.Add(1)
	f.Fuzz(func(t *testing.T, n int) { time.Sleep(10 * time.Millisecond) })
}

func FuzzWrong(f *testing.F) {
	f.Add(1)
	f.Fuzz(func(t *testing.T, n int) {
		if n != 1 {
			t.Error("not one")
		}
	})
}
`,
	})
	// The fuzzing time includes the start of the worker. Only FuzzRight runs for all of its time,
	// and it sleeps to leave the CPU to other tests.
	right := target{".", "FuzzRight"}.run(t.Context(), dir, 10*time.Second, 1)
	if right.err != nil || right.executions == 0 || strings.Contains(right.String(), "\n") {
		t.Errorf("got %v", right)
	}
	wrong := target{".", "FuzzWrong"}.run(t.Context(), dir, time.Minute, 1)
	if wrong.err == nil || !strings.Contains(wrong.String(), "not one") || !strings.Contains(wrong.String(), "testdata/fuzz/FuzzWrong") {
		t.Errorf("got %v", wrong)
	}
	none := target{".", "FuzzNone"}.run(t.Context(), dir, time.Second, 1)
	if none.err == nil {
		t.Errorf("got %v", none)
	}
}
