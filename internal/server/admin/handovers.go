package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// This file has the source's side of a planned promotion.

// describeHandovers handles adminapi.DescribeHandovers.
func (m mirrors) describeHandovers(ctx context.Context, a adminapi.DescribeMirrorsArguments) ([]adminapi.Handover, error) {
	list, err := describeEach(ctx, m, string(adminapi.DescribeHandovers), a.Topic, (*metadata.Topic).Handover)
	if err != nil {
		return nil, err
	}
	return list, m.h.Node.Topics().Version().Require(metadata.Version6) // the metadata is confirmed by now
}

// handoverView returns confirmed metadata for an operation on so many topics or partitions.
func (m mirrors) handoverView(ctx context.Context, operation string, items int) (*metadata.View, error) {
	if items > adminapi.HandoverItemsMax {
		return nil, rejection{errcode.InvalidRequest, fmt.Sprintf("expected at most %d topics or partitions", adminapi.HandoverItemsMax)}
	}

	find, err := m.resolver(ctx, operation, request.Rule{})
	if err != nil {
		return nil, err
	}
	return find.View, find.View.Version().Require(metadata.Version6)
}

// handOver handles adminapi.HandOver.
func (m mirrors) handOver(ctx context.Context, a adminapi.NewHandover) (none struct{}, _ error) {
	view, err := m.handoverView(ctx, string(adminapi.HandOver), len(a.Topics))
	if err != nil {
		return none, err
	}
	if a.Cluster == "" {
		return none, rejection{errcode.InvalidRequest, "a handover needs the cluster ID of its destination"}
	}

	var topics []*metadata.Topic
	for _, id := range a.Topics {
		switch t, exists := view.ByID(id); {
		case !exists:
			return none, unknownTopicID(id)
		case t.Internal() || t.IsMirror():
			return none, rejection{errcode.PolicyViolation, fmt.Sprintf("topic %q is internal or a mirror, and cannot be handed over", t.Name)}
		case t.HandedOverTo() != "" && t.HandedOverTo() != a.Cluster:
			return none, t.CheckHandover()
		default:
			topics = append(topics, t)
		}
	}

	now := m.h.Node.ClusterTime().UnixMilli()
	return none, m.changeHandovers(ctx, topics, func(t *metadata.Topic) metadata.Change { return t.HandoverChange(a.Cluster, now) })
}

// cancelHandovers handles adminapi.CancelHandovers.
func (m mirrors) cancelHandovers(ctx context.Context, handovers []adminapi.Handover) (none struct{}, _ error) {
	view, err := m.handoverView(ctx, string(adminapi.CancelHandovers), len(handovers))
	if err != nil {
		return none, err
	}

	var topics []*metadata.Topic
	for _, h := range handovers {
		t, exists := view.ByID(h.ID)
		if !exists {
			return none, unknownTopicID(h.ID)
		}

		switch current, handedOver := t.Handover(); {
		case !handedOver:
		case current.Revision != h.Revision:
			return none, handoverChanged(t)
		default:
			topics = append(topics, t)
		}
	}
	return none, m.changeHandovers(ctx, topics, (*metadata.Topic).CancelHandoverChange)
}

// changeHandovers commits a change of each topic, and waits at the metadata barrier.
func (m mirrors) changeHandovers(ctx context.Context, topics []*metadata.Topic, plan func(*metadata.Topic) metadata.Change) error {
	errs := make([]error, len(topics))
	request.Parallel(len(topics), func(i int) {
		errs[i] = m.h.Node.AlterTopic(ctx, topics[i], plan(topics[i]))
		if errors.Is(errs[i], metadata.ErrInvalidSetting) {
			errs[i] = handoverChanged(topics[i])
		}
	})
	if err := cmp.Or(errs...); err != nil {
		return err
	}
	return m.h.Node.AwaitChanges(ctx)
}

func handoverChanged(t *metadata.Topic) error {
	return rejection{errcode.PolicyViolation, fmt.Sprintf("another command has changed the handover of topic %q: try again", t.Name)}
}

// confirmHandover handles adminapi.ConfirmHandover.
//
// The metadata barrier does not wait for the batches that a leader has proposed before it. On a slow
// disk they can commit long afterward, and no high watermark shows them until then.
func (m mirrors) confirmHandover(ctx context.Context, partitions []adminapi.HandoverPartition) (none struct{}, _ error) {
	view, err := m.handoverView(ctx, string(adminapi.ConfirmHandover), len(partitions))
	if err != nil {
		return none, err
	}

	errs := make([]error, len(partitions))
	request.ParallelReads(len(partitions), func(i int) { errs[i] = m.confirmPartition(ctx, view, partitions[i]) })
	return none, cmp.Or(errs...)
}

func (m mirrors) confirmPartition(ctx context.Context, view *metadata.View, at adminapi.HandoverPartition) error {
	t, exists := view.ByID(at.Topic)
	if !exists {
		return unknownTopicID(at.Topic)
	}
	if t.HandedOverTo() == "" {
		return handoverChanged(t)
	}

	// The confirmation passes through the partition's goroutine, so the status after it includes every
	// batch that was decided before this node knew of the handover.
	leader, status, code := m.h.LeaderPartition(t, at.Partition, -1)
	if code == errcode.None {
		status, code = m.h.ConfirmLeader(ctx, leader, t, at.Partition, -1)
	}

	switch {
	case code != errcode.None:
		return rejection{code, fmt.Sprintf("node %d is not the confirmed leader of %s/%d", m.h.Node.NodeID(), t.Name, at.Partition)}
	case status.NextOffset > status.HighWatermark && !status.ReadOnly:
		return rejection{errcode.RequestTimedOut, fmt.Sprintf("%s/%d has accepted records that are not committed yet", t.Name, at.Partition)}
	}
	return nil
}
