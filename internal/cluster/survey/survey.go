// Package survey asks nodes what their replicas have stored.
//
// A Raft group without a majority has no leader that could say which of its replicas is the newest,
// and the metadata may not have its last change of members. A survey therefore goes to each node
// directly. Recovery uses it to choose survivors, admission to see whether a dead disk still votes,
// and a move to have the remaining replicas verified.
package survey

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/leadertable"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// PartitionsMax limits the partitions in one call, to about 1 MiB of response.
const PartitionsMax = 4000

// Request is the request of peercall.Survey.
type Request struct {
	// Applied is the metadata index that the node must apply first.
	Applied    raftid.Index           `json:"applied"`
	Partitions []metadata.PartitionID `json:"partitions"`
	// Verify, unless 0, has the replicas verified for this metadata.Placement.Revision.
	// A verification for an earlier revision may be of any age, and does not count.
	Verify uint64 `json:"verify,omitempty"`
}

// Replica is a row of the response to peercall.Survey. Only ID is set if the replica is not open
// yet, and nothing about its log or membership if it is offline.
type Replica struct {
	ID raftid.Replica `json:"id"`
	// Fault is the node's verdict.
	Fault   leadertable.Fault `json:"fault,omitempty"`
	Offline bool              `json:"offline,omitempty"`
	// Unverified means that the requested verification has not ended.
	Unverified bool `json:"unverified,omitempty"`

	End  datadir.LogEnd `json:"end"`
	Next batch.Offset   `json:"next"`
	Term batch.Term     `json:"term"`
	// HighWatermark is the offset below which the replica knows its records to be committed.
	HighWatermark batch.Offset `json:"high_watermark"`
	// LastStable is the first offset of the oldest open transaction, or else HighWatermark.
	LastStable batch.Offset `json:"last_stable"`
	// Resumed means that the partition may have stored records since its metadata.Placement.Forced.
	Resumed bool `json:"resumed,omitempty"`
	// Voters and Outgoing are the replica's membership, as of MembersIndex.
	Voters       []raftid.Replica `json:"voters"`
	Outgoing     []raftid.Replica `json:"outgoing,omitempty"`
	MembersIndex raftid.Index     `json:"members_index"`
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

// CommitFinder returns up to adminapi.ListedMax committed offsets above the given ends. read has
// the batches of __consumer_offsets, whose format only the layers above the cluster know.
type CommitFinder func(view *metadata.View, ends []PartitionEnd, read BatchReader) ([]adminapi.CommitBeyond, error)

// BatchReader passes stored batches to visit in log order, and stops at the first error.
type BatchReader func(visit func([]byte, batch.Header) error) error

// ErrStillOpening means that a node has not opened all its replicas, so a later survey may succeed.
var ErrStillOpening = fmt.Errorf("%w yet", metadata.ErrCannotRecover)

// Asker is the node that takes a survey.
type Asker interface {
	peercall.Caller
	Topics() *metadata.View
	Leaders() *leadertable.Table
	// Events returns the operator log.
	Events() *slog.Logger
}

// Result collects the replicas of the partitions in View.
type Result struct {
	View     *metadata.View
	Replicas map[metadata.PartitionID][]Replica
}

// NewResult returns a Result without replicas.
func NewResult(view *metadata.View) Result {
	return Result{View: view, Replicas: map[metadata.PartitionID][]Replica{}}
}

// Add adds the replicas of a node, once that has applied a metadata index. It calls the node even
// if there are none, since every node must have fenced the lost disks. Errors wrap
// metadata.ErrCannotRecover.
func (r *Result) Add(ctx context.Context, n Asker, node int32, applied raftid.Index) error {
	var ids []metadata.PartitionID
	for _, t := range r.View.All() {
		for i, p := range t.Partitions {
			if _, ok := p.Placement().On(node); ok {
				ids = append(ids, metadata.PartitionID{Topic: t.ID, Partition: int32(i)})
			}
		}
	}
	for more := true; more; more = len(ids) > 0 {
		some := ids[:min(len(ids), PartitionsMax)]
		rows, err := Ask(ctx, n, node, Request{Applied: applied, Partitions: some})
		if err != nil {
			n.Events().Warn("failed to survey the replicas of a node", "peer", node, "error", err)
			return fmt.Errorf("%w: node %d does not respond or does not follow the metadata, and may have newer records; "+
				"start it, or add it to --lost", metadata.ErrCannotRecover, node)
		}
		for i, row := range rows {
			p, _ := r.View.Placement(some[i])
			if wanted, _ := p.On(node); row.ID != wanted || !row.Offline && (row.End.Index == 0 || p.Forced.Replica == row.ID && !datadir.IsForced(p.Forced, row.Term)) {
				return fmt.Errorf("%w: node %d is still opening replicas; try again", ErrStillOpening, node)
			}
			r.Replicas[some[i]] = append(r.Replicas[some[i]], row)
		}
		ids = ids[len(some):]
	}
	return nil
}

// Ask returns a row for each partition of a request from a node, which may be this one. If that
// node gives no verdict on a replica, the one that it has last reported stands in.
func Ask(ctx context.Context, n Asker, node int32, request Request) ([]Replica, error) {
	rows, err := peercall.Ask[[]Replica](ctx, n, node, peercall.Survey, request)
	if err != nil || len(rows) != len(request.Partitions) {
		return nil, cmp.Or(err, peercall.ErrMalformed)
	}
	for i, id := range request.Partitions {
		if t, ok := n.Topics().ByID(id.Topic); ok && rows[i].Fault.Intact() {
			rows[i].Fault = n.Leaders().Fault(uint32(node), raftid.Group(t.Partitions[id.Partition].Group)) & leadertable.Corrupt
		}
		if rows[i].Offline {
			rows[i].Fault |= leadertable.Offline
		} else if rows[i].End.Index == 0 {
			rows[i].Fault |= leadertable.Incomplete
		}
	}
	return rows, nil
}
