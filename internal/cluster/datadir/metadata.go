package datadir

import (
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/repairadvice"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/offlinelog"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// ReadTopics replays the metadata log, up to the first corruption if there is any.
func (d *Dir) ReadTopics() (*metadata.View, error) { return d.replayMetadata(raftlog.ReadGroup) }

// ReadFinalizedTopics is ReadTopics with at least metadata.VersionMin, as after the next start.
func (d *Dir) ReadFinalizedTopics() (*metadata.View, error) {
	return d.replayMetadata(raftlog.ReadGroup, d.finalizeCommand())
}

// finalizeCommand returns the encoded command that raises the metadata to metadata.VersionMin.
func (d *Dir) finalizeCommand() []byte {
	return metadata.Encode(&metadata.Finalize{Version: metadata.VersionMin, Founders: d.Identity.Founders()})
}

// logReader visits entries of a log, and returns the snapshot that precedes them.
type logReader func(raftlog.Config, func(seglog.Entry) error) (snapshot.Snapshot, error)

// replayMetadata replays the entries of the metadata log that read visits, and then more commands.
func (d *Dir) replayMetadata(read logReader, more ...[]byte) (*metadata.View, error) {
	var commands [][]byte
	base, err := read(d.MetadataConfig(), func(e seglog.Entry) error {
		if e.Kind == seglog.KindCommand {
			commands = append(commands, slices.Clone(e.Data))
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	state, err := metadata.Parse(base.Body)
	if err != nil {
		return nil, err
	}
	for _, c := range append(commands, more...) {
		if _, err := state.Apply(c); err != nil {
			return nil, err
		}
	}
	return state.View(), nil
}

// IsOnlyMember reports whether this node's replica of a partition has had no other member since the
// metadata recorded it as the only one. The other replicas of a move are then still empty. Stale
// metadata cannot mislead it: the only member adds another only after it has applied that request.
func (d *Dir) IsOnlyMember(t *metadata.Topic, partition int32) bool {
	p := t.Partitions[partition].Placement()
	local, _ := p.On(d.NodeID())
	own, _ := d.State.Group(raftid.Group(t.Partitions[partition].Group))
	switch {
	case !slices.Equal(p.Voters, []raftid.Replica{local}) || len(p.Learners) > 0:
		return false
	case p.Settled():
		return true
	case own.Commit == 0: // it has never committed a membership entry
		return slices.Equal(p.Initial, p.Voters)
	}
	members, err := raftlog.ReadCommittedMembers(d.PartitionConfig(t, partition))
	if err != nil { // the corrupt part may add a member, unless the report is newer
		return own.Commit <= p.Index
	}
	return slices.Equal(AsReplicaIDs(slices.Concat(members.Voters, members.Outgoing, members.Learners)), p.Voters)
}

// HoldsOnlyReplica reports whether a stopped node may change its log of a partition, because no
// other replica will ever compare entries with it. Besides for the only member, that holds for the
// survivor of a recovery that has not been forced yet.
func (d *Dir) HoldsOnlyReplica(t *metadata.Topic, partition int32) bool {
	forced := t.Partitions[partition].Placement().Forced
	own, _ := d.State.Group(raftid.Group(t.Partitions[partition].Group))
	if !own.Live || forced.Replica != own.Replica || IsForced(forced, batch.Term(own.Term)) {
		return d.IsOnlyMember(t, partition)
	}
	// The end of the metadata log may hold a recovery that was never committed, unless this node is
	// the only voter. That commits all of its log, and records no commit index for it.
	cfg := d.MetadataConfig()
	members, err := raftlog.ReadCommittedMembers(cfg)
	if err == nil && slices.Equal(slices.Concat(members.Voters, members.Outgoing), []uint64{uint64(cfg.Identity.Replica)}) {
		return true
	}
	committed, err := d.replayMetadata(raftlog.ReadCommitted)
	if err != nil {
		return false
	}
	p, _ := committed.Placement(metadata.PartitionID{Topic: t.ID, Partition: partition})
	return p.Forced.Replica == own.Replica
}

// IsOnlyNode reports whether the stored metadata shows that the cluster has no other node. The
// metadata cannot be stale then, because this node is its only member.
func (d *Dir) IsOnlyNode() bool {
	if !d.Identity.MultiNode() {
		return true
	}
	cfg := d.MetadataConfig()
	end, err := raftlog.ReadEnd(cfg)
	if err != nil || !end.Members.Equal(snapshot.Members{Voters: []uint64{uint64(cfg.Identity.Replica)}}) || offlinelog.Inspect(cfg).Err != nil {
		return false
	}
	view, err := d.ReadTopics()
	return err == nil && !slices.ContainsFunc(view.Nodes(), func(other metadata.Node) bool {
		return other.ID != d.NodeID() && other.State != metadata.NodeRemoved
	})
}

// CorruptWALAdvice says what an operator can do about a corrupt write-ahead log.
func (d *Dir) CorruptWALAdvice() string {
	if !d.IsOnlyNode() {
		return "acknowledged records of any partition may be missing on this node; " + repairadvice.ReplaceDisk +
			"; if no other node has its data, keep this directory and run `oncemq restore` with a backup"
	}
	return "acknowledged records of any partition may be missing: restore a backup, or run `oncemq accept-loss " + d.Path +
		" --wal`; but if wal/ was only moved or is not mounted, put it back"
}
