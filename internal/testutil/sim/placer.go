package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/moverules"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// A process follows its own metadata, however old, with the decisions of package moverules. A real
// node also waits for current metadata after a start, and its peers reject a retired disk. Neither
// is simulated, since safety must not depend on them.

// followMetadata periodically opens and retires replicas, and starts the rounds of those that lead.
func (p *process) followMetadata() {
	w := p.node.world
	p.later(w.between(10*time.Millisecond, 150*time.Millisecond), func() {
		p.followMetadata()
		view := p.replicas[0].metadata.View()
		if view.DiskRetired(p.node.volume.id) {
			w.counts[disksExpelled]++
			p.node.crash(p)
			return
		}
		for _, m := range p.ordered() {
			m.beginRound(view)
		}
		if !p.node.stalled && !p.broken {
			p.check(p.placeAll(view))
		}
	})
}

func (p *process) placeAll(view *metadata.View) error {
	var errs []error
	for _, spec := range p.node.world.partitions {
		if err := p.place(view, spec); errors.Is(err, errSync) {
			return err
		} else if err != nil {
			errs = append(errs, err)
		}
	}
	return errors.Join(append(errs, p.sweepAside(view))...)
}

// check handles the error of a task that changes files. After a full disk the task is repeated.
func (p *process) check(err error) {
	switch {
	case errors.Is(err, errSync):
		p.fatal(err)
	case err != nil && !errors.Is(err, vfs.ErrDiskFull) && !errors.Is(err, syscall.ENOSPC):
		p.node.world.fail("node %d: %v", p.node.id, err)
	}
}

// place takes the next step towards the replica that the view has for this node.
func (p *process) place(view *metadata.View, spec *groupSpec) error {
	n, w := p.node, p.node.world
	placement, _ := view.Placement(spec.id())
	want := moverules.LocalReplica(placement, int32(n.id), n.volume.admitted)
	recorded, _ := p.state.Group(spec.group)
	replayed := p.replicas[0].metadata.Applied() >= p.replayTo
	switch {
	case recorded.Live && recorded.Replica != want:
		return p.retire(spec, recorded.Replica, moverules.FateOf(view, spec.id(), recorded.Replica))
	case p.replicas[spec.group] != nil || p.unopened[spec.group] != nil:
		return nil
	case recorded.Live && (replayed || p.state.HasReplica(spec.group)):
		return p.openReplica(spec, want)
	case want != 0 && moverules.MayCreate(want, recorded.Replica, recorded.Live):
		w.trace.add(w.now, "node %d g%d: creates replica %x", n.id, spec.group, want)
		w.strike(p, spec, stepCreate)
		return p.openReplica(spec, want)
	case recorded.Live || want != 0:
		w.counts[staleMetadata]++
	default:
		if _, err := n.disk.List(spec.dir()); err == nil { // an interrupted creation
			return raftlog.DeleteGroups(context.Background(), []raftlog.Config{p.logConfig(spec, 0)})[0]
		}
	}
	return nil
}

// openReplica opens or creates a replica in a running process.
func (p *process) openReplica(spec *groupSpec, id raftid.Replica) error {
	m, err := p.load(spec, id)
	if m == nil {
		return err
	}
	defer m.wake()
	return m.open()
}

// closeReplica closes the replica of a Raft group, if it is open.
func (p *process) closeReplica(spec *groupSpec) error {
	delete(p.unopened, spec.group)
	m := p.replicas[spec.group]
	if m == nil {
		return nil
	}
	for worked := true; worked; m.watch() {
		worked = p.flushers.Step()
		worked = m.step() || worked
	}
	m.closed = true
	err := m.close()
	delete(p.replicas, spec.group)
	p.wake()
	return err
}

// retire carries out the fate of a replica, and checks that no member of a Raft group loses its
// files.
func (p *process) retire(spec *groupSpec, id raftid.Replica, fate moverules.Fate) error {
	w := p.node.world
	if fate == moverules.Keep {
		w.counts[staleMetadata]++
		return nil
	}
	if err := p.closeReplica(spec); err != nil || p.broken {
		return err
	}
	w.trace.add(w.now, "node %d g%d: retires replica %x, fate %d", p.node.id, spec.group, id, fate)
	w.strike(p, spec, stepRetire)
	if fate == moverules.SetAside {
		w.counts[replicasSetAside]++
		return raftlog.SetAside(p.logConfig(spec, id), fmt.Sprintf(dataDir+"/groups/"+asideFormat, spec.group, id))
	}
	w.checkDeletion(spec, id)
	return raftlog.DeleteGroups(context.Background(), []raftlog.Config{p.logConfig(spec, id)})[0]
}

func (w *world) checkDeletion(spec *groupSpec, id raftid.Replica) {
	w.counts[replicasDeleted]++
	if members := spec.ledger.members(); members.contains(id) || slices.Contains(w.placement(spec).Live, id) {
		w.fail("group %d: the files of replica %x are deleted without a tombstone; the members are %x", spec.group, id, members.lists())
	}
}

// asideFormat names the directory of a replica that is set aside, by Raft group and ID.
const asideFormat = "%d.aside-%x"

// setAside returns the directories of the replicas that are set aside.
func (p *process) setAside() []string {
	names, _ := p.node.disk.List(dataDir + "/groups")
	return slices.DeleteFunc(names, func(name string) bool { return !strings.Contains(name, ".aside") })
}

// sweepAside removes the files that were set aside and have their tombstone.
func (p *process) sweepAside(view *metadata.View) error {
	w := p.node.world
	for _, name := range p.setAside() {
		var group raftid.Group
		var id raftid.Replica
		if _, err := fmt.Sscanf(name, asideFormat, &group, &id); err != nil {
			return err
		}
		spec := w.groups[group]
		if recorded, _ := p.state.Group(group); recorded.Live && recorded.Replica == id || !view.Tombstoned(spec.id(), id) {
			continue
		}
		w.checkDeletion(spec, id)
		if err := raftlog.RemoveAside(p.fs, dataDir+"/groups/"+name); err != nil {
			return err
		}
	}
	return nil
}
