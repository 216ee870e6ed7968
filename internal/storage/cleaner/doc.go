// Package cleaner compacts a partition: it moves the newest record of each key from the Raft log
// into the compacted prefix, and removes the older ones from there.
//
// Run makes one pass. It reads no clock or setting and starts no goroutine.
//
//  1. It maps each key to its newest offset, from the clean point until the target or a full map
//     (keymap.go). The map holds salted hashes, so that a client cannot craft a collision.
//  2. It filters the prefix, oldest file first. An unchanged file stays, unless it is small and can
//     be merged with a neighbor (rewrite.go).
//  3. It filters the mapped part of the log into new files, each of which raises the clean point.
//
// A batch with more keys than the map holds is mapped in several rounds, each with its own step 2.
//
// A filtered batch keeps its base offset, base timestamp, term, producer and codec. An empty one is
// dropped, since some clients fail on a run of them.
//
// The batches of aborted transactions are neither mapped nor kept, so the prefix has only records
// that every consumer may read. Markers then say nothing, and go too.
//
// # Invariants
//
//  1. Only records below the target are removed. A record goes only because of a newer record of
//     its key below the target that is not aborted, because of the log start offset, as a tombstone
//     below the tombstone floor, or because it is aborted or a marker.
//  2. A tombstone goes only with or after all older records of its key, even if a pass fails or the
//     machine crashes: below the clean point no key occurs twice.
//  3. The newest record below the target stays, even if it is a marker or a tombstone below the
//     tombstone floor, or the log starts in an offset gap behind it, and a batch that keeps its
//     last record keeps its end. So consumers reach the end of the log. If that record is aborted
//     it goes, since its marker is still to come. A read that must stop before that marker ends
//     with a batch.NewGapMarker.
//  4. Records without a key, and batches that do not parse, stay unless they are aborted.
//  5. Once nothing is Due, the records from the log start offset depend only on the log, the target
//     and the tombstone floor, however the passes were cut. The files and their compression may
//     differ.
//  6. Besides the map, a pass holds a few copies of one batch, about 1 MiB of buffers, and the
//     aborted transactions of one read of the log.
//  7. The prefix has no aborted batch, and only its last batch can be a marker.
package cleaner
