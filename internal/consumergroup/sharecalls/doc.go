// Package sharecalls connects the leaders of partitions to the rest of the cluster, for their share
// groups.
//
// It is the sharequeue.Host of every partition (host.go): it joins and reports to the group's
// coordinator (position.go), has dead letters written (letters.go), and counts outcomes (stats.go).
// It also makes the leaders report regularly (maintain.go), and asks them about a group's progress
// (progress.go) and its held keys (holds.go). For the metrics, it asks the coordinators about the groups
// that have no state in a partition (listings.go), and finds the age of the oldest unfinished records
// (ages.go). The calls are a leadercall.Protocol. None is repeated here, because every caller retries.
//
// Invariants:
//
//  1. A partition gets exactly one result for each request, within a timeout even if a read hangs.
//  2. The result is "no position", upon which the partition deletes the group's state, only if the
//     coordinator has said so or __consumer_offsets is missing, and the metadata is confirmed.
//  3. Reports wait in no queue and have their own limits, so they never keep a join waiting for
//     longer than one call.
//  4. A node without share groups makes no call, except for a scrape of its metrics.
package sharecalls
