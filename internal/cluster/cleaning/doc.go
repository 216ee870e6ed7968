// Package cleaning rewrites a node's files in the background: it runs the passes of log compaction,
// and erases deleted records from the files that are still in use.
//
// Package expiry decides how far a log may be compacted, and package cleaner does one pass. This
// package decides which replica is next (pool.go), and keeps the work from hurting producers. A
// Room leaves them disk space, the node's pacing.Pacer leaves them time, and all passes together
// stay within log.cleaner.io.max.bytes.per.second.
package cleaning
