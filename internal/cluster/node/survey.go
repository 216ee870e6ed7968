package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/leaders"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// A survey asks a node what its replicas have stored, which needs no leader.

// surveyedMax limits the partitions in one call, to about 1 MiB of response.
const surveyedMax = 4000

// logEnd is the position of the last entry of a log.
type logEnd struct {
	Term  batch.Term   `json:"term"`
	Index seglog.Index `json:"index"`
}

// compare orders logs as Raft's elections do.
func (e logEnd) compare(other logEnd) int {
	return cmp.Or(cmp.Compare(e.Term, other.Term), cmp.Compare(e.Index, other.Index))
}

func endOfLog(log *seglog.Log) (end logEnd, err error) {
	end.Index = log.LastIndex()
	end.Term, err = log.Term(end.Index)
	return end, err
}

// surveyRequest is the request of callSurvey.
type surveyRequest struct {
	// Applied is the metadata index that the node must apply first.
	Applied    seglog.Index           `json:"applied"`
	Partitions []metadata.PartitionID `json:"partitions"`
	// Verify, unless 0, has the replicas verified for this metadata.Placement.Revision; see verify.go.
	// A verification for an earlier revision may be of any age, and does not count.
	Verify uint64 `json:"verify,omitempty"`
}

// surveyedReplica is a row of the response to callSurvey. Only ID is set if the replica is not open
// yet, and nothing about its log or membership if it is offline.
type surveyedReplica struct {
	ID seglog.ReplicaID `json:"id"`
	// Fault is the node's verdict. Release 0.2.0 sends only Offline, and verifies nothing.
	Fault   leaders.Fault `json:"fault,omitempty"`
	Offline bool          `json:"offline,omitempty"`
	// Unverified means that the requested verification has not ended.
	Unverified bool `json:"unverified,omitempty"`

	End  logEnd       `json:"end"`
	Next batch.Offset `json:"next"`
	Term batch.Term   `json:"term"`
	// HighWatermark is the offset below which the replica knows its records to be committed.
	HighWatermark batch.Offset `json:"high_watermark"`
	// Resumed means that the partition may have stored records since its metadata.Placement.Forced.
	Resumed bool `json:"resumed,omitempty"`
	// Voters and Outgoing are the replica's membership, as of MembersIndex.
	Voters       []seglog.ReplicaID `json:"voters"`
	Outgoing     []seglog.ReplicaID `json:"outgoing,omitempty"`
	MembersIndex seglog.Index       `json:"members_index"`
}

// commitsRequest is the request of callCommitsBeyond.
type commitsRequest struct {
	// Offsets are the partitions of __consumer_offsets to read.
	Offsets []int32        `json:"offsets"`
	Ends    []partitionEnd `json:"ends"`
}

type partitionEnd struct {
	metadata.PartitionID
	Next batch.Offset `json:"next"`
}

// askNode calls a method with JSON bodies on a node, which may be this one.
func askNode[Response any](ctx context.Context, n *Node, node int32, method uint8, request any) (response Response, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	body, err := json.Marshal(request)
	switch {
	case err != nil:
		return response, err
	case node == n.NodeID():
		body, err = n.serveSurvey(ctx, method, body)
	default:
		body, err = n.cluster.transport.Call(ctx, transport.NodeID(node), method, body)
	}
	if err == nil {
		err = json.Unmarshal(body, &response)
	}
	return response, err
}

// serveSurvey serves callSurvey, callCommitsBeyond, callMetadataEnd and callFaultyReplicas.
func (n *Node) serveSurvey(ctx context.Context, method uint8, body []byte) ([]byte, error) {
	var survey surveyRequest
	var commits commitsRequest
	var applied seglog.Index
	var response any
	var err error
	switch {
	case method == callMetadataEnd:
		response, err = n.serveMetadataEnd(body)
	case method == callSurvey && json.Unmarshal(body, &survey) == nil && len(survey.Partitions) <= surveyedMax:
		response, err = n.surveyReplicas(ctx, survey)
	case method == callCommitsBeyond && json.Unmarshal(body, &commits) == nil:
		response, err = n.commitsBeyond(ctx, commits)
	case method == callFaultyReplicas && json.Unmarshal(body, &applied) == nil:
		response, err = n.faultyReplicas(ctx, applied)
	default:
		err = errMalformedCall
	}
	if err != nil {
		return nil, err
	}
	return json.Marshal(response)
}

// survey returns a row for each partition of a request from a node, which may be this one. If that
// node gives no verdict on a replica, the one that it has last reported stands in.
func (n *Node) survey(ctx context.Context, node int32, request surveyRequest) ([]surveyedReplica, error) {
	rows, err := askNode[[]surveyedReplica](ctx, n, node, callSurvey, request)
	if err != nil || len(rows) != len(request.Partitions) {
		return nil, cmp.Or(err, errMalformedCall)
	}
	for i, id := range request.Partitions {
		if t, ok := n.Topics().ByID(id.Topic); ok && rows[i].Fault.Intact() {
			rows[i].Fault = n.leaders.Fault(uint32(node), seglog.GroupID(t.Partitions[id.Partition].Group)) & leaders.Corrupt
		}
		if rows[i].Offline {
			rows[i].Fault |= leaders.Offline
		} else if rows[i].End.Index == 0 {
			rows[i].Fault |= leaders.Incomplete
		}
	}
	return rows, nil
}

