package node

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/leaders"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/survey"
)

// The metadata must assume that a wanted replica may vote already, so it rejects the replacement of a
// disk that has died while its replicas were catching up. The other replicas know better. If they
// show that no Raft group needs the disk, it is retired as by a recovery, which then loses nothing.

var errAdmissionOvertaken = errors.New("another disk was admitted at the same time")

// retireIfNotVoting retires a node's disk if it has no vote in the Raft groups for which the metadata
// has rejected its replacement. Otherwise it returns the reason why the disk is needed.
func (ad admitter) retireIfNotVoting(ctx context.Context, view *metadata.View, node int32, down []int32, faulty map[uint64][]int32) error {
	unreported := func(_ metadata.PartitionID, p metadata.Placement) bool {
		own, _ := p.On(node)
		return !p.Settled() && !slices.Contains(p.Voters, own)
	}
	if err := view.CheckReplacement(node, down, faulty, unreported); err != nil {
		return err
	}
	r := survey.NewResult(view)
	for _, other := range view.Nodes() {
		if other.ID == node || other.State == metadata.NodeRemoved || slices.Contains(down, other.ID) {
			continue
		}
		if err := r.Add(ctx, ad.node, other.ID, ad.node.metadata.Applied()); err != nil {
			return view.CheckReplacement(node, down, faulty, nil)
		}
	}
	err := view.CheckReplacement(node, down, faulty, func(id metadata.PartitionID, p metadata.Placement) bool {
		own, _ := p.On(node)
		if id == metadata.MetadataGroup { // its majority has just confirmed the metadata
			return unreported(id, p) && !ad.node.metadata.Membership().Votes(own)
		}
		members := survey.NewestMembers(p, r.Replicas[id])
		return unreported(id, p) && !members.Votes(own) && members.HasMajority(r.Replicas[id], leaders.Fault.Intact)
	})
	if err == nil {
		err = ad.retireSurveyedDisk(ctx, view, node)
	}
	if err == nil {
		err = ad.node.client.Execute(ctx, &metadata.Force{Finished: []int32{node}})
	}
	return err
}

// retireSurveyedDisk retires the disk that a node has in view. The command names only the node, which
// another application may have given a new disk during the surveys.
func (ad admitter) retireSurveyedDisk(ctx context.Context, view *metadata.View, node int32) error {
	surveyed, _ := view.Node(node)
	retired := errors.New("the disk is retired already")
	result, err := ad.node.client.ProposeIf(ctx, &metadata.RetireDisks{Nodes: []int32{node}}, func(current *metadata.View) error {
		switch now, _ := current.Node(node); {
		case now.Loss != "":
			return retired
		case now.Disk != surveyed.Disk:
			return errAdmissionOvertaken
		}
		return nil
	})
	if errors.Is(result.Rejected, retired) {
		return nil
	}
	return cmp.Or(err, result.Rejected)
}
