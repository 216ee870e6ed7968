//go:build !soak

package e2e

import "testing"

// defaultParallelism may exceed the number of CPUs, because the tests mostly wait.
const defaultParallelism = 6

// tooSlow reports a missed latency or throughput limit. Timings depend on the machine's load, so
// they fail a test only with the soak tag.
func tooSlow(t *testing.T, format string, args ...any) {
	t.Helper()
	t.Logf("slow (fails with -tags integration,soak): "+format, args...)
}
