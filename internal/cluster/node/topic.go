package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/oncemq/oncemq/internal/base/clienterr"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// NewTopic describes a topic to create.
type NewTopic struct {
	Name string
	// Partitions is the partition count, and Replication the replication factor or -1 for the
	// default. Both are ignored if Assignment is set.
	Partitions  int32
	Replication int16
	// Assignment lists the nodes of each partition, preferred leader first. nil lets the node
	// choose.
	Assignment [][]int32
	// Settings are the topic's overrides. The caller must have validated them.
	Settings map[string]string
}

// CreateTopic creates a topic and returns when each partition has a ready leader. With validateOnly
// it changes nothing and returns the planned topic, with replicas but without Raft groups.
//
// Errors are the rejections of package metadata; ErrDiskFull; ErrOffline, if the topic exists but a
// partition whose only replica is local cannot be created yet; and ctx's, after which the topic may
// exist anyway.
func (n *Node) CreateTopic(ctx context.Context, t NewTopic, validateOnly bool) (*metadata.Topic, error) {
	if err := cmp.Or(metadata.CheckReserved(t.Name), n.checkConflictsName(t)); err != nil {
		return nil, err
	}
	return n.createWithAnyName(ctx, t, validateOnly)
}

// createWithAnyName is CreateTopic without the check for reserved names.
func (n *Node) createWithAnyName(ctx context.Context, t NewTopic, validateOnly bool) (*metadata.Topic, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if err := n.client.ConfirmRetrying(ctx); err != nil { // see deletions made through other nodes
		return nil, err
	}
	if err := cmp.Or(n.Topics().CheckNewTopic(t.Name), n.checkReplicas(t, n.expectedBrokers())); err != nil {
		return nil, err
	}
	if err := n.awaitFounders(ctx, t); err != nil {
		return nil, err
	}
	predecessor := n.Topics().LastDeleted(t.Name)
	if err := n.awaitDeletion(ctx, t.Name); err != nil {
		return nil, err
	}
	if err := n.prepareConflictsTopic(ctx, t.Settings, validateOnly); err != nil {
		return nil, err
	}
	command, err := n.planTopic(t)
	switch {
	case err != nil:
		return nil, err
	case validateOnly:
		n.pending.remove(t.Name, 0)
		return planned(command, n.Topics()), nil
	}
	command.Predecessor = &predecessor
	err = n.proposePartitions(ctx, command.ID, command.Partitions, command)
	n.pending.remove(t.Name, 0)
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(command.Partitions, func(replicas []int32) bool { return len(replicas) == 2 }) {
		n.env.Logger.Warn("replication factor 2 tolerates no node failure; factor 3 tolerates one", "topic", t.Name)
	}
	topic, ok := n.Topics().ByID(command.ID)
	if !ok { // deleted in the meantime
		return planned(command, n.Topics()), nil
	}
	return topic, n.awaitPartitions(ctx, topic, 0)
}

