// Package planner chooses the nodes to which replicas move: away from nodes that leave or are dead,
// for another replication factor, and for balance. It is pure, and its plans are deterministic.
//
// A plan is only a proposal. Package metadata validates each move again when it applies it, and
// rejects one whose partition has changed in between.
//
// Invariants:
//
//  1. A replica moves only to a node that is up, stays in the cluster and is below its partition
//     limit.
//  2. Only ChangeFactor changes the number of a partition's replicas.
//  3. Balance never puts a partition on fewer racks, and leaves alone those that are pinned, are
//     moving, or have a replica that is faulty or on a node that is down.
package planner
