package identityrules

import (
	"errors"
	"fmt"
	"slices"
	"time"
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

// Process fencing. If a data directory is copied, two processes can run as the same node, and each
// would vote and acknowledge entries on behalf of the other. A peer admits only the process it
// already knows, because the other's data is older. It identifies processes by their random process
// IDs, and uses two facts to distinguish a live process from the remains of a dead one:
//
//   - The admitted process was alive after any time that its pings and pongs echo. Its other frames
//     prove nothing: they may be delayed and arrive after it has died.
//   - Another process is alive if it continues a handshake that started after the first was
//     admitted.
//
// A newcomer therefore waits until the admitted process has echoed nothing for 3 s, which most
// likely means an unnoticed restart. If both are alive for rivalWait, the newcomer is fenced. A
// process that was replaced while frozen or partitioned is fenced when it returns, and so is its
// replacement, because it is then unknown whose data is correct. A process fenced by an identified
// peer stops participating. Votes and acknowledgments are messages, so it has no influence on any
// peer that rejects it.
//
// Fencing does not cover these cases:
//
//   - A copy starts while the original is running but partitioned from a peer. Different peers then
//     admit different processes, and both can count toward a majority.
//   - A copy starts after the original has stopped, as when a directory is restored from a backup.
//     It has lost later votes and entries. Only a peer that remembers a later state of the node
//     can tell it from a restart (Judge).
//   - Two machines resume from one memory image. They share a process ID and take over each other's
//     connections.
//
// So a data directory must never be restored to an older state or started twice.

const (
	// echoWait is how long the admitted process may echo nothing before another can take its place.
	echoWait = 3 * time.Second
	// rivalWait is how long two processes of a node must both run before the second is fenced.
	rivalWait = 5 * time.Second
	// formerMax is the number of most recent former process IDs kept per node. IDs are random, so
	// only a process that outlives that many restarts is mistaken for a new one.
	formerMax = 64
	// rivalsMax is the number of most recent rival processes kept per node.
	rivalsMax = 16
)

// Fence tracks which process is admitted as a node, and which others were or tried to be. Its times
// are those of the caller's clock, which must stand still while the caller is stalled.
type Fence struct {
	process    uint64         // the current or last admitted process; 0 if none
	alive      time.Duration  // when that process was last known to be alive
	generation int64          // rises whenever a process loses its place
	former     []event[int64] // replaced processes, each with the generation of its replacement
	// processes that dialed while another was admitted, each with the time of its first attempt
	rivals []event[time.Duration]
}

type event[T any] struct {
	process uint64
	at      T
}

func lookUp[T any](events []event[T], process uint64) (at T, found bool) {
	if i := slices.IndexFunc(events, func(e event[T]) bool { return e.process == process }); i >= 0 {
		return events[i].at, true
	}
	return at, false
}

// record appends an event, and drops the oldest beyond limit.
func record[T any](events []event[T], process uint64, at T, limit int) []event[T] {
	return append(slices.Delete(events, 0, max(0, len(events)+1-limit)), event[T]{process, at})
}

// Process returns the admitted process, or 0.
func (f *Fence) Process() uint64 { return f.process }

// Generation returns the value for Claim.Generation.
func (f *Fence) Generation() int64 { return f.generation }

// NoteAlive records that the admitted process was alive at the given time.
func (f *Fence) NoteAlive(at time.Duration) { f.alive = max(f.alive, at) }

// Admit gives the node's place to a process, which may have it already, or with 0 to none.
func (f *Fence) Admit(process uint64) {
	if process == f.process {
		return
	}
	if f.process != 0 {
		f.generation++
		f.former, f.rivals = record(f.former, f.process, f.generation, formerMax), nil
	}
	f.process, f.alive = process, 0
}

// Claim is a handshake that a process has continued.
type Claim struct {
	Node           uint32
	Known, Claimed Directory
	Generation     int64 // of the Fence when the handshake started
	Now            time.Duration
	Connected      bool // the admitted process has a connection
}

// Judge extends the function Judge by the verdicts ErrOccupied and ErrSuperseded. If it changes
// Process, the caller must disconnect the process that was admitted.
func (f *Fence) Judge(c Claim) (reason string, verdict error) {
	reason, verdict = Judge(c.Node, c.Known, c.Claimed)
	process := c.Claimed.Process
	switch replaced, former := lookUp(f.former, process); {
	case verdict != nil && !errors.Is(verdict, ErrRestored): // a second process may only look restored
		return reason, verdict
	case replaced > c.Generation: // replaced after the handshake started, so it may be dead
		return ErrOccupied.Error(), ErrOccupied
	case former:
		if replaced == f.generation { // fence only its direct replacement
			f.Admit(0)
			f.generation++ // the next process replaces neither, so neither can fence it
		}
	case !c.Connected || process == f.process || c.Now-f.alive >= echoWait:
		return reason, verdict
	case !f.contest(process, c.Now):
		return ErrOccupied.Error(), ErrOccupied
	}
	return fmt.Sprintf("node %d has two running processes, so its data directory may have been copied", c.Node), ErrSuperseded
}

// contest records an attempt by a rival. It reports whether both are running: the rival first tried
// at least rivalWait ago, and the admitted process was alive since.
func (f *Fence) contest(process uint64, now time.Duration) bool {
	since, known := lookUp(f.rivals, process)
	if !known {
		f.rivals = record(f.rivals, process, now, rivalsMax)
	}
	return known && f.alive > since && now-since >= rivalWait
}
