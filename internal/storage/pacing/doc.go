// Package pacing keeps background work from delaying the syncs that clients wait for.
//
// A disk serves requests roughly in order, so a small sync waits for all that was queued before it.
// Background work therefore takes small steps, and rests between them while that is needed. A
// node's Pacer decides both from the durations of its small syncs. A Freer deletes large files in
// such steps.
//
// Invariants:
//
//  1. A Task rests for at most restPerWork times as long as it has worked, so it always finishes.
//  2. Nothing rests while no small sync is slow, or while the disk is nearly full.
//  3. A file is shortened only after its removal is durable, and only if it has no other name and
//     nobody else has it open. So neither a reader nor the next start sees a part of it.
//  4. Freer.Remove waits neither for a rest nor for another file.
package pacing
