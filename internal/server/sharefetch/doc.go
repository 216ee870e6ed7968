// Package sharefetch serves ShareFetch and ShareAcknowledge (KIP-932), by which the members of a
// share group receive and acknowledge records.
//
// The partition's leader owns the locks (package sharequeue). This package owns the share sessions,
// and reads the log on the connection's goroutine:
//
//	request → acknowledgments ─────────────────────────────→ commit ─┐
//	        → wait for a turn → read → describe → acquire ──→ commit ─┴→ trim → response
//
// A fetch waits at all partitions of its session. It takes the turns that they offer until it has
// enough records or its first delivery is committed, and responds once nothing is left to commit.
//
// sessions.go has the sessions, sessions_limits.go their limits, and call.go what both requests do.
// fetch.go decides which partition to ask, turn.go takes its turn, and read.go reads the turn's batches.
// describe.go finds the offsets that have records, and their keys. trim.go reduces the batches to the
// records that are needed, with decoded.go, and cache.go keeps them for the fetches of their other records.
// The partitions respond through inbox.go. lastattempts.go keeps other records away from a last attempt,
// and holder.go tells the partitions about the session's member.
//
// Invariants:
//
//  1. A session serves one request at a time, and only for the principal that has opened it.
//  2. When a session ends, every partition at which it may hold locks is told, after the session's
//     last request.
//  3. A delivery that the request has accepted is in its response. All others are returned to their
//     partitions as unsent.
//  4. An offset is described as a gap only if a read has proved that it has no record to deliver.
//  5. Once acknowledgments may have been proposed, their only error is NOT_LEADER_OR_FOLLOWER.
//  6. A request that waits for records holds none in memory.
//  7. A response has a record that it has not acquired only in a batch that cannot be decoded, that
//     the cache could not keep, or that is no larger than its acquired records without compression.
package sharefetch
