package sim

import (
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/wal"
)

// A disk with a capacity (node.fill) rarely fails a flush. It refuses only a write that needs a new
// page, so hardly ever one of an index or of the WAL, and the node mostly stops accepting batches
// before that. The faults here strike single calls of the flushers instead, whatever their file.

// Counters of the faults of single calls that some seeds must reach.
const (
	callFailed       = "calls of a flusher that failed"
	refusedWAL       = "writes of the WAL without space"
	refusedSegment   = "writes of a segment without space"
	refusedIndex     = "writes of an index without space"
	refusedState     = "writes of the state file without space"
	refusedOther     = "writes of other files without space"
	refusedWithTurns = "writes without space while flushes take turns"
)

var callSituations = []string{callFailed, refusedWAL, refusedSegment, refusedIndex, refusedState, refusedOther, refusedWithTurns}

// flushFaults draws Swarm.FlushFaults. It has its own source, and so leaves the other seeds alone.
func (s *Swarm) flushFaults(seed uint64) {
	d := drawer{rand.New(rand.NewPCG(seed, 8))}
	if d.IntN(3) == 0 {
		s.FlushFaults = 1 + d.IntN(10)
	}
}

// callFaults is an errfs.Injector for all files of a process.
type callFaults struct{ process *process }

// Inject implements errfs.Injector.
func (f callFaults) Inject(op errfs.Op) error {
	if err := f.process.injectDirectFault(op); err != nil {
		return err
	}

	n, w := f.process.node, f.process.node.world
	needsSpace := slices.Contains([]errfs.Kind{errfs.OpCreate, errfs.OpWrite, errfs.OpAllocate}, op.Kind)
	changes := needsSpace || slices.Contains([]errfs.Kind{errfs.OpTruncate, errfs.OpRename, errfs.OpRemove, errfs.OpSyncDir}, op.Kind)

	switch {
	case n.refusing && needsSpace:
		return n.refuse(op)
	case w.swarm.FlushFaults == 0 || !f.process.wal.stepping || !changes || !w.fault(w.swarm.FlushFaults):
		return nil
	case w.chance(100):
		w.trace.add(w.now, "node %d: %s of %s fails", n.id, op.Kind, op.Path)
		w.counts[callFailed]++
		return errfs.ShortWrite(w.rng.IntN(100), errSync).Inject(op)
	case !needsSpace:
		return nil
	}

	// As on a copy-on-write file system, even overwriting needs space from here on. The fault is
	// often so short that the leader stays, and its next appends find the flush parked.
	w.trace.add(w.now, "disk of node %d has no space from the %s of %s on", n.id, op.Kind, op.Path)
	n.refusing = true
	w.after(w.between(0, min(w.faultDuration(), time.Second)), n.freeDisk)
	return n.refuse(op)
}

func (callFaults) String() string { return "faults of single calls" }

// refuse returns the error of a call that finds no space.
func (n *node) refuse(op errfs.Op) error {
	w := n.world
	w.counts[refusedIn(op.Path)]++
	w.countIf(refusedWithTurns, w.swarm.RoundBytes > 0)
	return errfs.ShortWrite(w.rng.IntN(2)*w.rng.IntN(100), syscall.ENOSPC).Inject(op)
}

// refusedIn returns the counter for a file.
func refusedIn(path string) string {
	switch {
	case strings.Contains(path, "/"+wal.DirName+"/"):
		return refusedWAL
	case filepath.Ext(path) == ".log":
		return refusedSegment
	case filepath.Ext(path) == ".idx":
		return refusedIndex
	case filepath.Dir(path) == dataDir:
		return refusedState
	}
	return refusedOther
}
