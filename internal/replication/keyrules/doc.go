// Package keyrules holds the rules for idempotency keys: which records of a batch are duplicates,
// and when a key stops counting. The package is pure: it uses no files, clocks or logging, and the
// caller supplies the secret and looks up the stored keys.
package keyrules