// awaitPartitions waits until each partition from first on has a ready leader, or the topic is
// deleted. It fails if a partition whose only replica is local cannot be created.
func (n *Node) awaitPartitions(ctx context.Context, topic *metadata.Topic, first int32) error {
	if created, ok := n.localReplicas.Find(topic.ID, first); ok {
		if err := created.Set().AwaitUsable(ctx); err != nil {
			return err
		}
	}
	for i := first; int(i) < len(topic.Partitions); i++ {
		err := n.awaitLeadership(ctx, topic, i, func(l Leadership) bool { return l.Ready })
		if errors.Is(err, metadata.ErrUnknownTopic) {
			return nil
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// planned returns the topic that a command would create, without Raft groups.
func planned(c *metadata.CreateTopic, view *metadata.View) *metadata.Topic {
	t := &metadata.Topic{Name: c.Name, ID: c.ID, Partitions: make([]metadata.Partition, len(c.Partitions))}
	t.Settings = view.WithTopicDefaults(c.Settings)
	for i, replicas := range c.Partitions {
		t.Partitions[i].Replicas = replicas
	}
	return t
}

// planTopic validates a new topic and returns the command that creates it. Its partitions are
// pending; see assignPending.
func (n *Node) planTopic(t NewTopic) (command *metadata.CreateTopic, err error) {
	if err := n.Topics().CheckNewTopic(t.Name); err != nil {
		return nil, err
	}
	t.Settings = withDefaultPlacement(t, n.Topics())
	noted, err := n.noteKeySecret(&metadata.Topic{Name: t.Name, Settings: t.Settings}, metadata.Change{Set: t.Settings})
	if err != nil {
		return nil, err
	}
	command = &metadata.CreateTopic{Name: t.Name, Rules: newestRules(n.Topics()), Settings: noted.Set, DeletedSince: n.deletedSince()}
	if _, err := io.ReadFull(n.env.Random, command.ID[:]); err != nil {
		return nil, fmt.Errorf("generate topic ID: %w", err)
	}
	if command.Partitions, err = n.assignPending(t, 0); err != nil {
		return nil, err
	}

	chosen := t.Assignment != nil || t.Replication != -1 || n.cfg.Settings.Replication > 0
	lacksNodes := len(command.Partitions[0]) < metadata.DefaultReplication
	command.Provisional = !chosen && lacksNodes && n.Topics().Version() >= metadata.Version6
	return command, nil
}

// checkDiskSpace fails if this node's disk is full, and a new partition would lack a majority of
// replicas with space. local counts the new replicas on this node.
func (n *Node) checkDiskSpace(topic string, partitions [][]int32, local int) error {
	if !n.DiskFull() || metadata.IsCoordinatorTopic(topic) && n.OffsetsHeadroom() > int64(local)*emptyReplicaBytes {
		return nil
	}

	for _, replicas := range partitions {
		withSpace := slices.DeleteFunc(slices.Clone(replicas), n.diskFullOn)
		if len(withSpace) <= len(replicas)/2 {
			return fmt.Errorf("%w: cannot create partitions", partition.ErrDiskFull)
		}
	}
	return nil
}

// deletedSince returns the time, in milliseconds, from which a topic deletion is recent enough for
// producers to have survived it. A deletion in the future predates a backward clock step, so its
// age is unknown and it counts as recent too.
func (n *Node) deletedSince() int64 {
	// in doubt, a deletion is recent
	now := min(n.ClusterTime().UnixMilli(), n.env.Clock.Now().UnixMilli())
	return max(now-n.settings().ProducerExpiration.Milliseconds()+1, 1)
}

// checkReplicas validates a new topic's partition count, replication factor or assignment against
// brokers.
func (n *Node) checkReplicas(t NewTopic, brokers []metadata.Broker) error {
	if t.Assignment != nil {
		return metadata.CheckAssignment(t.Assignment, brokers)
	}
	if t.Partitions < 1 || t.Partitions > metadata.PartitionsPerTopicMax {
		return fmt.Errorf("%w: %d, must be 1 to %d", metadata.ErrInvalidPartitions, t.Partitions, metadata.PartitionsPerTopicMax)
	}
	if replication := n.replication(t); replication < 1 || int(replication) > len(brokers) {
		return fmt.Errorf("%w: replication factor %d, but the cluster has %s",
			metadata.ErrInvalidReplication, replication, countNodes(len(brokers)))
	}
	return nil
}

// replication returns the replication factor of a new topic.
func (n *Node) replication(t NewTopic) int16 {
	if t.Replication == -1 {
		if chosen := n.cfg.Settings.Replication; chosen > 0 {
			return chosen
		}
		return n.defaultReplication()
	}
	return t.Replication
}

// defaultReplication returns the replication factor that applies if none is configured.
func (n *Node) defaultReplication() int16 {
	return int16(min(metadata.DefaultReplication, max(len(n.expectedBrokers()), 1)))
}

// expectedBrokers returns the brokers that may be given replicas, and the founders that have not
// registered yet.
func (n *Node) expectedBrokers() []metadata.Broker {
	view := n.Topics()
	brokers := view.StayingBrokers()
	for _, founder := range n.dir.Founders() {
		member, known := view.Node(founder)
		if _, registered := view.Broker(founder); !registered && (!known || member.State.Staying()) {
			brokers = append(brokers, metadata.Broker{ID: founder})
		}
	}
	return brokers
}

// awaitFounders waits until the nodes that an otherwise valid topic needs have registered. Just
// after bootstrap, a missing registration must not cause a fatal error.
func (n *Node) awaitFounders(ctx context.Context, t NewTopic) error {
	for {
		// read before the brokers, so that no registration is missed
		applied := n.metadata.Applied()
		brokers, expected := n.Topics().StayingBrokers(), len(n.expectedBrokers())
		if len(brokers) >= expected || n.checkReplicas(t, brokers) == nil {
			return nil
		}
		if err := n.metadata.WaitApplied(ctx, applied+1); err != nil {
			return fmt.Errorf("%w: %w", err, clienterr.New("only %d of %d nodes have started", len(brokers), expected))
		}
	}
}

func countNodes(nodes int) string {
	if nodes == 1 {
		return "1 node"
	}
	return fmt.Sprintf("%d nodes", nodes)
}

// countLocal counts the partitions that have a replica on this node.
func (n *Node) countLocal(partitions [][]int32) int {
	local := 0
	for _, replicas := range partitions {
		if slices.Contains(replicas, n.NodeID()) {
			local++
		}
	}
	return local
}

// proposePartitions reserves capacity for new partitions and proposes the command that creates
// them. The reservation is released once the outcome is known, even after ctx has ended. The
// partition limit thus also limits the proposals that outlive their callers.
func (n *Node) proposePartitions(ctx context.Context, topic metadata.ID, partitions [][]int32, command metadata.Command) error {
	local := n.countLocal(partitions)
	if !n.partitionLimit.Reserve(topic, local) {
		return n.reservationError(local)
	}
	result, err := n.client.Propose(ctx, command)
	switch {
	case outcomeKnown(err), n.cluster.multiNode():
		// if the command is applied later, it is counted like another node's
		n.partitionLimit.Release(topic)
	case ctx.Err() != nil && local > 0:
		n.tasks.Go(func() {
			if _, err := n.client.Propose(n.running, command); outcomeKnown(err) {
				n.partitionLimit.Release(topic)
			}
		})
	}
	return cmp.Or(err, result.Rejected)
}

// outcomeKnown reports whether a proposal's error settles its reservation: created partitions are
// counted by now, and otherwise none are needed. After any other error the partitions may exist,
// and the reservation is kept until the next start.
func outcomeKnown(err error) bool {
	return err == nil || errors.Is(err, raftgroup.ErrNotLeader) || errors.Is(err, raftgroup.ErrOffline)
}

// reservationError explains why localreplicas.Limit.Reserve has failed.
func (n *Node) reservationError(partitions int) error {
	free := n.partitionLimit.Available()
	if partitions <= free {
		return fmt.Errorf("%w: partitions are already being added to this topic", metadata.ErrInvalidPartitions)
	}
	return partitionLimitError(n.NodeID(), partitions, free)
}

// awaitLeadership waits until this node's view of a partition's leadership satisfies accept.
func (n *Node) awaitLeadership(ctx context.Context, t *metadata.Topic, partition int32, accept func(Leadership) bool) error {
	for {
		changed := n.leaders.Changed()
		slot, there := n.localReplicas.Find(t.ID, partition)
		if there {
			t = slot.Topic() // the leader may be on a node that a move has added
		}
		if accept(n.Leadership(t, partition)) {
			return nil
		}
		if !there {
			return fmt.Errorf("%w: %q was deleted", metadata.ErrUnknownTopic, t.Name)
		}
		select {
		case <-changed:
		case <-n.running.Done():
			return raftgroup.ErrStopped
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// DeleteTopic deletes a topic from a View and returns when its local replicas are closed. Other
// nodes may accept writes to it until AwaitDeletions returns, and its files are removed later.
// Errors are metadata.ErrUnknownTopic if it is already deleted, those of Controller.Propose, and
// ctx's, after which the deletion may still take effect.
func (n *Node) DeleteTopic(ctx context.Context, topic *metadata.Topic) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := n.client.Execute(ctx, &metadata.DeleteTopic{Name: topic.Name, ID: topic.ID, Time: n.ClusterTime().UnixMilli()}); err != nil {
		return err
	}
	for {
		closing := n.localReplicas.Closing(topic.ID)
		if closing == nil {
			return nil
		}
		select {
		case <-closing:
		case <-n.running.Done():
			return raftgroup.ErrStopped
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// topicDeleted handles a deleted topic. The metadata group's loop calls it.
func (n *Node) topicDeleted(t *metadata.Topic) {
	n.deletions.record(t.Name)
	n.localReplicas.Remove(t)
	n.leaders.WakeWatchers()
}

// AddPartitions extends a topic from a View to count partitions, and returns when each new one has
// a ready leader. assignment lists the nodes of each new partition, preferred leader first; if it
// is nil, they are assigned as for a new topic, or join the others if those are kept together. With
// validateOnly nothing is changed. Errors are those of CreateTopic, metadata.ErrUnknownTopic, and
// metadata.ErrMirror if the View had a mirror that has been sealed since. With dedup.scope=topic, it
// also waits as AwaitChanges does.
func (n *Node) AddPartitions(ctx context.Context, topic *metadata.Topic, count int32, assignment [][]int32, validateOnly bool) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := n.client.ConfirmRetrying(ctx); err != nil { // see partitions added through other nodes
		return err
	}
	command, err := n.planPartitions(topic, count, assignment)
	if err != nil {
		return err
	}
	command.Copier = topic.IsMirror()
	if !validateOnly {
		err = n.proposePartitions(ctx, command.ID, command.Partitions, command)
	}
	n.pending.remove(command.Name, command.From)
	if err != nil || validateOnly {
		return err
	}
	grown, ok := n.Topics().ByID(command.ID)
	if !ok { // deleted in the meantime
		return nil
	}
	err = n.awaitPartitions(ctx, grown, int32(command.From))
	if err != nil || !settings.TopicKeys(grown.Settings).AcrossPartitions() {
		return err
	}
	return n.AwaitChanges(ctx) // the HTTP API chooses partitions under a lease
}

// planPartitions validates an AddPartitions request and returns its command. Its partitions are
// pending; see assignPending.
func (n *Node) planPartitions(topic *metadata.Topic, count int32, assignment [][]int32) (*metadata.AddPartitions, error) {
	topic, ok := n.Topics().ByID(topic.ID)
	if !ok {
		return nil, fmt.Errorf("%w: topic was deleted", metadata.ErrUnknownTopic)
	}
	have, replication := len(topic.Partitions), topic.Partitions[0].ReplicationFactor()
	more := int(count) - have
	switch {
	case more <= 0:
		return nil, fmt.Errorf("%w: topic %q already has %d partitions and can only grow, requested %d",
			metadata.ErrInvalidPartitions, topic.Name, have, count)
	case count > metadata.PartitionsPerTopicMax:
		return nil, fmt.Errorf("%w: %d, must be at most %d", metadata.ErrInvalidPartitions, count, metadata.PartitionsPerTopicMax)
	case assignment != nil && len(assignment) != more:
		return nil, fmt.Errorf("%w: adding %d partitions, but the assignment has %d",
			metadata.ErrInvalidAssignment, more, len(assignment))
	case assignment != nil && len(assignment[0]) > 0 && len(assignment[0]) != replication:
		return nil, fmt.Errorf("%w: topic %q has replication factor %d, but the assignment has %d",
			metadata.ErrInvalidAssignment, topic.Name, replication, len(assignment[0]))
	}
	partitions, err := n.assignPending(NewTopic{
		Name: topic.Name, Partitions: int32(more), Replication: int16(replication), Assignment: assignment, Settings: topic.Settings,
	}, have)
	if err != nil {
		return nil, err
	}
	return &metadata.AddPartitions{Name: topic.Name, ID: topic.ID, From: have, Partitions: partitions}, nil
}
