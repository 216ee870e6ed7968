// Package keyrules holds the rules for idempotency keys: which records of a batch are duplicates,
// and when a key stops counting. The package is pure: it uses no files, clocks or logging, and the
// caller supplies the secret and looks up the stored keys.
//
// # Data flow
//
// A [Scheme] turns a batch into [Keys], off the partition's goroutine. If the sequence rules of
// package dedupe would append the batch, the leader calls these methods of its pending [State]:
//
//  1. [State.Reconfigure] and [State.ClockDue], which say whether a settings entry or a clock
//     entry must come first.
//  2. [State.Decide], which finds the duplicates.
//  3. [State.Admit]. After an eviction the batch is decided again, because the key floor has risen.
//
// It then proposes a keys frame and the batch, without its duplicates ([Rewrite]), or a
// [Duplicates] frame if no record is left. Every replica applies the entries with [State.Apply],
// [State.Expire] and [State.AddKeys], and decides nothing again. A State depends only on these
// entries, so equal logs give equal states and equal encodings.
//
// # Comparing payloads
//
// A checksum in each row tells a conflict from a duplicate (checksum.go). [Codecs.CompareRetry] and
// [Digest] tell a producer's retry from another batch with the same sequences.
//
// # Time
//
// A key has the log time of the clock entry before its batch, which is less than a minute old.
// Keys are grouped into spans of at most one minute of such times. A span expires once its latest
// time is a minute more than the window ago. So a key lasts at least the window, and less than two
// minutes more.
//
// # Invariants
//
//  1. A record is dropped only if its fingerprint is that of an earlier record of its batch, or of
//     a stored record at or above the key floor.
//  2. A response names the offsets of the records' originals, or negative ones.
//  3. The key floor falls only with a [Learned] that has the keys in between. It passes a key only
//     if the key is older than the window, is evicted, or was stored before the last change of
//     dedup.by or dedup.header, or on a mirror of dedup.header.match.
//  4. No key is evicted that is younger than dedup.window.min.ms.
//  5. A leader proposes no settings from older metadata than those in its log.
package keyrules
