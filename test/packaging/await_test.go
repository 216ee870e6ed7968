//go:build integration

package packaging_test

import (
	"testing"
	"time"
)

// await polls check until it returns nil. After a minute it fails the test with the last error.
func await(t *testing.T, what string, check func() error) {
	t.Helper()
	timeout := time.After(time.Minute)
	for {
		err := check()
		if err == nil {
			return
		}
		select {
		case <-timeout:
			t.Fatalf("%s: %v", what, err)
		case <-time.After(50 * time.Millisecond):
		}
	}
}
