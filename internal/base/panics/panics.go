// Package panics keeps a bug in the handling of one request from stopping a broker.
//
// A Guard runs work that changes no shared state, and turns its panic into an error. Such work must
// release its locks, memory and turns with defer. If it starts goroutines, it uses a Group, which
// brings their panics back to it. If a part of it does change shared state, that part defers
// invariant.NoPanic.
//
// Invariants:
//
//  1. A failed invariant ends the process, even if a caller such as net/http would recover it.
//  2. A Guard counts every panic that it contains, and logs them at a limited rate.
//  3. A nil Guard contains nothing. Tests have no Guard, so that no panic is hidden from them.
package panics

import (
	"fmt"
	"runtime/debug"
	"strings"
)

// Panic is a recovered panic. Passing it to panic continues it with its original stack.
type Panic struct {
	value string
	stack string
}

// String returns the value and the stack, which the runtime prints if p ends the process.
func (p *Panic) String() string { return p.value + "\n\n" + p.stack }

// Catch calls f and returns its panic, or nil. The caller must continue the panic, typically on the
// goroutine that waits for f. A failed invariant ends the process instead.
func Catch(f func()) (caught *Panic) {
	defer func() {
		switch value := recover().(type) {
		case nil:
		case *Panic:
			caught = value
		default:
			caught = &Panic{value: fmt.Sprint(value), stack: string(debug.Stack())}
			if caught.isFailedInvariant() {
				caught.endProcess()
			}
		}
	}()

	f()
	return nil
}

// isFailedInvariant also searches the stack, because a deferred function that panics in turn
// replaces the value.
func (p *Panic) isFailedInvariant() bool {
	return strings.HasPrefix(p.value, "BUG:") || strings.Contains(p.stack, "/invariant.Bug(")
}

// endProcess panics on a new goroutine, where nothing can recover. It does not return.
func (p *Panic) endProcess() {
	go func() { panic(p) }()
	select {}
}
