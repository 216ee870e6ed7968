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
