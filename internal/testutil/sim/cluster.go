package sim

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// A seed with Swarm.Founders runs a cluster at version 2, whose replicas are where the simulated
// metadata group puts them. This file founds that cluster and checks its end.

// settleMax limits the time after healing until all moves and repairs are complete.
const settleMax = 120 * time.Second

// topicID is the topic of all partitions.
var topicID = metadata.ID{2}

// movesReplicas reports whether a seed has Swarm.Founders: every other one does.
func movesReplicas(seed uint64) bool { return seed%2 == 1 }

// moving reports whether the metadata places the replicas. Otherwise they never move.
func (w *world) moving() bool { return w.swarm.Founders > 0 }

// view returns the newest metadata that any replica has applied.
func (w *world) view() *metadata.View { return w.metadataGroup.ledger.machine.(*metadataState).View() }

// id returns the Raft group's name in the metadata.
func (p *groupSpec) id() metadata.PartitionID {
	if p.group == 0 {
		return metadata.MetadataGroup
	}
	return metadata.PartitionID{Topic: topicID, Partition: int32(p.group - 1)}
}

func (w *world) placement(spec *groupSpec) metadata.Placement {
	p, _ := w.view().Placement(spec.id())
	return p
}

// found puts the founders and the partitions into the metadata group's initial snapshot. From then
// on any node may have a replica of any Raft group.
func (w *world) found() {
	m, founders := w.metadataGroup, w.nodes[:w.swarm.Founders]
	finalize := &metadata.Finalize{Version: metadata.Version2}
	commands := []metadata.Command{&metadata.CreateCluster{ID: clusterID, FirstProducerIDBlock: 7}, finalize}
	for _, n := range founders {
		finalize.Founders = append(finalize.Founders, metadata.Founder{Node: int32(n.id), Disk: n.volume.id, Address: n.address()})
		commands = append(commands, &metadata.RegisterNode{Node: int32(n.id), Nonce: m.newID(), Host: "localhost", Port: 9092})
	}
	create := &metadata.CreateTopic{Name: "payments", ID: topicID, Rules: 1}
	for range w.partitions {
		create.Partitions = append(create.Partitions, w.pickNodes(w.swarm.Founders, min(w.swarm.Replicas, w.swarm.Founders)))
	}
	state := metadata.New()
	for _, c := range append(commands, create) {
		if result, err := state.Apply(metadata.Encode(c)); err != nil || result.Rejected != nil {
			w.fail("found the cluster: %T: %v", c, cmp.Or(err, result.Rejected))
		}
	}
	m.ledger = newLedger(&metadataState{state})
	for _, spec := range w.groups {
		spec.nodes, spec.initial = slices.Clone(m.nodes), w.placement(spec).Initial
	}
	for _, n := range w.nodes[len(founders):] {
		n.volume.admitted, n.volume.until = 0, w.between(0, w.swarm.Safety/2)
	}
}

// pickNodes draws count of the first nodes.
func (w *world) pickNodes(first, count int) (nodes []int32) {
	for _, at := range w.rng.Perm(first)[:count] {
		nodes = append(nodes, int32(at+1))
	}
	return nodes
}

// awaitSettled requires that all moves and repairs complete, and then limits each Raft group to the
// nodes that have a replica, for the checks that follow.
func (w *world) awaitSettled() bool {
	var err error
	for end := w.now + settleMax; w.now < end && !w.failed(); {
		if err = w.settled(); err != nil {
			w.runUntil(w.now+3*tickTime, func() bool { return false })
			continue
		}
		for _, spec := range w.groups {
			spec.nodes = slices.DeleteFunc(spec.nodes, func(id uint32) bool { return w.replicaOn(spec, id) == 0 })
		}
		return true
	}
	w.stuck(fmt.Sprintf("%v: not settled", err))
	return false
}

// settled checks that every node has joined and has exactly the wanted replicas, all intact.
func (w *world) settled() error {
	// An uncommitted command from before healing could still start a move.
	if m := w.leader(w.metadataGroup.groupSpec); m == nil || m.log.Segments().LastIndex() != m.spec.ledger.last() {
		return errors.New("the metadata group has no leader or uncommitted entries")
	}
	for _, spec := range w.groups {
		if p := w.placement(spec); !p.Settled() {
			return fmt.Errorf("group %d is moving to %x with the members %x, live %x and lost %x",
				spec.group, p.Wanted, spec.ledger.members().lists(), p.Live, p.Lost)
		}
		if w.rotten(spec) {
			return fmt.Errorf("group %d is corrupt", spec.group)
		}
	}
	for _, n := range w.nodes {
		record, _ := w.view().Node(int32(n.id))
		_, registered := w.view().Broker(record.ID)
		switch p := n.process; {
		case record.State == metadata.NodeRemoved && p == nil:
			continue
		case p == nil || record.Disk != n.volume.id || !registered || !record.State.Staying():
			return fmt.Errorf("node %d is joining or leaving: %+v", n.id, record)
		case len(p.setAside()) > 0:
			return fmt.Errorf("node %d keeps files aside", n.id)
		}
		for _, spec := range w.groups {
			want, have := w.replicaOn(spec, n.id), raftid.Replica(0)
			if m := n.process.replicas[spec.group]; m != nil {
				have = m.id
			}
			if _, err := n.disk.List(spec.dir()); have != want || want == 0 && err == nil {
				return fmt.Errorf("node %d runs or stores replica %x of group %d instead of %x", n.id, have, spec.group, want)
			}
		}
	}
	return nil
}

// replicaOn returns the replica of a Raft group that a node is to run, or 0.
func (w *world) replicaOn(spec *groupSpec, node uint32) raftid.Replica {
	if !w.moving() {
		return firstReplica(node)
	}
	id, _ := w.placement(spec).On(int32(node))
	return id
}
