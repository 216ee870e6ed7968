// Package mirror copies topics from another cluster into mirrors, and promotes mirrors. It is a
// client of both clusters and stores nothing. docs/design/mirroring.md has the design.
//
// A Copier has two parts. Its flow copies records: it checks a partition for divergence (check.go),
// and then streams it from the fetcher of the source's leader to the sender of the mirror's leader.
// Any error ends the stream, and the partition is checked again. A fetch session keeps the idle
// streams out of each fetch (session.go). The Copier's checkpointer runs once per interval: it
// surveys the topics and tells the flow which to copy (survey.go), notes a cut of the source, and
// commits the cut's offsets once the flow has reached it.
//
// Promote uses the same survey and check to find out whether anything is left to copy.
//
// Invariants:
//
//  1. The source is only read.
//  2. A stream fetches only under the leader epoch of its check.
//  3. Offsets are committed only after every mirror has reached high watermarks that were read after
//     them, and only up to those high watermarks.
//  4. A stopped partition keeps its records.
//  5. Memory is limited per broker, apart from a small amount for each partition and offset.
package mirror
