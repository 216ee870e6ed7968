// Package keycalls carries the queries of package keyround to the leaders of a topic's partitions,
// and collects their replies. It finds and reaches the leaders through a leadercall.Hub.
//
// A call is one query message to each node that leads some of the partitions, and one reply message
// from each partition. Both are one-way messages, which the transport combines into few writes. The
// receiving node keeps no state for a call, so a partition that hangs holds nothing that another
// partition or topic needs. Local leaders get the query without encoding.
//
// Messages can be lost, and a node can fall silent. So the Router checks its open calls at short
// intervals: it gives up on a leader that has been replaced, and repeats a query that has had no
// reply for a second. Repeating is safe, because the caller keeps its intents until the call ends.
//
// Invariants:
//
//  1. Each call ends exactly once, at most checkInterval after keyround.Timeout.
//  2. A reply counts only for the call that caused it, even across restarts of the calling node.
//  3. The findings of a reply name distinct keys of its query, in order.
package keycalls
