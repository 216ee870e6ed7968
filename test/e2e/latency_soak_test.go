//go:build soak

package e2e

import "testing"

// defaultParallelism runs one test at a time, so that tests do not affect each other's timings.
const defaultParallelism = 1

// tooSlow fails the test for a missed latency or throughput limit. The limits assume an otherwise
// idle machine.
func tooSlow(t *testing.T, format string, args ...any) {
	t.Helper()
	t.Errorf(format, args...)
}
