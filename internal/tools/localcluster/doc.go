// Package localcluster runs a cluster of real brokers in this process, on loopback ports, and
// injects faults into it. Package oncemqtest, `oncemq dev` and `oncemq demo` are built on it.
//
// Each start of a node is a process: a broker with its own view of the disk and the network. A kill
// cuts the broker off from both and only then closes it, so that nothing of its shutdown reaches a
// client, a peer or a file.
//
// Invariants:
//
//  1. A node keeps its addresses and its data directory until Close. While it is down, connections
//     to it are refused.
//  2. A node has at most one process. The next one starts when the previous one has ended.
//  3. No method waits for a majority that cannot form, and Kill and Close wait for no other method.
//  4. No goroutine, file descriptor or temporary directory outlives Close or a failed Start.
package localcluster
