package nodetest

import (
	"errors"
	"runtime/debug"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
)

// Main runs the tests of a package, and fails if they leave a goroutine behind.
func Main(m *testing.M) {
	debug.SetGCPercent(400) // the simulated nodes have small heaps, and would be collected constantly
	goleak.VerifyTestMain(m)
}

// InBubble runs a test in virtual time, in parallel with other tests.
func InBubble(t *testing.T, test func(*testing.T)) {
	t.Parallel()
	synctest.Test(t, test)
}

// Advance lets virtual time pass and waits until all goroutines are idle.
func Advance(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// Eventually waits up to a minute for a condition, and returns how long it waited.
func Eventually(t testing.TB, what string, condition func() bool) time.Duration {
	t.Helper()
	start := time.Now()
	ticker := time.NewTicker(5 * time.Millisecond)
	defer ticker.Stop()
	for ; !condition(); <-ticker.C {
		if time.Since(start) > time.Minute {
			t.Fatalf("timed out waiting for: %s", what)
		}
	}
	return time.Since(start)
}

// MustSucceed ends the test if err is not nil.
func MustSucceed(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// WantErrorText ends the test unless err is of a kind and contains text.
func WantErrorText(t *testing.T, err, kind error, text string) {
	t.Helper()
	if !errors.Is(err, kind) || !strings.Contains(err.Error(), text) {
		t.Fatalf("error = %v, want %q with %q", err, kind, text)
	}
}
