// Package statefile stores what a node must remember about its Raft groups outside their logs:
// which replicas exist, their terms and votes, how far each log is durable, and which changes are
// unfinished. In this package "group" always means a Raft group.
//
// Raft must make a vote durable before it sends it. When a node fails, thousands of groups vote at
// once, and a file for each would need thousands of syncs. So all groups append small records to
// one file and share its syncs. Open adds the records up to a table in memory, which answers all
// reads. For example:
//
//	replica         group 7 has replica A
//	vote            group 7 is in term 1 and has not voted
//	vote            group 7 has voted for A in term 2
//	recovery point  the log of group 7 is durable up to entry 40
//
// The third record makes the second obsolete. When the file has reached 1 MiB and three quarters of
// it are obsolete, the table is written to a new file, the next generation.
//
// A crash may tear the last records, which is harmless because nobody was told of them. Losing a
// synced record is not harmless: the replica could vote twice in one term. Open tells the two apart
// by later records and by the sync mark, a small file that says how far the state file was synced.
//
// The file also holds the intents that make changes of several steps safe (see Intent), and says
// which records of the write-ahead log (WAL) a restart must replay (see File.VoidWALRecords).
//
// # Invariants
//
//  1. Writing and recovery apply the same rules, so no record is written that Open would reject.
//  2. A crash leaves a prefix of the records, which includes all that were reported durable.
//  3. After a failed write or sync nothing more is written or reported durable. A full disk is the
//     exception: the same bytes are written at the same position later.
//  4. A new generation gets its name only when it is complete and durable.
package statefile
