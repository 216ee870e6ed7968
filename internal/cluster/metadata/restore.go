package metadata

import (
	"fmt"
	"maps"
	"strconv"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/security/acl"
)

// RestoredNode is the only node of a restored cluster.
const RestoredNode = 1

// RestoreNote is a hidden setting of a restored cluster. It holds the time of the cluster's first
// start in Unix milliseconds, from which retention begins again. The time of the restore would not
// do, because the copy takes long and the start may come later still.
const RestoreNote = "restored:time"

// notStarted is the RestoreNote until the first start.
const notStarted = "pending"

// RestoredAfter reports whether the cluster was restored from a backup, and did not start until after
// a time in Unix milliseconds.
func (v *View) RestoredAfter(at int64) bool {
	note := v.Settings(AllNodes)[RestoreNote]
	started, err := strconv.ParseInt(note, 10, 64)
	return note == notStarted || err == nil && started > at
}

// FirstStartChange returns the change of AllNodes that records the first start of a restored cluster.
// now is in Unix milliseconds. due is false for any other start.
func (v *View) FirstStartChange(now int64) (_ Change, due bool) {
	change := Change{Set: Settings{RestoreNote: strconv.FormatInt(now, 10)}}
	return change, v.Settings(AllNodes)[RestoreNote] == notStarted
}

// Restored returns the state of a new cluster at VersionMax whose only node has the given disk and
// all of s's partitions. It keeps the topics, the deletions and the cluster-wide settings, and skips
// the next skipBlocks producer ID blocks, which the old cluster may have issued since. Each
// partition's replication factor becomes its Placement.Goal.
func (s *State) Restored(cluster, disk ID, skipBlocks uint32) (*State, error) {
	if uint64(s.view.nextBlock)+uint64(skipBlocks) >= ProducerIDBlockMax {
		return nil, ErrProducerIDBlocksExhausted
	}
	var b snapshot
	if err := decodeStrictly(s.AppendTo(nil), &b); err != nil {
		return nil, fmt.Errorf("copy cluster metadata: %w", err)
	}
	block := s.view.nextBlock + skipBlocks
	b.Cluster, b.NextProducerIDBlock = cluster, block+1
	// A replica needs a registered node. The node registers its own address before it serves clients.
	b.Nodes = []snapshotNode{{ID: RestoredNode, Host: "localhost", Port: 9092, Nonce: disk, ProducerIDBlock: block}}
	b.snapshotMembership = snapshotMembership{
		Version: VersionMax, NextIncarnation: FirstIncarnation + 1,
		Members: []Node{{ID: RestoredNode, Disk: disk, Admitted: FirstIncarnation, State: NodeActive}},
		Quorum:  new(initialPlacement([]raftid.Replica{ReplicaID(RestoredNode, FirstIncarnation)})),
	}
	if len(s.view.skips) > 0 { // the Raft groups that a forced recovery skipped are not deleted ones
		b.Skips, b.NextIncarnation = s.view.skips, s.view.nextIncarnation
	}

	clusterWide := Settings{}
	maps.Copy(clusterWide, s.view.Settings(AllNodes))
	clusterWide[RestoreNote] = notStarted
	b.Settings = map[int32]Settings{AllNodes: clusterWide}

	for i, t := range s.view.All() {
		b.Topics[i] = t.Saved().snapshotTopic // with the earlier defaults, which a snapshot may omit
		if s.view.Version() < Version6 {
			b.Topics[i].Settings = withoutEarlierConflictRetention(b.Topics[i].Settings)
		}
	}

	// From version 6, requiring logins enforces ACLs. The clients of an earlier cluster may have logged in
	// without any, and must not be locked out.
	if s.view.Version() < Version6 && !s.view.HasACLMode() && (s.view.users != nil || len(s.view.owners) > 0) {
		b.ACLMode = acl.Audit
	}

	restored, err := b.state()
	if err != nil {
		return nil, err
	}
	restored.skipSettingsRevisions() // the backup read the logs after the metadata

	e := restored.newEdit()
	e.assumeProvisional(s.view)
	return restored, restored.commit(e).Rejected
}

// restored returns the partition with one replica on the RestoredNode.
func (p snapshotPartition) restored() snapshotPartition {
	// The old cluster may itself have been restored, and not have grown back yet.
	old := Partition{Replicas: p.Replicas, placement: p.Placement}
	factor := max(old.ReplicationFactor(), old.GrowsTo())

	single := Partition{Replicas: []int32{RestoredNode}}.withGoal(factor)
	if old.Provisional() {
		placement := single.Placement()
		placement.Provisional = true
		single = single.WithPlacement(placement)
	}
	return snapshotPartition{Group: p.Group, Replicas: single.Replicas, Placement: single.placement}
}

// WithClusterID returns the body of a snapshot with another cluster ID.
func WithClusterID(body []byte, cluster ID) ([]byte, error) {
	s, err := Parse(body)
	if err != nil {
		return nil, err
	}
	s.view.cluster = cluster
	return s.AppendTo(nil), nil
}
