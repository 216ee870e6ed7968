// Package moves carries out one node's part in the changes of placements. Package moveplan chooses
// them, package admin starts them, and the metadata records them.
//
// Suppose that a replica moves from node 2 to node 3, and node 1 leads. The Driver on node 1 adds
// the new replica as a learner, and the Throttle limits how fast it is sent the log. On node 3 the
// CopyReviewer and a CopyGuard keep that copy from filling the disk. Before the Driver gives up the
// old replica, it uses Verifications to have those that stay read their files back. It then reports
// the new members to the metadata, and the Retirer on node 2 deletes the old files.
//
// A rebuild is a move within one node. The rules for each step are in packages moverules and
// copyspace.
package moves
