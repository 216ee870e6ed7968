// Package leadercall calls the leader of a partition, on whichever node that is.
//
// Each node has one Hub. The Hub finds leaders, numbers calls, sends through a third node while a
// link is down, and hands what arrives to the feature that has registered for it.
//
// A feature describes its messages in a Protocol, and gets an Endpoint that makes and serves its
// calls. A call is a request and a reply, both one-way messages, which the transport combines into
// few writes. Local leaders get the request without encoding. The transport's own calls would not
// do: they have few slots, and calls that wait for other calls could take them all. An Endpoint
// repeats nothing, so its callers must retry.
//
// Two features have calls of another shape, and use the Hub without an Endpoint. Package keycalls
// asks many partitions with one message, and package deadletter uploads a batch in chunks.
//
// Invariants, of which a feature without an Endpoint must keep the first three itself:
//
//  1. Each call ends exactly once: within its timeout, and as soon as its leader is replaced.
//  2. A reply counts only for the call that caused it, even across restarts of the calling node.
//  3. Requests of one operation, or to one partition, never keep others from being admitted.
//  4. A message passes through at most one other node.
package leadercall
