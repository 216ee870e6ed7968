package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/survey"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

var errReplicaNotOpen = errors.New("replica is offline")

// surveyReplicas returns a row for each partition of the request.
func (n *Node) surveyReplicas(ctx context.Context, request survey.Request) ([]survey.Replica, error) {
	if len(request.Partitions) > survey.PartitionsMax {
		return nil, peercall.ErrMalformed
	}
	if err := n.metadata.WaitApplied(ctx, request.Applied); err != nil {
		return nil, err
	}
	rows := make([]survey.Replica, len(request.Partitions))
	for i, id := range request.Partitions {
		rows[i].ID = n.localReplicas.ReplicaID(id) // before the replica, which may be replaced meanwhile
		r, open := n.Partition(id.Topic, id.Partition)
		t, exists := n.Topics().ByID(id.Topic)
		if !open || !exists || int(id.Partition) >= len(t.Partitions) {
			continue
		}
		group, log := raftid.Group(t.Partitions[id.Partition].Group), r.Segments()
		unverified := request.Verify > 0 && !n.repair.verifier.Verify(group, request.Verify) // before the verdict, which it may change
		rows[i].Fault, rows[i].Term = n.faults.Of(group, id), r.Status().Term
		rows[i].Offline = log == nil
		if log == nil {
			continue
		}
		status := r.Status() // before the end of the log, which is then not below it
		end, err := datadir.EndOfLog(log)
		if err != nil {
			return nil, err
		}
		m := r.Membership()
		rows[i] = survey.Replica{
			ID: rows[i].ID, Fault: rows[i].Fault, Unverified: unverified,
			End: end, Next: log.NextOffset(), Term: status.Term, HighWatermark: status.HighWatermark, LastStable: status.LastStable,
			Voters: m.Voters, Outgoing: m.Outgoing, MembersIndex: m.Index,
		}
		if forced := t.Partitions[id.Partition].Placement().Forced; forced.Replica != 0 {
			survived, _, err := log.EndOfTerm(forced.Term + raftlog.ForcedTermJump - 1)
			rows[i].Resumed = err != nil || survived < rows[i].Next
		}
	}
	return rows, nil
}

// unappliedKeys serves peercall.UnappliedKeys.
func (n *Node) unappliedKeys(ctx context.Context, request survey.UnappliedKeysRequest) (keys []survey.Key, _ error) {
	r, open := n.Partition(request.Topic, request.Partition)
	if !open {
		return nil, errReplicaNotOpen
	}

	err := r.EachUnappliedKey(ctx, request.From, func(offset batch.Offset, key []byte) bool {
		keys = append(keys, survey.Key{Offset: offset, Key: slices.Clone(key)})
		return len(keys) < survey.KeysMax
	})
	return keys, err
}

// appliedKeys serves peercall.AppliedKeys.
func (n *Node) appliedKeys(ctx context.Context, request survey.AppliedKeysRequest) ([]batch.Offset, error) {
	if len(request.Keys) > survey.KeysMax {
		return nil, peercall.ErrMalformed
	}
	r, open := n.Partition(request.Topic, request.Partition)
	if !open {
		return nil, errReplicaNotOpen
	}
	return r.FindAppliedKeys(ctx, request.Keys)
}

// faultyReplicas returns the Raft groups whose local replica is not intact.
// Unlike the leader table, it covers a node that is starting and has not found its faults.
func (n *Node) faultyReplicas(ctx context.Context, applied raftid.Index) (groups []uint64, _ error) {
	if err := n.metadata.WaitApplied(ctx, applied); err != nil {
		return nil, err
	}
	if !n.faults.Of(metadataGroup, metadata.MetadataGroup).Intact() {
		groups = append(groups, metadataGroup)
	}
	for _, t := range n.Topics().All() {
		for i, p := range t.Partitions {
			id := metadata.PartitionID{Topic: t.ID, Partition: int32(i)}
			if slices.Contains(p.Replicas, n.NodeID()) && !n.faults.Of(raftid.Group(p.Group), id).Intact() {
				groups = append(groups, p.Group)
			}
		}
	}
	return groups, nil
}

// commitsBeyond serves peercall.CommitsBeyond.
func (n *Node) commitsBeyond(ctx context.Context, request survey.CommitsRequest) ([]adminapi.CommitBeyond, error) {
	view := n.Topics()
	offsets, exists := view.ByName(metadata.OffsetsTopic)
	return n.cfg.FindCommits(view, request.Ends, func(visit func([]byte, batch.Header) error) error {
		for _, index := range request.Offsets {
			if !exists {
				return metadata.ErrUnknownTopic
			}
			if err := n.readStoredBatches(ctx, offsets, index, visit); err != nil {
				return fmt.Errorf("read %s/%d: %w", offsets.Name, index, err)
			}
		}
		return nil
	})
}

// readStoredBatches reads the whole local log of a partition of __consumer_offsets.
func (n *Node) readStoredBatches(ctx context.Context, offsets *metadata.Topic, index int32, visit func([]byte, batch.Header) error) error {
	var log *seglog.Log
	if r, open := n.Partition(offsets.ID, index); open {
		log = r.Segments()
	}
	if log == nil {
		return errReplicaNotOpen
	}
	for from, to := log.FirstIndex(), log.LastIndex()+1; from < to; {
		entries, err := log.Entries(from, to, metadata.CoordinatorMessageBytes)
		if err = cmp.Or(err, context.Cause(ctx)); err != nil {
			return err
		}
		from += raftid.Index(len(entries))
		for _, e := range entries {
			h, ok := batch.ParseHeader(e.Data)
			if e.Kind != seglog.KindBatch || !ok {
				continue
			}
			if err := visit(e.Data, h); err != nil {
				return err
			}
		}
	}
	return nil
}
