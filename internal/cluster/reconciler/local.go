package reconciler

import (
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// LocalReplica returns the replica that a node's disk is to run, or 0. admitted is that disk's
// metadata.Node.Admitted. A replica from before the admission may have voted and acknowledged with
// state that the disk does not have.
func LocalReplica(p metadata.Placement, node int32, admitted uint32) seglog.ReplicaID {
	if id, ok := p.On(node); ok && metadata.IncarnationOf(id) >= admitted {
		return id
	}
	return 0
}

// MayCreate reports whether a disk may create a replica. recorded is the last replica of the Raft
// group in its state file, or 0, and live is false once that replica was deleted or set aside. No
// replica is created twice, however old the metadata is that wants it.
func MayCreate(id, recorded seglog.ReplicaID, live bool) bool { return !live && id > recorded }

// Fate is what happens to the files of a replica that its node is no longer to run.
type Fate uint8

const (
	// Keep means that the metadata has not given up the replica. It may be too old to know it.
	Keep Fate = iota
	// SetAside makes room for the replica's successor, and keeps the files until their tombstone.
	SetAside
	// Delete means that the replica has a tombstone.
	Delete
)

// FateOf decides on the files of a replica, by a View of any age.
func FateOf(v *metadata.View, group metadata.PartitionID, replica seglog.ReplicaID) Fate {
	switch p, _ := v.Placement(group); {
	case v.Tombstoned(group, replica):
		return Delete
	case slices.Contains(p.Lost, replica):
		return SetAside
	}
	return Keep
}
