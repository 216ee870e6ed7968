// Package keyindex stores the idempotency keys of a partition.
package keyindex
