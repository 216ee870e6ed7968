package datadir

import (
	"cmp"
	"fmt"
	"path/filepath"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// MetadataGroup is the ID of the Raft group that holds the cluster metadata. Logs call it raft0.
const MetadataGroup = 0

// GroupName returns the name of a Raft group's directory.
func GroupName(g raftid.Group) string { return fmt.Sprintf("%016x", uint64(g)) }

// RelativeGroupDir returns a Raft group's directory, relative to the data directory.
func RelativeGroupDir(g raftid.Group) string { return filepath.Join(groupsName, GroupName(g)) }

// GroupsDir returns the path that holds the directories of all Raft groups.
func (d *Dir) GroupsDir() string { return filepath.Join(d.Path, groupsName) }

// GroupDir returns the path of a Raft group's directory.
func (d *Dir) GroupDir(g raftid.Group) string { return filepath.Join(d.GroupsDir(), GroupName(g)) }

// LiveGroups returns the metadata group and the Raft groups of all topics.
func LiveGroups(view *metadata.View) map[raftid.Group]bool {
	owned := map[raftid.Group]bool{MetadataGroup: true}
	for _, t := range view.All() {
		for _, p := range t.Partitions {
			owned[raftid.Group(p.Group)] = true
		}
	}
	return owned
}

// GroupConfig returns the directory, identity and segment settings of a Raft group. The replica ID
// is the one in the state file, or 0.
func (d *Dir) GroupConfig(group raftid.Group, topic [16]byte, partition int32) raftlog.Config {
	recorded, _ := d.State.Group(group)
	return raftlog.Config{
		FS:  d.FS,
		Dir: d.GroupDir(group),
		Identity: seglog.Identity{
			Cluster:   d.State.Node().Cluster,
			Group:     group,
			Replica:   recorded.Replica,
			Topic:     topic,
			Partition: partition,
		},
		State:          d.State,
		SameBoot:       d.SameBoot,
		SegmentBytes:   d.SegmentBytes,
		SegmentEntries: d.SegmentEntries,
		Sections:       sections.Schema,
		Pacer:          d.Pacer,
	}
}

// PartitionConfig returns the log configuration of a partition, with the replica ID of GroupConfig.
func (d *Dir) PartitionConfig(t *metadata.Topic, partition int32) raftlog.Config {
	cfg := d.GroupConfig(raftid.Group(t.Partitions[partition].Group), t.ID, partition)
	cfg.InitialSnapshot = initialSnapshot(cfg.Identity, initialVoters(t.Partitions[partition].Placement()),
		dedupe.New(t.Rules, t.ProducerIDFloor).AppendTo(nil))
	return cfg
}

// A start replays the metadata log from the snapshot at the start of its last segment. A command
// copies a part of the state, and so takes far longer to apply than a batch. These segments are
// therefore much shorter than a partition's.
const (
	metadataSegmentEntries = 512
	metadataSegmentBytes   = 4 << 20
)

// MetadataConfig returns the log configuration of the metadata group.
func (d *Dir) MetadataConfig() raftlog.Config {
	cfg := d.GroupConfig(MetadataGroup, [16]byte{}, -1)
	cfg.Identity.Replica = cmp.Or(cfg.Identity.Replica, d.MetadataReplica())
	cfg.SegmentEntries = min(cmp.Or(cfg.SegmentEntries, metadataSegmentEntries), metadataSegmentEntries)
	cfg.SegmentBytes = min(cmp.Or(cfg.SegmentBytes, metadataSegmentBytes), metadataSegmentBytes)
	cfg.InitialSnapshot = initialSnapshot(cfg.Identity, initialVoters(d.FoundingPlacement()), metadata.New().AppendTo(nil))

	// The metadata group cannot be rebuilt, so a corrupt snapshot must be borrowed. Another node has
	// it only if its segment begins at the same entry.
	cfg.AlignedFrom = cfg.InitialSnapshot.Index + 1

	// Deleting a topic frees inodes, so its command must not wait for one.
	cfg.SoftLimits = true
	return cfg
}

// MetadataReplica returns the ID of this disk's replica of the metadata group.
func (d *Dir) MetadataReplica() raftid.Replica {
	return metadata.ReplicaID(d.NodeID(), d.Identity.Admitted())
}

// Founders returns the nodes in the metadata group's initial snapshot, ascending.
func (d *Dir) Founders() []int32 {
	voters := make([]int32, d.Identity.FounderCount())
	for i := range voters {
		voters[i] = int32(i) + 1
	}
	return voters
}

// FoundingPlacement returns the first placement of the metadata group.
func (d *Dir) FoundingPlacement() metadata.Placement {
	return metadata.Partition{Replicas: d.Founders()}.Placement()
}

// initialSnapshot returns the snapshot from which a Raft group starts. voters must be ascending. It
// is the same on all replicas, since it derives from the metadata or, for the metadata group, from
// the founding voters.
func initialSnapshot(id seglog.Identity, voters []uint64, body []byte) *snapshot.Snapshot {
	return &snapshot.Snapshot{
		Cluster: id.Cluster,
		Group:   id.Group,
		Index:   1,
		Term:    1,
		Members: snapshot.Members{Voters: voters},
		Body:    body,
	}
}

// initialVoters returns the voters of a Raft group's initial snapshot.
func initialVoters(p metadata.Placement) []uint64 {
	voters := make([]uint64, len(p.Initial))
	for i, id := range p.Initial {
		voters[i] = uint64(id)
	}
	return voters
}

// AsReplicaIDs converts the members of a stored Raft configuration.
func AsReplicaIDs(ids []uint64) (replicas []raftid.Replica) {
	for _, id := range ids {
		replicas = append(replicas, raftid.Replica(id))
	}
	return replicas
}

// KeyFloor returns the key floor of an encoded key state, or 0 if that is invalid.
func KeyFloor(encoded []byte) batch.Offset {
	state, err := keyrules.ParseState(encoded)
	if err != nil {
		return 0
	}
	return state.Floor()
}
