// Package copyspace keeps the copies of replicas from filling the disk of the node that receives
// them. It has no clock, goroutine or I/O.
//
// A move, a rebuild, a replaced disk and a recovery all end in a new replica that copies its
// leader's log. A voter that has fallen far behind gets a copy too: it downloads the files of a
// snapshot while it still has its own. Whatever the cause, the replica asks the node's Gate before
// it takes more, and tells its leader that its disk is full while the Gate holds it.
//
// Stopping at the copy margin protects the producers, but is not enough for the copies. Ten copies of
// 10 GiB that share 60 GiB would all stop at 60%, and none would ever vote. So the node regularly
// passes its copies to Gate.Review, which lets six of them finish and holds the other four.
//
// The margin is there for the producers, so it makes no sense to hold a repair of a few bytes while
// they write megabytes. Repairs that are small beside the free space therefore go on within it.
package copyspace

import (
	"cmp"
	"slices"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/base/raftid"
)

// smallDivisor limits the repairs within the copy margin. Together they may lack at most the free
// space above the low-water mark divided by it.
const smallDivisor = 64

// Disk is the part of a diskspace.Monitor that a Gate reads.
type Disk interface {
	Margin() int64
	Within(bytes int64) bool
	CopyRoom() int64
}

// Copy is a local replica that gets a copy from its leader.
type Copy struct {
	Group raftid.Group
	// BytesLeft is what the replica has yet to store.
	BytesLeft int64
	// Measured means that BytesLeft is known. Otherwise it may be too low.
	Measured bool
	// Repair means that it takes the place of a lost replica.
	Repair bool
	// Download means that it is a voter that downloads a snapshot, and not a new replica.
	Download bool
}

// Waiting has the copies that do not fit, each with the bytes that must be freed for it and
// for those that come before it.
type Waiting map[raftid.Group]int64

// Gate decides which copies on a node may continue. Its methods do not block, and are safe for
// concurrent use.
type Gate struct {
	disk Disk
	last atomic.Pointer[division]
	// downloading is set if HoldsDownload has seen a download since the last Review.
	downloading atomic.Bool
}

// division says which of the copies do not fit in the room. It never changes.
type division struct {
	copies  []Copy
	room    int64
	waiting Waiting
	// small has the repairs that may go on within the copy margin, each with the bytes that it must
	// leave above the low-water mark. That stops one that grows before the next Review.
	small map[raftid.Group]int64
}

// NewGate returns a Gate that holds copies only at the copy margin until its first Review.
func NewGate(disk Disk) *Gate {
	g := &Gate{disk: disk}
	g.last.Store(&division{waiting: Waiting{}})
	return g
}

// HoldsNewReplica reports whether a replica that does not vote yet must take no more records.
func (g *Gate) HoldsNewReplica(group raftid.Group) bool {
	return g.Waiting()[group] > 0 || g.disk.Within(g.Kept(group, false))
}

// HoldsDownload reports whether a voter must take no more of a snapshot of which it lacks bytesLeft.
func (g *Gate) HoldsDownload(group raftid.Group, bytesLeft int64) bool {
	if bytesLeft == 0 {
		return false
	}

	g.downloading.Store(true)
	if g.Waiting()[group] > 0 {
		return true
	}
	kept := g.Kept(group, true)
	return g.disk.Within(kept) || bytesLeft > g.disk.CopyRoom()+g.disk.Margin()-kept
}

// Kept returns the bytes that a copy must leave free above the low-water mark.
func (g *Gate) Kept(group raftid.Group, votes bool) int64 {
	kept := g.disk.Margin()
	if votes {
		kept = g.halfMargin()
	}
	if less, small := g.last.Load().small[group]; small {
		return min(kept, less)
	}
	return kept
}

// halfMargin is the part of the copy margin that may be used for a while. A download may take it,
// because its install frees the voter's old files.
func (g *Gate) halfMargin() int64 { return g.disk.Margin() / 2 }

// HalfMarginUsed reports whether even the temporary files of a copy must not grow.
func (g *Gate) HalfMarginUsed() bool { return g.disk.Within(g.halfMargin()) }

// ReviewDue reports whether the Gate has seen a download since the last Review began. The metadata
// shows all other copies.
func (g *Gate) ReviewDue() bool { return g.downloading.Load() }

// Review divides the room among all copies on the node. Repairs come first, and then the copies that
// are closest to their end. It sorts copies in that order.
func (g *Gate) Review(copies []Copy) {
	g.downloading.Store(false)
	slices.SortFunc(copies, func(a, b Copy) int {
		return cmp.Or(cmp.Compare(a.rank(), b.rank()), cmp.Compare(a.BytesLeft, b.BytesLeft), cmp.Compare(a.Group, b.Group))
	})

	g.last.Store(g.divide(slices.Clone(copies), g.disk.CopyRoom()))
}

// divide gives the room to the copies that fit, in their order.
func (g *Gate) divide(copies []Copy, room int64) *division {
	d := &division{copies: copies, room: room, waiting: Waiting{}, small: map[raftid.Group]int64{}}

	// free is the space above the low-water mark that no copy has been given.
	free := func() int64 { return room + g.disk.Margin() }
	full := g.disk.Within(0)

	var held []Copy
	var smallBytes int64
	for _, c := range copies {
		switch {
		case c.BytesLeft <= room || c.Download && c.BytesLeft <= room+g.halfMargin():
			room -= c.BytesLeft
		case c.rank() == 0 && c.Measured && !full && smallBytes+c.BytesLeft <= free()/smallDivisor:
			smallBytes += c.BytesLeft
			room -= c.BytesLeft
			d.small[c.Group] = free() / 2
		default:
			held = append(held, c)
		}
	}

	for _, c := range held {
		room -= c.BytesLeft
		d.waiting[c.Group] = -room
	}
	return d
}

// Waiting returns the copies of the last Review that do not fit. The caller must not modify it.
//
// If space has been freed since, it divides the room again. The next Review can be seconds late,
// because the node first asks the leaders for their sizes, and a majority may need a held voter.
func (g *Gate) Waiting() Waiting {
	last := g.last.Load()
	if len(last.waiting) == 0 {
		return last.waiting
	}

	if room := g.disk.CopyRoom(); room > last.room {
		g.last.CompareAndSwap(last, g.divide(last.copies, room))
	}
	return g.last.Load().waiting
}

func (c Copy) rank() int {
	if c.Download || c.Repair {
		return 0
	}
	return 1
}
