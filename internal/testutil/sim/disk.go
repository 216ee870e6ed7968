package sim

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// errRotten is why a replica could not be opened.
var errRotten = errors.New("planted rot")

// fill leaves the disk little room, for a time. The process notices a little before or after.
func (n *node) fill() {
	w := n.world
	free, total, err := n.disk.Space(dataDir)
	if err != nil {
		return
	}
	used := total - free
	room := w.rng.Int64N(64 << 10)
	w.trace.add(w.now, "disk of %d has room for %d bytes", n.id, room)
	n.disk.SetCapacity(used + room)
	if n.leads() {
		w.counts[leaderFull]++
	}
	n.full = n.full || w.chance(500)
	w.after(w.away(), n.empty)
}

// empty gives the disk its room back.
func (n *node) empty() {
	n.world.trace.add(n.world.now, "disk of %d has room", n.id)
	n.disk.SetCapacity(0)
	n.full = false
}

// hang has the disk stand still, for a time: what is asked of it is not answered, and the process goes on as far as it can.
func (n *node) hang() {
	w := n.world
	if n.hung {
		return
	}
	w.trace.add(w.now, "disk of %d stands still", n.id)
	if n.leads() {
		w.counts[leaderHung]++
	}
	n.hung = true
	w.after(w.away(), n.goOn)
}

// goOn ends a hang.
func (n *node) goOn() {
	if !n.hung {
		return
	}
	n.world.trace.add(n.world.now, "disk of %d goes on", n.id)
	n.hung = false
	if n.process != nil {
		n.process.wake()
	}
}

// leads reports whether the node leads any group.
func (n *node) leads() bool {
	for _, spec := range n.world.groups {
		if m := n.world.leader(spec); m != nil && m.process.node == n {
			return true
		}
	}
	return false
}

// rot changes a byte of a replica of a partition whose node is down. One replica of a group is rotten at most, for good: a
// replica that is damaged is rebuilt by nobody here, and the others are a majority.
func (w *world) rot(n *node) {
	spec := w.partitions[w.rng.IntN(len(w.partitions))]
	if !spec.on(n.id) || n.process != nil || spec.rotten != 0 {
		return
	}
	name, size := n.durable(spec)
	if size == 0 {
		return
	}
	at := w.rng.Int64N(size)
	if err := n.flip(name, at, 1<<w.rng.IntN(8)); err != nil {
		w.fail("rot of %s: %v", name, err)
		return
	}
	w.trace.add(w.now, "node %d: byte %d of %s is rotten", n.id, at, name)
	spec.rotten = n.id
}

// durable draws a file of a replica, and says how many of its bytes are durable beyond doubt: what is wrong with others may
// be what a write has left that was interrupted, and is cut off.
func (n *node) durable(spec *groupSpec) (name string, size int64) {
	names, err := n.disk.List(spec.dir())
	state, _, err2 := raftlog.OpenState(n.disk.KillClone(), dataDir, [16]byte{n.boot})
	if errors.Join(err, err2) != nil {
		return "", 0
	}
	recorded, _ := state.Group(spec.group)
	mark := recorded.RecoveryPoint
	var files []string
	for _, name := range names {
		if ext := filepath.Ext(name); ext == ".base" || ext == ".log" {
			files = append(files, name)
		}
	}
	if len(files) == 0 {
		return "", 0
	}
	name = files[n.world.rng.IntN(len(files))] // the oldest ones are not read at a start
	if first, isLog := strings.CutSuffix(name, ".log"); isLog {
		var i seglog.Index
		if _, err := fmt.Sscanf(first, "%d", &i); err != nil || i > mark.Segment {
			return "", 0
		}
		if i == mark.Segment {
			return filepath.Join(spec.dir(), name), int64(mark.Position)
		}
	}
	name = filepath.Join(spec.dir(), name)
	f, err := n.disk.Open(name)
	if err != nil {
		return "", 0
	}
	size, err = f.Size()
	if errors.Join(err, f.Close()) != nil {
		return "", 0
	}
	return name, size
}

// flip changes bits of a byte of a file.
func (n *node) flip(name string, at int64, bits byte) error {
	f, err := n.disk.Open(name)
	if err != nil {
		return err
	}
	b := make([]byte, 1)
	_, err = f.ReadAt(b, at)
	b[0] ^= bits
	_, err2 := f.WriteAt(b, at)
	return errors.Join(err, err2, f.SyncData(), f.Close())
}

// reread reads all that the rotten replica of a partition holds: it is what is committed, or is said to be damaged. At the end there
// may be what a deposed leader has left, which nobody has cut off yet.
func (w *world) reread(spec *groupSpec) {
	m := w.replica(spec, spec.rotten)
	if m == nil {
		return
	}
	log := m.log.Segments()
	for i := log.FirstIndex(); i <= log.LastIndex() && spec.ledger.at(i) != nil; i++ {
		e, err := log.Entry(i)
		if err == nil && i > m.watched.seen && e.Term != spec.ledger.at(i).term {
			return
		}
		if err == nil {
			err = spec.ledger.committed(i, e)
		}
		switch {
		case m.excused(err):
			w.counts[rottenMet]++
		case err != nil:
			w.fail("node %d group %d, which is rotten: entry %d: %v", spec.rotten, spec.group, i, err)
			return
		}
	}
}

// excused reports whether an error is damage of a replica that is rotten.
func (m *member) excused(err error) bool {
	return m.spec.rotten == m.process.node.id && raftlog.IsCorruption(err)
}

// replica returns the replica of a group on a node, nil when there is none that runs.
func (w *world) replica(spec *groupSpec, id uint32) *member {
	if n := w.node(id); n != nil && n.process != nil {
		return n.process.replicas[spec.group]
	}
	return nil
}
