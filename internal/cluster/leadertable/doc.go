// Package leadertable tracks the leader and ISR of every partition in the cluster, so that any
// node can respond to a Metadata request.
//
// A Table is fed by the node's own replicas (ApplyLocal) and by the rows that peers send about the
// Raft groups that they lead (ParseRows, ApplyRemote). The package does no I/O: the node waits on
// Pending, encodes the result of TakeUnsent and sends it. Each node also reports which of its own
// replicas are corrupt or offline (SetFaults).
//
// Invariants:
//
//  1. The table is only a hint. A client that it misdirects gets an error from the node that it
//     contacts. Only the protection of old transactional clients from delayed requests is weaker
//     while the table is outdated (docs/design/transactions.md).
//  2. A higher term wins, so a partition's leader epoch never decreases while the node runs.
//  3. A term has at most one leader, and within the term that leader's own reports win, both that
//     it leads and that it has stepped down.
//  4. A node sends only rows that name one of its own replicas as the leader, or no leader.
//  5. Leadership never names a leader that has no replica of the partition.
//  6. The table has at most rowsMax rows, whatever peers send.
package leadertable
