// Package keyround holds the rules by which the partitions of a topic with dedup.scope=topic agree
// on which of them stores a new idempotency key. The package is pure, and package keydedup runs it.
//
// # A round
//
// Before a leader stores new keys, it adds them to a [Round]. From then on it has an intent for
// each. It sends them in a [Query] to the leaders of all other partitions. Each of those replies
// for every key with the first of these that applies:
//
//	the key is committed on min.insync.replicas   Stored
//	it is on fewer, and the ISR is too small      Unavailable
//	it is otherwise committed, or proposed        Busy, or Unavailable if the log has stalled
//	the leader has an intent, and a lower index   Busy
//	the leader has an intent, and a higher index  Free, and it cancels its intent
//	otherwise                                     Free
//
// Suppose that partitions 0 and 1 get the same key at once. Each records its intent before it asks,
// so at least one query meets the other's intent. If that of partition 0 does, partition 1 cancels.
// If that of partition 1 does, it gets Busy. Either way partition 1 ends its round, and finds the
// key stored in a later one. No leader keeps an intent while it waits for another intent, and the
// lowest partition waits only for proposals, so there is neither a deadlock nor a livelock.
//
// # Deposed leaders
//
// A reply counts if a majority has confirmed its sender since the query arrived. [Meetings] explains
// when an earlier confirmation is enough. It never is for Stored, because a record is dropped on the
// strength of that reply, and a successor may have lost the original in a forced recovery.
//
// # Invariants
//
//  1. A key is Free only if every other partition has said so in this round, and the intent has
//     lasted from before the first query until now.
//  2. A key is Stored only if a confirmed leader has committed it.
//  3. A round ends with its leader's term, and with any change of the settings.
//  4. A leader replies only if it has committed the query's keyrules.Agreement. So a new partition
//     stores no key before all others durably know that they must ask it.
//  5. An unconfirmed reply counts only if its sender was confirmed in both leaders' current terms,
//     and no successor of its sender has got a reply.
package keyround
