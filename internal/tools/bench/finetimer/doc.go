// Package finetimer sleeps with a precision of microseconds, for loads and delays that a benchmark
// must time exactly. A sleep never ends early, unless it fails.
package finetimer
