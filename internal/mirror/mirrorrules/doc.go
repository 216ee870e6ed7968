// Package mirrorrules has the pure rules by which a copier reads fetch responses.
//
// A Converter turns the source's responses into a mirror's batches. Before it starts, a Tail finds
// the mirror's last record, and a LogComparison checks that the source has not diverged from it.
// Each of them names the offset to fetch next, and is given the response.
//
// Invariants:
//
//  1. A Converter's batches pass batch.CheckMirrored, and each starts where the one before it ends.
//  2. They have the source's committed records once and at their offsets, and no other record.
//  3. They cover an offset only if a stable batch of the source reaches it, or if the source's log
//     is empty and starts after it.
//  4. No input causes a panic.
package mirrorrules
