package standing

import (
	"errors"
	"fmt"
)

// The verdicts that reject a process for good.
var (
	// ErrRetired means that another data directory has replaced this one.
	ErrRetired = errors.New("data directory was replaced")
	// ErrRemoved means that the node was removed from the cluster.
	ErrRemoved = errors.New("node was removed from the cluster")
	// ErrRestored means that the data directory is older than a peer has seen it.
	ErrRestored = errors.New("data directory was restored from an older copy")
	// ErrSuperseded means that two processes run as one node. It is also the kind of its refusal.
	ErrSuperseded = errors.New("another process runs as this node")
)

// ErrOtherDisk means that two data directories claim a node, and neither was admitted later.
var ErrOtherDisk = errors.New("a node id must not be reused with a different data directory")

// ErrOccupied means that a process must try again, because its predecessor may still be running.
var ErrOccupied = errors.New("another process of this node is connected")

// Directory describes a node's data directory, as it is known or as a process claims it to be.
type Directory struct {
	Disk [16]byte
	// Admitted orders the disks of a node: a higher one replaces a lower one.
	Admitted uint32
	// Sequence is a position in the state file: the highest that Process is known to have made
	// durable, or the one that Process has found at its start.
	Sequence, Process uint64
	// Removed is set if the node is known to have left the cluster.
	Removed bool
}

// Judge returns a nil verdict if a process may be the node. Otherwise verdict is one of the errors
// above, and reason has the details. Of two disks, the one admitted later counts, even if it is not
// known yet.
func Judge(node uint32, known, claimed Directory) (reason string, verdict error) {
	switch {
	case claimed.Admitted > known.Admitted:
	case known.Removed:
		return fmt.Sprintf("node %d was decommissioned", node), ErrRemoved
	case claimed.Disk != known.Disk && claimed.Admitted < known.Admitted:
		return fmt.Sprintf("node %d has disk id %x, which disk %x has replaced", node, claimed.Disk, known.Disk), ErrRetired
	case claimed.Disk != known.Disk:
		return fmt.Sprintf("node %d has disk id %x, but %x is expected: %v", node, claimed.Disk, known.Disk, ErrOtherDisk), ErrOtherDisk
	case claimed.Process != known.Process && claimed.Sequence < known.Sequence:
		return fmt.Sprintf("node %d started at state sequence %d, but had reached %d before", node, claimed.Sequence, known.Sequence), ErrRestored
	}
	return "", nil
}
