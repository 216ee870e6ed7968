package sim

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/statefile"
)

// errBitRot is the cause for a replica that failed to open.
var errBitRot = errors.New("injected bit rot")

// fill leaves the disk almost no space for a while. The process notices immediately or at a failed
// write.
func (n *node) fill() {
	w := n.world
	free, total, err := n.disk.Space(dataDir)
	if err != nil {
		return
	}
	used := total - free
	room := w.rng.Int64N(64 << 10)
	w.trace.add(w.now, "disk of node %d has %d bytes free", n.id, room)
	n.disk.SetCapacity(used + room)
	n.countBuffered(walBufferFull)
	if n.leads() {
		w.counts[leaderFull]++
	}
	n.full = n.full || w.chance(500)
	w.after(w.faultDuration(), n.freeDisk)
}

// freeDisk restores the disk's capacity.
func (n *node) freeDisk() {
	n.world.trace.add(n.world.now, "disk of node %d has space again", n.id)
	n.disk.SetCapacity(0)
	n.full = false
	n.refusing = false
}

// stall stalls the disk for a while. No I/O completes, but the process keeps running.
func (n *node) stall() {
	w := n.world
	if n.stalled {
		return
	}
	w.trace.add(w.now, "disk of node %d stalls", n.id)
	if n.leads() {
		w.counts[leaderStalled]++
	}
	n.stalled = true
	w.after(w.faultDuration(), n.unstall)
}

// unstall ends a stall.
func (n *node) unstall() {
	if !n.stalled {
		return
	}
	n.world.trace.add(n.world.now, "disk of node %d resumes", n.id)
	n.stalled = false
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

// rotTarget says which part of a replica to corrupt.
type rotTarget int

const (
	anyFile rotTarget = iota
	logTail
	oldestSnapshot
)

// rot corrupts one byte of a partition's replica. At most one replica per Raft group is corrupt, so
// the others remain a majority. Where replicas never move, the node must be down, and the byte is
// never repaired.
func (w *world) rot(n *node, spec *groupSpec, target rotTarget) {
	if !spec.on(n.id) || n.process != nil && target == anyFile && (!w.moving() || !w.chance(100)) || spec.corruptNode != 0 {
		return
	}
	id, name, size := n.durable(spec, target)
	if size == 0 || w.moving() && !w.mayRot(spec, id) {
		return
	}
	at := w.rng.Int64N(size)
	if target == logTail {
		at = size - 1 - at%400
	}
	if err := n.flip(name, at, 1<<w.rng.IntN(8)); err != nil {
		w.fail("corrupt %s: %v", name, err)
		return
	}
	w.trace.add(w.now, "node %d: corrupted byte %d of %s", n.id, at, name)
	spec.rotted[id] = true
	if w.moving() {
		spec.rot[id] = &flaw{file: name, at: at, durable: size}
	} else {
		spec.corruptNode = n.id
	}
}

// rotTail stops a deposed leader and corrupts entries that the other replicas may never have had.
func (w *world) rotTail(n *node, spec *groupSpec) {
	if !w.healed {
		n.stop()
		w.rot(n, spec, logTail)
	}
}

// durable picks a file of a replica and returns how many of its bytes are certainly durable.
// Corruption past that point may be mistaken for a torn write and truncated.
func (n *node) durable(spec *groupSpec, target rotTarget) (id raftid.Replica, name string, size int64) {
	state, _, err := statefile.Open(n.disk.KillClone(), dataDir, [16]byte{n.boot})
	if err != nil || !state.HasReplica(spec.group) {
		return 0, "", 0
	}
	recorded, _ := state.Group(spec.group)
	name, size = n.durableFile(spec, recorded.RecoveryPoint, target)
	return recorded.Replica, name, size
}

func (n *node) durableFile(spec *groupSpec, point seglog.RecoveryPoint, target rotTarget) (name string, size int64) {
	names, err := n.disk.List(spec.dir())
	if err != nil {
		return "", 0
	}
	var files []string
	for _, name := range names {
		if ext := filepath.Ext(name); ext == ".base" || ext == ".log" || target == anyFile && (ext == ".prefix" || ext == ".manifest" || ext == ".keys") {
			files = append(files, name)
		}
	}
	if len(files) == 0 {
		return "", 0
	}
	name = files[n.world.rng.IntN(len(files))] // the oldest files are not read at startup
	switch target {
	case logTail:
		name = files[len(files)-1]
	case oldestSnapshot:
		name = files[0]
	case anyFile:
	}
	if first, isLog := strings.CutSuffix(name, ".log"); isLog {
		var i raftid.Index
		if _, err := fmt.Sscanf(first, "%d", &i); err != nil || i > point.Segment {
			return "", 0
		}
		if i == point.Segment {
			return filepath.Join(spec.dir(), name), int64(point.Position)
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

// flip flips bits of one byte in a file.
func (n *node) flip(name string, at int64, bits byte) error {
	// An injected fsync failure is meant for the node.
	defer n.disk.FailSync(n.disk.PendingSyncError())
	n.disk.FailSync(nil)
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

// reread reads the whole log of a replica that is or was corrupt. Each entry must be the committed one
// or be reported as corrupt. The log may end with a deposed leader's entries that are not truncated
// yet.
func (w *world) reread(m *member) {
	spec := m.spec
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
		case m.expectedCorruption(err):
			w.counts[corruptAtRuntime]++
		case err != nil:
			w.fail("node %d group %d (corrupt replica): entry %d: %v", m.process.node.id, spec.group, i, err)
			return
		}
	}
}

// expectedCorruption reports whether err is corruption on the replica that rot corrupted.
func (m *member) expectedCorruption(err error) bool {
	return m.spec.corrupt(m.id) && raftlog.IsCorruption(err)
}

// corrupt reports whether rot has corrupted a replica.
func (p *groupSpec) corrupt(id raftid.Replica) bool {
	return p.corruptNode == nodeOf(uint64(id)) || p.rot[id] != nil
}

// replica returns a Raft group's running replica on a node, or nil.
func (w *world) replica(spec *groupSpec, id uint32) *member {
	if n := w.node(id); n != nil && n.process != nil {
		return n.process.replicas[spec.group]
	}
	return nil
}
