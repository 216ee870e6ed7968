package node

import (
	"cmp"
	"context"
	"fmt"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// settings are what this node obeys now: as it was told at its start, and what was set since.
func (n *Node) settings() *settings.Values { return n.effective.Load() }

// obey takes over the settings of nodes, and has all partitions follow. It is called from raft0's loop.
func (n *Node) applyBrokerSettings(view *metadata.View) {
	now := effectiveSettings(n.cfg.Settings, view, n.NodeID())
	if now == *n.effective.Swap(&now) {
		return
	}
	for _, t := range view.All() {
		n.topicChanged(t)
	}
}

// effectiveSettings applies the dynamic broker settings of a node to those it was started with.
func effectiveSettings(static settings.Values, view *metadata.View, node int32) settings.Values {
	return static.With(view.Settings(metadata.AllNodes)).With(view.Settings(node))
}

// changed takes note of a topic that is created or changed. It is called from raft0's loop.
func (n *Node) topicChanged(t *metadata.Topic) {
	n.placer.add(t, partitionSettings(n.settings().ForTopic(t.Settings)))
}

// partitionSettings are what a partition obeys whose topic has these settings.
func partitionSettings(v settings.Values) *partition.Settings {
	return &partition.Settings{
		MaxMessageBytes:        v.MessageBytes,
		TimestampBeforeMax:     v.TimestampBeforeMax,
		TimestampAfterMax:      v.TimestampAfterMax,
		ProducerExpiration:     v.ProducerExpiration,
		ProducerEvictionMinAge: v.ProducerEvictionMinAge,
		ProducersMax:           v.ProducersPerPartition,
		Retention:              v.Retention,
		RetentionBytes:         v.RetentionBytes,
		LagMax:                 v.ReplicaLagMax,
		SegmentAge:             v.SegmentAge,
		SegmentBytes:           v.SegmentBytes,
		MinInSync:              v.MinInSync,
	}
}

// AlterTopic changes the settings of a topic, as a View had it, which the caller has checked. When it returns the partitions here
// obey; those of other nodes do soon. Errors are meta's refusals; those of partition.Metadata.Propose; or ctx's: then the settings
// may be changed nevertheless, or soon.
func (n *Node) AlterTopic(ctx context.Context, topic *metadata.Topic, change metadata.Change) error {
	return n.alter(ctx, &metadata.AlterTopic{Name: topic.Name, ID: topic.ID, Change: change})
}

// AlterNodes is AlterTopic for the settings of a node, or of meta.AllNodes.
func (n *Node) AlterNodes(ctx context.Context, node int32, change metadata.Change) error {
	return n.alter(ctx, &metadata.AlterNodes{Node: node, Change: change})
}

func (n *Node) alter(ctx context.Context, command metadata.Command) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	result, err := n.propose(ctx, command)
	return cmp.Or(err, result.Rejected)
}

// AddPartitions gives a topic, as a View had it, more partitions, so that it has count, and returns when each new one has a
// ready leader. assignment has the nodes of the new ones' replicas, the preferred leader first; nil: the node chooses, as for a
// new topic. With validateOnly it only says whether it would. Errors are as of CreateTopic, and meta.ErrUnknownTopic.
func (n *Node) AddPartitions(ctx context.Context, topic *metadata.Topic, count int32, assignment [][]int32, validateOnly bool) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := n.refresh(ctx); err != nil { // what another node has added counts
		return err
	}
	command, err := n.planPartitions(topic, count, assignment)
	if err != nil || validateOnly {
		return err
	}
	if err := n.proposePartitions(ctx, command.ID, command.Partitions, command); err != nil {
		return err
	}
	grown, ok := n.Topics().ByID(command.ID)
	if !ok { // and deleted since
		return nil
	}
	return n.awaitPartitions(ctx, grown, int32(command.From))
}

// planPartitions checks the partitions that are wanted of a topic, and returns the command that adds them.
func (n *Node) planPartitions(topic *metadata.Topic, count int32, assignment [][]int32) (*metadata.AddPartitions, error) {
	view := n.Topics()
	topic, ok := view.ByID(topic.ID)
	if !ok {
		return nil, fmt.Errorf("%w: it is deleted", metadata.ErrUnknownTopic)
	}
	have, replication := len(topic.Partitions), len(topic.Partitions[0].Replicas)
	more := int(count) - have
	switch {
	case more <= 0:
		return nil, fmt.Errorf("%w: topic %q has %d already, and can only get more; %d came", metadata.ErrInvalidPartitions, topic.Name, have, count)
	case count > metadata.PartitionsPerTopicMax:
		return nil, fmt.Errorf("%w: %d, allowed are %d", metadata.ErrInvalidPartitions, count, metadata.PartitionsPerTopicMax)
	case assignment != nil && len(assignment) != more:
		return nil, fmt.Errorf("%w: %d partitions are to be added, but replicas are given for %d", metadata.ErrInvalidAssignment, more, len(assignment))
	case assignment != nil && len(assignment[0]) > 0 && len(assignment[0]) != replication:
		return nil, fmt.Errorf("%w: partitions of topic %q have %d replicas, %d are given", metadata.ErrInvalidAssignment, topic.Name, replication, len(assignment[0]))
	}
	partitions, err := n.assign(view, NewTopic{Partitions: int32(more), Replication: int16(replication), Assignment: assignment})
	if err != nil {
		return nil, err
	}
	return &metadata.AddPartitions{Name: topic.Name, ID: topic.ID, From: have, Partitions: partitions}, n.checkCapacity(partitions)
}
