// Package replicatest has the fakes that the tests of package raftgroup and of its state machines
// share. It imports none of those packages, so their internal tests can use it.
package replicatest

import (
	"sync"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/waittest"
)

// Limits of package raftgroup from which the tests of state machines derive their scenarios. The
// tests of raftgroup do not compile if they differ.
const (
	// CatchUpTimeout is how long a leader keeps obsolete segments for a follower.
	CatchUpTimeout = 10 * time.Minute
	// MaxMessageBytes limits the entries that Raft sends or applies at once.
	MaxMessageBytes = 1 << 20
)

// Clock is a raftgroup.Clock that moves only when Advance is called. It is safe for concurrent use.
type Clock struct {
	mu  sync.Mutex
	now time.Time
}

// NewClock returns a Clock set to the current time.
func NewClock() *Clock { return &Clock{now: time.Now()} }

// Now implements raftgroup.Clock.
func (c *Clock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.now
}

// Advance moves the clock forward by d.
func (c *Clock) Advance(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.now = c.now.Add(d)
}

// WaitFor polls ok until it returns true. It fails the test after 30 s.
func WaitFor(t testing.TB, ok func() bool) {
	t.Helper()
	waittest.Poller{Interval: time.Millisecond, Timeout: 30 * time.Second}.Until(t, "a condition", ok)
}
