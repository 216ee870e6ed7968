// Package sim is a deterministic simulator for tests. It runs whole clusters of replicas on one
// goroutine in virtual time, injects faults, and checks the guarantees.
//
// A run is a function of its seed. One PCG source draws the cluster, its faults (Swarm) and every
// delay, and everything that happens is an event in one time-ordered queue. Product code runs only
// inside events: replicas and flushers are stepped, files are in memory (vfs/memfs), and the clock
// and network are simulated. Raft takes its jitter from crypto/rand, so the test must call
// cryptotest.SetGlobalRandom. The few blocking calls run on goroutines in a testing/synctest bubble
// and are awaited after each event.
//
// The path of a batch: a producer sends it with a delay to a node, which calls
// partition.Replica.Submit. Turns and flushes run as events, and Raft messages cross links with
// delay and loss. After the commit, the response returns with a delay and the producer records it
// in the history.
//
// A run has two phases. In the safety phase anything may fail, and every node eventually returns.
// In the liveness phase all faults are healed; every outstanding request must complete, and every
// partition must accept a new batch, within a time limit.
//
// With an even seed the replicas never move. With an odd one the simulated metadata group places
// them (cluster.go): nodes join and leave, Raft groups move, disks are emptied and return, and
// corruption is repaired. Faults are also aimed at each step of that (strike.go).
//
// Most seeds have a write-ahead log of small files, with faults aimed at its writes, checkpoints and
// replays (wal.go).
//
// In a third of the seeds, any call of a flusher may fail, or be the first of a period in which no
// write finds space (callfaults.go).
//
// Half of the seeds free removed files in steps, which rest while flushes are slow. Other programs
// read some of those files, and faults are aimed between the steps (freeing.go).
//
// With every fifth seed the partitions are compacted. Records have keys, and some are tombstones
// (compaction.go). Passes run step by step between the other events, with faults aimed at them, and
// cleaners pause while their nodes lead (cleaner.go).
//
// With two of seven seeds the partitions have idempotency keys. Producers repeat each other's
// messages (keyclient.go), the settings change under load, and faults are aimed at keys frames,
// flushes and merges (keyhost.go). A model decides every committed record again (keymodel.go).
//
// Half of those seeds have topic scope. Producers race the same keys into different partitions,
// partitions are added, and the scope changes (topic.go). Queries and replies are lost, late or
// misdirected, and writes of conflicts fail or hang (topichost.go).
//
// With every seventh seed, old and new clients also run transactions over all partitions, and
// zombies compete with their successors (txnclient.go). The coordinator's rules run on a model of
// their log (txncoordinator.go). Requests, joins and markers are lost, late or repeated, and
// markers are withheld beyond the timeout (txnconn.go, txnhost.go).
//
// The seeds above ShareSeeds also have share groups. Members accept, release, reject and renew
// records, stall and vanish (sharemember.go, sharesession.go). An operator resets and deletes offsets,
// and nodes lose their metadata lease (share.go). Joins, reports and writes of dead letters fail or
// are late (sharehost.go). Most groups are ordered, with few keys, a weak hash and little room for hints.
// The operator changes that setting, pauses groups, and retries and skips held keys (shareholds.go).
//
// Invariants, checked from outside the system:
//
//  1. Every acknowledged batch is stored at its offset, once and in order, and nothing else is
//     (package history).
//  2. Committed entries have the same index, term and bytes on all replicas and across restarts.
//  3. Every committed batch passes deduplication, has the next offset and carries its entry's term.
//     Every snapshot on every disk matches an independent replay of the log byte for byte.
//  4. A term has at most one leader.
//  5. Within one process, the term and the high watermark never decrease.
//  6. A batch whose predecessors are all acknowledged is never rejected for its sequence or epoch.
//  7. A read after ReadIndex sees everything that was acknowledged before it started.
//  8. No request is left waiting once the cluster is idle.
//  9. A replica goes offline, or a process exits, only because of an injected fault.
//  10. Idle Raft groups sleep, also while a node is down. Without any client they elect a new
//     leader, keep the ISR truthful and bring a returning replica up to date (sleep.go).
//  11. A replica that has sent a message or led is never created again, so lost state never votes.
//  12. No member of a Raft group has a tombstone, and no files are deleted without one.
//  13. The replicas that the metadata has given up never cost a voter set its majority.
//  14. A promoted learner, and a replica that installs a snapshot, has the log from its start. All
//     replicas and snapshots have the same members at an index, and no node has two votes.
//  15. A patch changes no intact byte.
//  16. After healing, every move and repair completes, and each node has only its wanted replicas.
//  17. A replica starts at most one membership behind its log, and forgets none in a clean stop.
//  18. A round commits only in its own term, a proof is a new entry, and no report of an old
//     revision is accepted.
//  19. A replica's prefix and segments cover all offsets from the committed log start offset.
//  20. A record is missing only for a newer one of its key below the committed target, or as a
//     tombstone below the committed floor. No value outlives its tombstone.
//  21. A fully cleaned prefix holds exactly the surviving records. After healing every tombstone
//     expires, and all replicas have the same digest.
//  22. A consumer that reaches the log end within delete.retention.ms gets the tombstone of every
//     deleted key whose value it got, whichever replicas it reads from (restorer.go).
//  23. A record is dropped exactly if its idempotency key is that of an earlier record of its batch,
//     or of a committed one at or above the key floor. With topic scope, that may be one that
//     another partition held after the batch was sent. Only the settings reject a batch.
//  24. A batch and its retries get one response, after the commit of its own entry. It names the
//     batch's offsets, those of its originals, or none.
//  25. A key lasts its window in virtual time, and less than two minutes more in log time, unless it
//     is evicted at dedup.keys.max when old enough, or its source changes. Settings never go back.
//  26. Every replica counts the same keys, and its runs hold exactly those up to its snapshots. The
//     counts of stored, duplicate, conflicting and unchecked records are those of the model.
//  27. A new joint configuration has both majorities without the nodes that are down for 2 s or more.
//  28. With topic scope, no partition adds a key that another holds. All others have called the key
//     free since its batch was sent, to the leader of the same term and under the same settings.
//  29. Only a leader replies to a query, and only if it has committed the query's settings.
//  30. A query or a lookup finds every key that was committed before it and still counts. What it
//     finds is committed, and on min.insync.replicas replicas.
//  31. With dedup.conflict=dead-letter, a conflict is stored before its batch is committed.
//  32. A healthy topic rejects no batch, even if its partitions race in lockstep. An outage costs a
//     partition one timeout, and rejects only the batches that depend on it (topicdrill.go).
//  33. A marker is sent and written only for a committed decision, which never changes, or to abort
//     a transaction that the coordinator's log has lost (txnmodel.go).
//  34. A transaction is open only in partitions that its coordinator lists. It lists each until
//     that has acknowledged the marker, and no entry of the transaction follows the acknowledgment.
//  35. No transaction opens before the previous one of its ID has all its markers.
//  36. A read_committed read from any replica and offset gives exactly the committed records, and
//     lists exactly its aborted transactions (txnreader.go).
//  37. Snapshots, checksums, aborted frames and last stable offsets match an independent replay,
//     and a partition without transactions has no such state. No producer expires in an open
//     transaction, and no compaction target passes one (txnlog.go).
//  38. A transaction is atomic and agrees with what its client was told. No pair of producer ID and
//     epoch is issued twice, and the current one is never fenced. Only an old client's batch can
//     get into a later transaction, and only if it was given up or its producer has expired.
//  39. After healing, every transaction ends without its client, and every ID can commit another.
//  40. A retry is never taken for another batch, even with new timestamps. Another batch with the
//     same sequences is never taken for a verified retry, and is stored only by its keys (reuse.go).
//  41. Share frames, snapshots and checksums match a replay with a record for each offset. Delivery
//     counts rise by one, and no more records are locked than the limit allows (sharelog.go).
//  42. A record is finished only if its lock's holder has accepted or rejected it, a last attempt was
//     sent and has failed, or it is gone. A failed record waits for its dead letter (sharerules.go).
//  43. A delivery, an accept, a reject, a reported start offset and the failure behind a dead letter
//     are committed before they are passed on. A record gets one confirmation.
//  44. A record has one lock, which lasts its duration. A last attempt is its session's only one.
//  45. No session gets records under a state ID that was replaced before it arrived, or from a node
//     with stale metadata. A partition's state IDs follow the coordinator's in order.
//  46. After healing, every lock expires, and new members finish every record without polling.
//  47. A removed file is shortened only once its removal is durable and it has no other reader. No
//     start finds such a file, and the space of all removed files is free in the end (freeing.go).
//  48. On a full disk, a removal frees its file at once, and an earlier one does so without a rest.
//  49. An ordered group delivers only a key's oldest unfinished record, and only once its predecessor's
//     finish is committed. A head finishes only by an accept or a skip, or if it is gone and has not
//     failed. A cursor counts its waiting records exactly, unless some were removed (shareorder.go).
//  50. A retry or a skip affects only the failure that it names, once, and is committed before its
//     response. A group changes its order only with nothing unfinished, and a paused one sends nothing.
//  51. A stored delay is neither shortened nor started again by a new leader.
package sim
