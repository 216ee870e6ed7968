// Package txncalls carries the calls between transaction coordinators and the leaders of their
// participants, and ends the open transactions that no coordinator will end.
//
// The calls are a leadercall.Protocol. None is repeated here, because every caller retries.
//
// Invariants:
//
//  1. An error is fatal only if the coordinator has returned it.
//  2. A marker succeeds without being written, and a transaction is aborted without asking its
//     coordinator, only if confirmed metadata lacks the partition or the coordinator was never
//     known.
package txncalls
