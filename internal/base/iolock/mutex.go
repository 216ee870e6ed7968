// Package iolock provides the mutex for critical sections that contain a disk operation.
//
// A disk operation can take any time, and so can the wait for such a mutex. The type marks these
// places. It also lets tests slow a disk in virtual time: testing/synctest advances its clock while
// a goroutine waits for a sync.Cond, but not while one waits for a sync.Mutex.
//
// Invariants:
//
//  1. A Mutex has at most one holder.
//  2. It passes to the waiters in their order of arrival.
package iolock

import (
	"sync"

	"github.com/oncemq/oncemq/internal/base/invariant"
)

// Mutex is a sync.Locker. The zero value is unlocked. It must not be copied after its first use.
type Mutex struct {
	mu       sync.Mutex
	handOver sync.Cond // signaled once for each waiter, which then holds the Mutex
	users    int       // the holder and the waiters
}

// Lock waits until the caller holds m.
func (m *Mutex) Lock() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.users++
	if m.users == 1 {
		return
	}
	if m.handOver.L == nil {
		m.handOver.L = &m.mu
	}
	m.handOver.Wait() // returns only after a Signal
}

// TryLock takes m unless it is held, and reports whether it did.
func (m *Mutex) TryLock() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.users > 0 {
		return false
	}
	m.users++
	return true
}

// Unlock releases m. It panics if m is not locked.
func (m *Mutex) Unlock() {
	m.mu.Lock()
	defer m.mu.Unlock()
	invariant.Check(m.users > 0, "unlock of an unlocked mutex")
	m.users--
	if m.users > 0 {
		m.handOver.Signal()
	}
}
