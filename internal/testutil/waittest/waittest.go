// Package waittest polls for a condition that has no channel, such as the state of another process.
package waittest

import (
	"errors"
	"testing"
	"time"
)

// Poller checks a condition after each Interval, and ends the test after Timeout.
type Poller struct{ Interval, Timeout time.Duration }

// Await waits until check returns nil. A timeout reports the last error.
func (p Poller) Await(t testing.TB, what string, check func() error) {
	t.Helper()
	deadline := time.Now().Add(p.Timeout)
	for err := check(); err != nil; err = check() {
		if time.Now().After(deadline) {
			t.Fatalf("waited %v for %s: %v", p.Timeout, what, err)
		}
		<-time.After(p.Interval)
	}
}

// Until waits until done returns true.
func (p Poller) Until(t testing.TB, what string, done func() bool) {
	t.Helper()
	p.Await(t, what, func() error {
		if !done() {
			return errors.New("timed out")
		}
		return nil
	})
}
