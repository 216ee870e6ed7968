// Command single injects faults into a single node under load. It checks that no acknowledged
// record is lost, duplicated or reordered, and that every acknowledged offset is correct.
//
//	go run ./test/chaos/single --fault kill
//	go run ./test/chaos/single --fault network
//	go run ./test/chaos/single --fault full-disk
//
// Idempotent producers write while a consumer tails the log. At the end the broker is restarted with
// SIGTERM, raw producers resend their recent batches, and the whole log is read back and checked
// with internal/tools/verify/history. Package chaos says when else a run fails.
//
// # Kills
//
// Raw producers keep up to five batches in flight, and resend those with an unknown outcome byte for
// byte. The broker gets SIGKILL at random points: under load, right after a response, while
// producers resend, during startup and during graceful shutdown. Segments are small, so that there
// are many snapshots to recover from. Meanwhile records are deleted, topics are created and deleted,
// and one partition gets a new producer for almost every batch, so that producers expire.
//
// After each restart every producer resends its last five batches per partition twice and requires
// the original offsets, unless it may have expired. It also requests a producer ID, which must be
// new. Deleted data must not reappear, and no more may be deleted than was requested.
//
// With --disk the disk is also filled for a moment, again and again. The broker must keep running
// and resume by itself.
//
// # Network
//
// The broker runs behind internal/tools/verify/faultproxy, which drops responses, closes connections
// in the middle of a frame, and delays and fragments traffic. franz-go, sarama, kcat (librdkafka)
// and, if listed in --clients, Apache Kafka's Java client produce small batches to the same three
// partitions. They retry forever, so a failed record is a violation. internal/tools/verify/wiretap
// also checks the log against every response, including the dropped ones.
//
// Every kind of fault must occur, and every client must resend a stored batch. A run with
// `--fault-rate 0` therefore fails.
//
// # Full disk
//
// franz-go and raw producers write to a small file system. Each round fills and frees it in one of
// three ways:
//
//	records  the producers fill it; consumed records are deleted (DeleteRecords)
//	topic    a second topic takes up to half and the producers the rest; that topic is deleted
//	ballast  an unrelated file takes all remaining space under load; the file is removed
//
// While the disk is full, a new batch must get KAFKA_STORAGE_ERROR (56), or REQUEST_TIMED_OUT (7)
// if it was accepted just before. A retry of a stored batch must get its offset, and all stored
// data must be readable. In every second round the broker is killed with SIGKILL and restarted.
// Once there is space, each producer must continue with its rejected batch, without a restart.
//
// The small file system is a tmpfs, so loss of the page cache is not tested. Mounting it needs
// Linux, and root or unprivileged user namespaces. Elsewhere, pass one with --dir.
package main

import "github.com/oncemq/oncemq/test/chaos/internal/chaos"

func main() { chaos.Main("single", parseFlags, run) }
