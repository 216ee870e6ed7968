// Package txncalls carries the calls between transaction coordinators and the leaders of their
// participants, and ends the open transactions that no coordinator will end.
//
// A call goes to the leader of one partition. It is a request and a reply, both one-way messages,
// which the transport combines into few writes. Local leaders get the request without encoding. The
// transport's own calls would not do: they have few slots, and joins that wait for markers could
// take those that the markers need. Nothing is repeated here, because every caller retries.
//
// Invariants:
//
//  1. Each call ends exactly once: within callTimeout, and as soon as its leader is replaced.
//  2. A reply counts only for the call that caused it, even across restarts of the calling node.
//  3. An error is fatal only if the coordinator has returned it.
//  4. Requests of one kind, or to one partition, never keep others from being admitted.
//  5. A marker succeeds without being written, and a transaction is aborted without asking its
//     coordinator, only if confirmed metadata lacks the partition or the coordinator was never
//     known.
package txncalls
