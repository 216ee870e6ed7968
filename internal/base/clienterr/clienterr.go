// Package clienterr marks the errors whose text is written for Kafka clients. The broker replaces
// the text of other errors in its responses, since it may name files, peers and Go internals.
//
// Invariants:
//
//  1. A marked error wraps no other error, so its text is all that a client learns from it.
package clienterr

import "fmt"

type marked struct{ text string }

func (e *marked) Error() string { return e.text }

// New returns a marked error with a formatted text. No argument may be an unmarked error.
func New(format string, args ...any) error { return &marked{fmt.Sprintf(format, args...)} }

// Is reports whether err itself, not an error that it wraps, came from New.
func Is(err error) bool {
	_, ok := err.(*marked)
	return ok
}
