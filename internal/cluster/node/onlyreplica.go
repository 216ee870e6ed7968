package node

import (
	"context"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// isOnlyMember reports whether this node's replica of a partition has had no other member since the
// metadata recorded it as the only one. The other replicas of a move are then still empty. Stale
// metadata cannot mislead it: the only member adds another only after it has applied that request.
func (n *Node) isOnlyMember(t *metadata.Topic, partition int32) bool {
	p := t.Partitions[partition].Placement()
	local, _ := p.On(n.NodeID())
	own, _ := n.state.Group(seglog.GroupID(t.Partitions[partition].Group))
	switch {
	case !slices.Equal(p.Voters, []seglog.ReplicaID{local}) || len(p.Learners) > 0:
		return false
	case p.Settled():
		return true
	case own.Commit == 0: // it has never committed a membership entry
		return slices.Equal(p.Initial, p.Voters)
	}
	members, err := raftlog.ReadCommittedMembers(n.partitionConfig(t, partition))
	if err != nil { // the corrupt part may add a member, unless the report is newer
		return own.Commit <= p.Index
	}
	return slices.Equal(asReplicaIDs(slices.Concat(members.Voters, members.Outgoing, members.Learners)), p.Voters)
}

// holdsOnlyReplica reports whether a stopped node may change its log of a partition, because no other
// replica will ever compare entries with it. Besides for the only member, that holds for the
// survivor of a recovery that has not been forced yet.
func (n *Node) holdsOnlyReplica(t *metadata.Topic, partition int32) bool {
	forced := t.Partitions[partition].Placement().Forced
	own, _ := n.state.Group(seglog.GroupID(t.Partitions[partition].Group))
	if !own.Live || forced.Replica != own.Replica || isForced(forced, batch.Term(own.Term)) {
		return n.isOnlyMember(t, partition)
	}
	// The end of the metadata log may hold a recovery that was never committed, unless this node is the
	// only voter. That commits all of its log, and records no commit index for it.
	cfg := n.metadataConfig()
	members, err := raftlog.ReadCommittedMembers(cfg)
	if err == nil && slices.Equal(slices.Concat(members.Voters, members.Outgoing), []uint64{uint64(cfg.Identity.Replica)}) {
		return true
	}
	committed, err := n.replayMetadata(raftlog.ReadCommitted)
	if err != nil {
		return false
	}
	p, _ := committed.Placement(metadata.PartitionID{Topic: t.ID, Partition: partition})
	return p.Forced.Replica == own.Replica
}

// announceCorruptSurvivors surveys each survivor of a recovery that needs accept-loss. Its node then
// has applied the recovery, and can be stopped at once.
func (n *Node) announceCorruptSurvivors(ctx context.Context, r *recovery) error {
	for _, p := range r.partitions {
		if p.outcome != adminapi.RecoveryCorrupt {
			continue
		}
		if _, err := n.survey(ctx, p.Node, surveyRequest{Applied: n.metadata.Applied(), Partitions: []metadata.PartitionID{p.PartitionID}}); err != nil {
			return fmt.Errorf("%w: node %d has not confirmed the recovery; run the command again", metadata.ErrConflict, p.Node)
		}
	}
	return nil
}
