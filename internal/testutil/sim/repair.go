package sim

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

// patchAttempts is how often patching fails before a replica is rebuilt.
const patchAttempts = 3

// flaw is a corrupt byte of a replica that is to be repaired.
type flaw struct {
	file string
	at   int64
	// durable is how many bytes of the file were durable.
	durable  int64
	failures int // of patches
}

// mayRot reports whether a partition can repair the corruption of a node's replica, whatever is
// hit: the others are intact, and a majority.
func (w *world) mayRot(spec *groupSpec, id raftid.Replica) bool {
	return id != 0 && id == w.replicaOn(spec, nodeOf(uint64(id))) && !w.rotten(spec) && !w.placement(spec).Repairing()
}

// rotten reports whether a replica without a tombstone is corrupt.
func (w *world) rotten(spec *groupSpec) bool {
	return slices.ContainsFunc(w.placement(spec).Live, func(id raftid.Replica) bool { return spec.rot[id] != nil })
}

// repair periodically patches the corrupt replicas, and has those rebuilt that it cannot patch.
func (p *process) repair() {
	w := p.node.world
	p.later(w.between(100*time.Millisecond, 2*time.Second), func() {
		p.repair()
		for _, spec := range w.partitions {
			recorded, _ := p.state.Group(spec.group)
			if f := spec.rot[recorded.Replica]; f != nil && !p.node.stalled && !p.broken {
				p.check(p.repairReplica(spec, recorded.Replica, f))
			}
			if m := p.replicas[spec.group]; m != nil && m.partition.Status().LostEntries && w.ledWithoutCorruption(spec, m.id) {
				w.command(&metadata.Rebuild{PartitionID: spec.id(), Replica: m.id}, nil)
			}
		}
	})
}

func (p *process) repairReplica(spec *groupSpec, id raftid.Replica, f *flaw) error {
	w, m := p.node.world, p.replicas[spec.group]
	if m == nil && p.unopened[spec.group] == nil {
		return nil
	}
	if m != nil && m.scrub() {
		w.trace.add(w.now, "node %d g%d: replica %x is intact", p.node.id, spec.group, id)
		w.reread(m)
		delete(spec.rot, id)
		return nil
	}
	if f.failures >= patchAttempts && w.ledWithoutCorruption(spec, id) {
		w.counts[rebuildsAsked]++
		w.command(&metadata.Rebuild{PartitionID: spec.id(), Replica: id}, nil)
	}
	f.failures++
	w.strike(p, spec, stepPatch)
	before := p.node.read(f.file)
	patched, err := p.patch(spec, id)
	w.trace.add(w.now, "node %d g%d: patched %d entries and %d snapshots: %v", p.node.id, spec.group, patched.Entries, patched.Snapshots, err)
	w.counts[entriesPatched] += patched.Entries
	w.counts[snapshotsPatched] += patched.Snapshots
	w.checkPatched(f, before, p.node.read(f.file))
	switch {
	case errors.Is(err, errSync):
		return err
	case m == nil || m.partition.Status().Offline != nil:
		if err := p.closeReplica(spec); err != nil || p.broken {
			return err
		}
		return p.openReplica(spec, id)
	}
	p.scheduler.Wake(spec.group) // a corrupt leader transfers its leadership
	m.wake()
	return nil
}

// patch patches a replica, open or not, from the other nodes.
func (p *process) patch(spec *groupSpec, id raftid.Replica) (raftlog.Patched, error) {
	lenders, m := p.lenders(spec), p.replicas[spec.group]
	if m == nil {
		return raftlog.Patch(context.Background(), p.logConfig(spec, id), p.unopened[spec.group], lenders, nil)
	}
	patched, err := m.log.Patch(context.Background(), lenders)
	for _, s := range m.log.Segments().Segments() {
		if errors.Is(err, errSync) || m.log.ScrubSnapshot(s.First, unpaced) == nil {
			continue
		}
		if err = m.log.PatchSnapshot(s.First, lenders); err == nil {
			patched.Snapshots++
		}
	}
	return patched, err
}

// checkPatched checks that a patch has changed no intact byte of a corrupt file.
func (w *world) checkPatched(f *flaw, before, after []byte) {
	if filepath.Ext(f.file) != ".log" {
		return // member.checkSnapshots checks a snapshot
	}
	for i, b := range before[:min(int64(len(before)), f.durable)] {
		if int64(i) != f.at && (i < len(after) && after[i] != b || i >= len(after) && b != 0) {
			w.fail("a patch of byte %d of %s has changed byte %d", f.at, f.file, i)
			return
		}
	}
}

func unpaced(int) error { return nil }

// scrub reads all files of the replica, and reports whether they are intact and it is online.
func (m *member) scrub() bool {
	intact, log := m.partition.Status().Offline == nil, m.log.Segments()
	log.VerifyCorrupt(context.Background())
	for _, s := range log.Segments() {
		intact = errors.Join(log.Scrub(s.First, unpaced), m.log.ScrubSnapshot(s.First, unpaced)) == nil && intact
	}
	_, err := m.log.Prefix().ScrubManifest() // it rewrites a corrupt one
	m.process.check(err)
	return intact && err == nil && m.log.Prefix().Verify(nil) == nil && len(log.CorruptSegments()) == 0
}

var errUnreachable = errors.New("node is unreachable")

// lenders returns the other nodes' replicas of a Raft group, whether they are open or corrupt.
func (p *process) lenders(spec *groupSpec) (lenders []raftlog.Lender) {
	w := p.node.world
	for _, at := range w.rng.Perm(len(w.nodes)) {
		other := w.nodes[at].process
		if other == p || !p.reaches(other) || other.node.stalled || !other.state.HasReplica(spec.group) {
			continue
		}
		recorded, _ := other.state.Group(spec.group)
		cfg := other.logConfig(spec, recorded.Replica)
		lend := raftlog.NewSalvage(cfg).Lend
		if m := other.replicas[spec.group]; m != nil {
			lend = m.log.Segments().Lend
		}
		lenders = append(lenders, raftlog.Lender{
			Entries: func(from raftid.Index, skip int) ([]byte, error) {
				if w.fault(w.swarm.Loss) {
					return nil, errUnreachable
				}
				loan, err := lend(from, skip)
				if err != nil {
					return nil, errors.New(err.Error()) // only its text crosses the network
				}
				return loan, nil
			},
			Snapshot: func(index raftid.Index, skip int) ([]byte, error) { return raftlog.LendSnapshot(cfg, index, skip) },
		})
	}
	return lenders
}

// ledWithoutCorruption reports whether an intact replica leads, with a majority in sync that does
// not include the given one.
func (w *world) ledWithoutCorruption(spec *groupSpec, id raftid.Replica) bool {
	m := w.leader(spec)
	if m == nil || spec.rot[m.id] != nil {
		return false
	}
	others := slices.DeleteFunc(slices.Clone(m.raft.Leadership().InSync), func(other raftid.Replica) bool { return other == id })
	return len(others) > len(w.placement(spec).Voters)/2
}

// read returns the content of a file, or nil if it does not exist.
func (n *node) read(name string) []byte {
	f, err := n.disk.Open(name)
	if err != nil {
		return nil
	}
	size, err := f.Size()
	b := make([]byte, size)
	if size > 0 {
		_, err = f.ReadAt(b, 0)
	}
	if err = errors.Join(err, f.Close()); err != nil {
		n.world.fail("node %d: read %s: %v", n.id, name, err)
	}
	return b
}
