// Package invariant provides assertions that stay enabled in production.
//
// A failed assertion is a bug in OnceMQ. Bad input and disk failures are errors instead. The panic
// message starts with "BUG:" to distinguish it from other crashes.
package invariant

import "fmt"

// Check calls Bug unless ok. Arguments are formatted only on failure but are always boxed, so avoid
// arguments that allocate on hot paths.
func Check(ok bool, format string, args ...any) {
	if !ok {
		Bug(format, args...)
	}
}

// Bug panics with a message that starts with "BUG:". Call it on reaching a state that the caller's
// invariants rule out.
func Bug(format string, args ...any) {
	panic("BUG: " + fmt.Sprintf(format, args...))
}

// NoPanic is deferred to turn a panic into a failed invariant, which package panics never
// contains. It is for code that changes shared state on behalf of a request, because a panic may
// leave that state half changed. doing completes "panic while".
func NoPanic(doing string) {
	if value := recover(); value != nil {
		Bug("panic while %s: %v", doing, value)
	}
}