// surveyReplicas returns a row for each partition of the request.
func (n *Node) surveyReplicas(ctx context.Context, request surveyRequest) ([]surveyedReplica, error) {
	if err := n.metadata.WaitApplied(ctx, request.Applied); err != nil {
		return nil, err
	}
	rows := make([]surveyedReplica, len(request.Partitions))
	for i, id := range request.Partitions {
		rows[i].ID = n.placer.replicaID(id) // before the replica, which may be replaced meanwhile
		r, open := n.Partition(id.Topic, id.Partition)
		t, exists := n.Topics().ByID(id.Topic)
		if !open || !exists || int(id.Partition) >= len(t.Partitions) {
			continue
		}
		group, log := seglog.GroupID(t.Partitions[id.Partition].Group), r.Segments()
		unverified := request.Verify > 0 && !n.verify(group, request.Verify) // before the verdict, which it may change
		rows[i].Fault, rows[i].Term = n.faultOf(group, id), r.Status().Term
		rows[i].Offline = log == nil
		if log == nil {
			continue
		}
		status := r.Status() // before the end of the log, which is then not below it
		end, err := endOfLog(log)
		if err != nil {
			return nil, err
		}
		m := r.Membership()
		rows[i] = surveyedReplica{
			ID: rows[i].ID, Fault: rows[i].Fault, Unverified: unverified,
			End: end, Next: log.NextOffset(), Term: status.Term, HighWatermark: status.HighWatermark,
			Voters: m.Voters, Outgoing: m.Outgoing, MembersIndex: m.Index,
		}
		if forced := t.Partitions[id.Partition].Placement().Forced; forced.Replica != 0 {
			survived, _, err := log.EndOfTerm(forced.Term + raftlog.ForcedTermJump - 1)
			rows[i].Resumed = err != nil || survived < rows[i].Next
		}
	}
	return rows, nil
}

// faultyReplicas returns the Raft groups whose local replica is not intact.
// Unlike the leader table, it covers a node that is starting and has not found its faults.
func (n *Node) faultyReplicas(ctx context.Context, applied seglog.Index) (groups []uint64, _ error) {
	if err := n.metadata.WaitApplied(ctx, applied); err != nil {
		return nil, err
	}
	if !n.faultOf(metadataGroup, metadata.MetadataGroup).Intact() {
		groups = append(groups, metadataGroup)
	}
	for _, t := range n.Topics().All() {
		for i, p := range t.Partitions {
			id := metadata.PartitionID{Topic: t.ID, Partition: int32(i)}
			if slices.Contains(p.Replicas, n.NodeID()) && !n.faultOf(seglog.GroupID(p.Group), id).Intact() {
				groups = append(groups, p.Group)
			}
		}
	}
	return groups, nil
}

// commitsBeyond returns up to adminapi.ListedMax committed offsets above the given ends.
func (n *Node) commitsBeyond(ctx context.Context, request commitsRequest) (beyond []adminapi.CommitBeyond, _ error) {
	view, commits := n.Topics(), store.CommitsByPartition{}
	ends := map[store.Partition]int64{}
	for _, end := range request.Ends {
		if t, ok := view.ByID(end.Topic); ok {
			p := store.Partition{Topic: t.Name, Index: end.Partition}
			commits[p], ends[p] = store.NewCommits(p, t.ID), int64(end.Next)
		}
	}
	offsets, exists := view.ByName(metadata.OffsetsTopic)
	for _, index := range request.Offsets {
		if !exists {
			return nil, metadata.ErrUnknownTopic
		}
		if err := n.replayStoredCommits(ctx, offsets, index, commits); err != nil {
			return nil, fmt.Errorf("read %s/%d: %w", offsets.Name, index, err)
		}
	}
	for p, found := range commits {
		for _, c := range found.Clamp(0, 0, ends[p]) {
			beyond = append(beyond, adminapi.CommitBeyond{Group: c.Group, Topic: p.Topic, Partition: p.Index, Committed: c.From, NextOffset: c.To})
		}
	}
	return beyond[:min(len(beyond), adminapi.ListedMax)], nil
}

// replayStoredCommits reads the whole local log of a partition of __consumer_offsets.
func (n *Node) replayStoredCommits(ctx context.Context, offsets *metadata.Topic, index int32, commits store.CommitsByPartition) error {
	var log *seglog.Log
	if r, open := n.Partition(offsets.ID, index); open {
		log = r.Segments()
	}
	if log == nil {
		return errors.New("replica is offline")
	}
	for from, to := log.FirstIndex(), log.LastIndex()+1; from < to; {
		entries, err := log.Entries(from, to, offsetsMessageBytes)
		if err = cmp.Or(err, context.Cause(ctx)); err != nil {
			return err
		}
		from += seglog.Index(len(entries))
		for _, e := range entries {
			h, ok := batch.ParseHeader(e.Data)
			if e.Kind != seglog.KindBatch || !ok || h.Codec() != 0 {
				continue
			}
			for r, err := range record.All(e.Data[batch.HeaderSize:], h) {
				if err == nil {
					commits.Replay(store.Record{Key: r.Key, Value: r.Value})
				}
			}
		}
	}
	return nil
}
