package sim

import (
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/moveplan"
)

// This file proposes the metadata commands of operators and of the metadata leader's mover.

// operate schedules the commands of the swarm.
func (w *world) operate() {
	w.every(w.swarm.Move, func() { w.move(w.partitions[w.rng.IntN(len(w.partitions))]) })
	w.every(w.swarm.MoveMetadata, func() { w.move(w.metadataGroup.groupSpec) })
	w.every(w.swarm.Decommission, w.decommission)
	w.every(w.swarm.Rebuild, func() {
		spec := w.partitions[w.rng.IntN(len(w.partitions))]
		live := w.placement(spec).Live
		w.command(&metadata.Rebuild{PartitionID: spec.id(), Replica: live[w.rng.IntN(len(live))]}, nil)
	})
	w.every(w.swarm.Wipe, func() { w.victim().wipe() })
	w.every(w.swarm.Return, func() { w.nodes[w.rng.IntN(len(w.nodes))].returnDisk() })
	w.supervise()
}

// command proposes a command to the metadata leader, if there is one. ended may be nil; it gets the
// rejection of a command that was applied.
func (w *world) command(c metadata.Command, ended func(rejected error)) {
	leader := w.leader(w.metadataGroup.groupSpec)
	if leader == nil || leader.process.frozen {
		return
	}
	w.metadataGroup.propose(leader, c, func(r metadata.Result, err error) {
		if err == nil && ended != nil {
			ended(r.Rejected)
		}
	})
}

// move reassigns a Raft group to random nodes, and sometimes changes or cancels that move within a
// few steps.
func (w *world) move(spec *groupSpec) {
	w.reassign(spec, w.pickNodes(len(w.nodes), w.swarm.FewestReplicas+w.rng.IntN(len(w.nodes)-w.swarm.FewestReplicas+1)))
	if m := w.leader(spec); m != nil && spec.group > 0 && w.swarm.Rot > 0 && w.fault(300) {
		w.rot(m.process.node, spec, oldestSnapshot) // which the learners need
	}
	if w.chance(400) {
		w.after(w.between(0, 600*time.Millisecond), func() {
			if w.chance(500) {
				w.reassign(spec, nil)
			} else {
				w.move(spec)
			}
		})
	}
}

// reassign proposes a move, with nil nodes its cancellation, unless the cluster is healed.
func (w *world) reassign(spec *groupSpec, nodes []int32) {
	if w.healed {
		return
	}
	w.trace.add(w.now, "g%d: move to %s", spec.group, fmt.Sprint(nodes))
	move := metadata.Move{PartitionID: spec.id(), Revision: w.placement(spec).Revision, Nodes: nodes}
	w.command(&metadata.Reassign{Moves: []metadata.Move{move}}, func(rejected error) {
		if rejected == nil && nodes == nil {
			w.counts[movesCanceled]++
		}
	})
}

// decommission starts or cancels the decommissioning of a node. At most one node leaves.
func (w *world) decommission() {
	c := &metadata.SetNodeState{Node: int32(1 + w.rng.IntN(len(w.nodes))), State: metadata.NodeDecommissioning}
	if w.leaving == 0 {
		w.leaving = c.Node
	}
	if c.Node = w.leaving; w.chance(300) {
		c.State = metadata.NodeActive
	}
	w.command(c, nil)
}

// supervise runs the periodic tasks that go on after healing.
func (w *world) supervise() {
	w.after(w.between(100*time.Millisecond, 500*time.Millisecond), func() {
		for _, n := range w.nodes {
			n.tendDisk()
			n.register()
		}
		w.evacuate()
		w.supervise()
	})
}

// register registers a node that has joined.
func (n *node) register() {
	w := n.world
	if _, registered := w.view().Broker(int32(n.id)); !registered && n.process != nil {
		w.command(&metadata.RegisterNode{Node: int32(n.id), Nonce: w.metadataGroup.newID(), Host: "localhost", Port: 9092}, nil)
	}
}

// evacuate moves the replicas off a decommissioning node, and then removes it.
func (w *world) evacuate() {
	leaving, _ := w.view().Node(w.leaving)
	if leaving.State != metadata.NodeDecommissioning {
		return
	}
	if w.view().CheckRemoval(leaving) == nil {
		w.command(&metadata.SetNodeState{Node: leaving.ID, State: metadata.NodeRemoved}, func(rejected error) {
			if rejected == nil {
				w.counts[nodesRemoved]++
			}
		})
		return
	}
	cluster := moveplan.Cluster{View: w.view(), Nodes: map[int32]moveplan.Node{}}
	for _, n := range w.nodes {
		cluster.Nodes[int32(n.id)] = moveplan.Node{Up: n.process != nil}
	}
	if moves := moveplan.Evacuate(cluster); len(moves) > 0 {
		for i := range moves {
			moves[i].Reason = metadata.ByOperator // the simulated cluster version records no other
		}
		w.command(&metadata.Reassign{Moves: moves}, nil)
	}
}
