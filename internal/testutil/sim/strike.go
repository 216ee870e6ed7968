package sim

import (
	"slices"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

// The steps of moves and repairs at which faults are aimed. Each is also a counter.
const (
	stepCreate  = "faults aimed at the creation of a replica"
	stepPropose = "faults aimed at a membership proposal"
	stepApplied = "faults aimed at an applied membership entry"
	stepRecord  = "faults aimed at the record of a commit"
	stepReport  = "faults aimed at a report of the members"
	stepRetire  = "faults aimed at the removal of a replica"
	stepPatch   = "faults aimed at a patch"
)

// strike sometimes injects a fault during or right after a step that a process takes for a Raft
// group. Faults at random times would rarely hit so short a step.
func (w *world) strike(p *process, spec *groupSpec, step string) {
	chance, changesFiles := w.swarm.Strike, step == stepCreate || step == stepRetire || step == stepPatch
	if changesFiles { // those steps are rarer
		chance *= 3
	}
	if !w.fault(chance) {
		return
	}
	w.counts[step]++
	n := p.node
	faults := []func(){
		func() { n.crash(p) },
		n.powerOff,
		func() { n.powerOff(); n.restart() },
		func() { n.isolate(); n.powerOff(); n.restart() },
		n.isolate,
		n.pause,
		func() { w.depose(spec) },
		func() { w.leadAgain(spec, w.nodes[w.rng.IntN(len(w.nodes))].id) },
	}
	if w.swarm.Wipe > 0 {
		faults = append(faults, n.wipe)
	}
	fault, delay := faults[w.rng.IntN(len(faults))], w.between(0, 2*w.swarm.Latency+w.swarm.Flush)
	if w.chance(300) {
		delay = 0
	}
	if changesFiles && w.chance(500) {
		n.disk.FailSync(errSync) // the step stops halfway
		fault, delay = n.powerOff, 0
	}
	w.after(delay, func() {
		if !w.healed {
			fault()
		}
	})
}

// deafen has the other replicas elect a new leader, while this one hears nothing of its Raft group
// but still reaches the metadata and the other partitions.
func (w *world) deafen(leader *member) {
	spec, node := leader.spec, leader.process.node.id
	w.trace.add(w.now, "g%d: leader %d is overtaken", spec.group, node)
	spec.deaf = node
	w.after(w.between(time.Second, 2*time.Second), func() { spec.deaf = 0 })
	for _, n := range w.nodes {
		if m := w.replica(spec, n.id); m != nil && m != leader && !m.process.frozen {
			m.raft.ReportNodeDown(node)
			m.wake()
		}
	}
}

// overtake deafens a leader and makes its knowledge obsolete: a move starts, and is canceled after
// its first step. Then resume runs.
func (w *world) overtake(leader *member, resume func()) {
	spec := leader.spec
	w.counts[leadersOvertaken]++
	w.deafen(leader)
	w.move(spec)
	before, deadline := spec.ledger.members().index, w.now+time.Second
	var poll func()
	poll = func() {
		if spec.ledger.members().index == before && w.now < deadline {
			w.after(2*time.Millisecond, poll)
			return
		}
		w.reassign(spec, nil)
		w.after(w.between(0, 8*(w.swarm.Latency+w.swarm.Flush)), resume)
	}
	poll()
}

// stateFaults is an errfs.Injector for the state file and the WAL of a process.
type stateFaults struct {
	process *process
	fail    bool
}

// Inject implements errfs.Injector.
func (f *stateFaults) Inject(op errfs.Op) error {
	if f.fail && op.Kind == errfs.OpWrite {
		return errSync
	}
	return f.process.injectWALFault(op)
}

func (f *stateFaults) String() string { return "state file faults" }

// strikeAppend sometimes ends a process that receives a membership entry between the sync of its
// log and the record of its commit index.
func (p *process) strikeAppend(m *pb.Message) {
	w := p.node.world
	if slices.ContainsFunc(m.GetEntries(), func(e *pb.Entry) bool { return e.GetType() != pb.EntryNormal }) && w.fault(w.swarm.Strike/2) {
		w.counts[stepRecord]++
		p.stateFaults.fail = true
		w.after(time.Second, func() { p.stateFaults.fail = false })
	}
}

// strikeShrink sometimes supersedes a move to fewer voters before its leader can report it, and then
// asks for the rebuild of a remaining voter.
func (w *world) strikeShrink(spec *groupSpec, voters []uint64) {
	if spec.group == 0 || w.swarm.Rebuild == 0 || !w.fault(300) {
		return
	}
	w.after(0, func() {
		w.move(spec)
		w.command(&metadata.Rebuild{PartitionID: spec.id(), Replica: raftid.Replica(voters[w.rng.IntN(len(voters))])}, nil)
	})
}
