// Package txncoord runs the transaction coordinator. The leader of each partition of
// __transaction_state coordinates the transactional IDs that hash to it, and stores them in its
// log.
//
// Package txnrules decides everything, and package coordination runs one such state machine per
// partition. This package connects them to the node: it issues producer IDs, sends markers, and
// asks the other nodes before it expires IDs or counts downtime toward a timeout.
//
// The context of a request cancels the wait, but not the request. Errors are those of package txn,
// or else retriable, such as coordination.ErrLoading, ErrNotCoordinator and ErrDiskFull.
//
// Invariants:
//
//  1. A response or a marker is sent only after the records up to then are committed.
//  2. Reads, rejections and requests that write nothing also wait for a ReadIndex round.
//  3. txn.ErrDisabled is returned only by metadata that was confirmed after the request arrived.
//  4. A shard's goroutine never waits for a producer ID, a marker or another node.
//  5. An ID expires only by a cutoff that the other nodes have just confirmed.
package txncoord
