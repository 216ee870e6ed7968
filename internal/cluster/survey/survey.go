// Package survey asks nodes what their replicas have stored.
//
// A Raft group without a majority has no leader that could say which of its replicas is the newest,
// and the metadata may not have its last change of members. A survey therefore goes to each node
// directly. Recovery uses it to choose survivors, admission to see whether a dead disk still votes,
// and a move to have the remaining replicas verified.
package survey

import (
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/leaders"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// PartitionsMax limits the partitions in one call, to about 1 MiB of response.
const PartitionsMax = 4000

// Request is the request of peercall.Survey.
type Request struct {
	// Applied is the metadata index that the node must apply first.
	Applied    seglog.Index           `json:"applied"`
	Partitions []metadata.PartitionID `json:"partitions"`
	// Verify, unless 0, has the replicas verified for this metadata.Placement.Revision; see verify.go.
	// A verification for an earlier revision may be of any age, and does not count.
	Verify uint64 `json:"verify,omitempty"`
}

// Replica is a row of the response to peercall.Survey. Only ID is set if the replica is not open
// yet, and nothing about its log or membership if it is offline.
type Replica struct {
	ID seglog.ReplicaID `json:"id"`
	// Fault is the node's verdict. Release 0.2.0 sends only Offline, and verifies nothing.
	Fault   leaders.Fault `json:"fault,omitempty"`
	Offline bool          `json:"offline,omitempty"`
	// Unverified means that the requested verification has not ended.
	Unverified bool `json:"unverified,omitempty"`

	End  datadir.LogEnd `json:"end"`
	Next batch.Offset   `json:"next"`
	Term batch.Term     `json:"term"`
	// HighWatermark is the offset below which the replica knows its records to be committed.
	HighWatermark batch.Offset `json:"high_watermark"`
	// Resumed means that the partition may have stored records since its metadata.Placement.Forced.
	Resumed bool `json:"resumed,omitempty"`
	// Voters and Outgoing are the replica's membership, as of MembersIndex.
	Voters       []seglog.ReplicaID `json:"voters"`
	Outgoing     []seglog.ReplicaID `json:"outgoing,omitempty"`
	MembersIndex seglog.Index       `json:"members_index"`
}

// CommitsRequest is the request of peercall.CommitsBeyond.
type CommitsRequest struct {
	// Offsets are the partitions of __consumer_offsets to read.
	Offsets []int32        `json:"offsets"`
	Ends    []PartitionEnd `json:"ends"`
}

// PartitionEnd is the offset after a partition's last surviving record.
type PartitionEnd struct {
	metadata.PartitionID
	Next batch.Offset `json:"next"`
}

// CommitFinder returns up to adminapi.ListedMax committed offsets above the given ends. read has the
// batches of __consumer_offsets, whose format only the layers above the cluster know.
type CommitFinder func(view *metadata.View, ends []PartitionEnd, read BatchReader) ([]adminapi.CommitBeyond, error)

// BatchReader passes stored batches to visit in log order, and stops at the first error.
type BatchReader func(visit func([]byte, batch.Header) error) error
