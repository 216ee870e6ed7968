package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// replicationDefault is the replication factor of a cluster that has as many nodes, unless default.replication.factor says another.
const replicationDefault = 3

// NewTopic is a topic that is wanted.
type NewTopic struct {
	Name string
	// Partitions is their number, and Replication how many replicas each has; -1: the default. Both are passed over when
	// there is an Assignment.
	Partitions  int32
	Replication int16
	// Assignment has the nodes of each partition's replicas, the preferred leader first; nil: the node chooses.
	Assignment [][]int32
	// Settings are those that the topic has of its own, which the caller has checked.
	Settings map[string]string
}

// CreateTopic creates a topic and returns when each of its partitions has a ready leader. With validateOnly it only says
// whether it would, and what it returns has the replicas that the topic would have, and no groups. Errors are meta's refusals;
// partition.ErrDiskFull; raftgroup.ErrOffline, when the topic exists and a partition that has its only replica here cannot be made at
// the moment; or ctx's: then the topic may exist nevertheless.
func (n *Node) CreateTopic(ctx context.Context, t NewTopic, validateOnly bool) (*metadata.Topic, error) {
	if err := metadata.CheckReserved(t.Name); err != nil {
		return nil, err
	}
	return n.createTopic(ctx, t, validateOnly)
}

// createTopic is CreateTopic for the brokers' own topics, too.
func (n *Node) createTopic(ctx context.Context, t NewTopic, validateOnly bool) (*metadata.Topic, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if err := n.refresh(ctx); err != nil { // a topic that another node has deleted is not in the way
		return nil, err
	}
	if err := cmp.Or(n.Topics().CheckNewTopic(t.Name), n.checkReplicas(t, n.expectedBrokers())); err != nil {
		return nil, err
	}
	if err := n.awaitFounders(ctx, t); err != nil {
		return nil, err
	}
	if err := n.awaitDeletion(ctx, t.Name); err != nil {
		return nil, err
	}
	command, err := n.planTopic(t)
	switch {
	case err != nil:
		return nil, err
	case validateOnly:
		return planned(command), nil
	}
	if err := n.proposePartitions(ctx, command.ID, command.Partitions, command); err != nil {
		return nil, err
	}
	if slices.ContainsFunc(command.Partitions, func(replicas []int32) bool { return len(replicas) == 2 }) {
		n.env.Logger.Warn("a partition with two replicas is away when either of their nodes is, and one with three only when two are", "topic", t.Name)
	}
	if err := n.awaitDeletion(ctx, t.Name); err != nil { // the name may have been used again meanwhile
		return nil, err
	}
	topic, ok := n.Topics().ByID(command.ID)
	if !ok { // and deleted since
		return planned(command), nil
	}
	return topic, n.awaitPartitions(ctx, topic, 0)
}

// awaitPartitions waits until each partition of a topic from first on has a ready leader, or until the topic is deleted. It
// returns why one cannot be made that has its only replica here.
func (n *Node) awaitPartitions(ctx context.Context, topic *metadata.Topic, first int32) error {
	if created, ok := n.placer.find(topic.ID, first); ok {
		if err := created.awaitUsable(ctx); err != nil {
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

// planned is a topic that does not exist: it has no groups.
func planned(c *metadata.CreateTopic) *metadata.Topic {
	t := &metadata.Topic{Name: c.Name, ID: c.ID, Partitions: make([]metadata.Partition, len(c.Partitions)), Settings: c.Settings}
	for i, replicas := range c.Partitions {
		t.Partitions[i].Replicas = replicas
	}
	return t
}

// planTopic checks a topic that is wanted, and returns the command that creates it.
func (n *Node) planTopic(t NewTopic) (*metadata.CreateTopic, error) {
	if err := n.Topics().CheckNewTopic(t.Name); err != nil {
		return nil, err
	}
	partitions, err := n.assign(n.Topics(), t)
	if err != nil {
		return nil, err
	}
	command := &metadata.CreateTopic{
		Name: t.Name, Partitions: partitions, Rules: dedupe.RulesVersion, Settings: t.Settings,
		DeletedSince: n.deletedSince(),
	}
	if err := n.checkCapacity(partitions); err != nil {
		return nil, err
	}
	if _, err := io.ReadFull(n.env.Random, command.ID[:]); err != nil {
		return nil, fmt.Errorf("draw a topic id: %w", err)
	}
	return command, nil
}

// checkRoom says why partitions cannot be made at the moment.
func (n *Node) checkCapacity(partitions [][]int32) error {
	if local := n.countLocal(partitions); !n.partitionLimit.has(local) {
		return n.partitionLimitError(local)
	}
	if n.space.Full() {
		return fmt.Errorf("%w: no partition is made", partition.ErrDiskFull)
	}
	return nil
}

// deletedSince is the time, in milliseconds, since when a deletion is so late that producers may have lived through it. One
// that lies ahead of the clock was done before the clock was set back, nobody knows how long ago: it counts as late.
func (n *Node) deletedSince() int64 {
	now := min(n.ClusterTime().UnixMilli(), n.env.Clock.Now().UnixMilli()) // in doubt, a deletion is recent
	return max(now-n.settings().ProducerExpiration.Milliseconds()+1, 1)
}

// checkReplicas says what is wrong with the replicas that are wanted of a new topic, in a cluster of these nodes.
func (n *Node) checkReplicas(t NewTopic, brokers []metadata.Broker) error {
	if t.Assignment != nil {
		return metadata.CheckAssignment(t.Assignment, brokers)
	}
	if t.Partitions < 1 || t.Partitions > metadata.PartitionsPerTopicMax {
		return fmt.Errorf("%w: %d, allowed are 1 to %d", metadata.ErrInvalidPartitions, t.Partitions, metadata.PartitionsPerTopicMax)
	}
	if replication := n.replication(t); replication < 1 || int(replication) > len(brokers) {
		return fmt.Errorf("%w: replication factor %d, but the cluster has %s", metadata.ErrInvalidReplication, replication, countNodes(len(brokers)))
	}
	return nil
}

// assign says where the replicas of a new topic go.
func (n *Node) assign(view *metadata.View, t NewTopic) ([][]int32, error) {
	if err := n.checkReplicas(t, view.Brokers()); err != nil || t.Assignment != nil {
		return t.Assignment, err
	}
	replication := n.replication(t)
	brokers := slices.DeleteFunc(slices.Clone(view.Brokers()), func(b metadata.Broker) bool { return !n.isUp(b.ID) })
	if len(brokers) < int(replication) {
		brokers = view.Brokers() // those that are away get their replicas when they are back
	}
	return metadata.Assign(brokers, loads(view), t.Partitions, replication)
}

// replication is how many replicas each partition of a new topic is to have.
func (n *Node) replication(t NewTopic) int16 {
	if t.Replication == -1 {
		if chosen := n.cfg.Settings.Replication; chosen > 0 {
			return chosen
		}
		return n.defaultReplication()
	}
	return t.Replication
}

// replicationMost is how many replicas a partition has where nobody has said anything else.
func (n *Node) defaultReplication() int16 {
	return int16(min(replicationDefault, len(n.cluster.peers)+1))
}

// expected are the nodes of the cluster, those founders among them that are not known to clients yet.
func (n *Node) expectedBrokers() []metadata.Broker {
	brokers := slices.Clone(n.Brokers())
	for _, founder := range n.cluster.founders {
		if !slices.ContainsFunc(brokers, func(b metadata.Broker) bool { return b.ID == founder }) {
			brokers = append(brokers, metadata.Broker{ID: founder})
		}
	}
	return brokers
}

// awaitFounders waits until the nodes are known to clients that a topic needs, which has nothing wrong otherwise: soon after
// the founding it is no reason to say no for good that some are not.
func (n *Node) awaitFounders(ctx context.Context, t NewTopic) error {
	for {
		applied := n.metadata.Applied() // before the brokers are looked at, so that no change of them is missed
		brokers := n.Brokers()
		if len(brokers) >= len(n.cluster.founders) || n.checkReplicas(t, brokers) == nil {
			return nil
		}
		if err := n.metadata.WaitApplied(ctx, applied+1); err != nil {
			return fmt.Errorf("%w: the cluster's nodes have not all started yet: %d of %d", err, len(brokers), len(n.cluster.founders))
		}
	}
}

// isThere says whether a node is this one, or connected.
func (n *Node) isUp(node int32) bool {
	return node == n.NodeID() || n.cluster.multiNode() && n.cluster.transport.Connected(transport.NodeID(node))
}

func countNodes(nodes int) string {
	if nodes == 1 {
		return "one node"
	}
	return fmt.Sprintf("%d nodes", nodes)
}

// loads counts what each node has to carry already.
func loads(view *metadata.View) map[int32]metadata.Load {
	loads := make(map[int32]metadata.Load)
	for _, t := range view.All() {
		for _, p := range t.Partitions {
			for i, node := range p.Replicas {
				load := loads[node]
				load.Replicas++
				if i == 0 {
					load.Leaders++
				}
				loads[node] = load
			}
		}
	}
	return loads
}

// countHere counts the partitions that have a replica here.
func (n *Node) countLocal(partitions [][]int32) int {
	local := 0
	for _, replicas := range partitions {
		if slices.Contains(replicas, n.NodeID()) {
			local++
		}
	}
	return local
}

// orderPartitions has a command applied that makes partitions of a topic. The room that they take here is given back when there
// will be no such partitions, also when that turns out after the end of ctx: so at most as many proposals outlive their callers
// as there is room for partitions.
func (n *Node) proposePartitions(ctx context.Context, topic metadata.ID, partitions [][]int32, command metadata.Command) error {
	local := n.countLocal(partitions)
	if !n.partitionLimit.reserve(topic, local) {
		return n.partitionLimitError(local)
	}
	result, err := n.propose(ctx, command)
	switch {
	case outcomeKnown(err), n.cluster.multiNode():
		n.partitionLimit.release(topic) // a topic of another node takes its room when it is there, and so does this one
	case ctx.Err() != nil && local > 0:
		n.tasks.Go(func() {
			if _, err := n.propose(n.running, command); outcomeKnown(err) {
				n.partitionLimit.release(topic)
			}
		})
	}
	return cmp.Or(err, result.Rejected)
}

// decided says whether it is known what became of a command that makes partitions: those that it has made have their room by now,
// and others, as when somebody else has made the same ones, need none. After another error they may exist, and their room stays
// taken until the next start.
func outcomeKnown(err error) bool {
	return err == nil || errors.Is(err, raftgroup.ErrNotLeader) || errors.Is(err, raftgroup.ErrOffline)
}

func (n *Node) partitionLimitError(partitions int) error {
	free := n.partitionLimit.available()
	if partitions <= free {
		return fmt.Errorf("%w: others are being added to the topic at the moment", metadata.ErrInvalidPartitions)
	}
	return fmt.Errorf("%w: %d, but this node can open only %d more: allow the process more open files (ulimit -n) and start it again",
		metadata.ErrInvalidPartitions, partitions, free)
}

// awaitLeadership waits until the leadership of a partition is as wanted, as far as this node knows.
func (n *Node) awaitLeadership(ctx context.Context, t *metadata.Topic, partition int32, accept func(Leadership) bool) error {
	for {
		changed := n.leaders.Changed()
		if accept(n.Leadership(t, partition)) {
			return nil
		}
		if _, there := n.placer.find(t.ID, partition); !there {
			return fmt.Errorf("%w: %q is deleted", metadata.ErrUnknownTopic, t.Name)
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

// DeleteTopic deletes a topic, as a View had it, and returns when its partitions here are closed. Other nodes may accept
// writes to it until AwaitDeletions has returned. Files go later. Errors are meta.ErrUnknownTopic, when it is gone already; those of
// partition.Metadata.Propose; or ctx's: then the topic may be deleted nevertheless, or soon.
func (n *Node) DeleteTopic(ctx context.Context, topic *metadata.Topic) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	result, err := n.propose(ctx, &metadata.DeleteTopic{Name: topic.Name, ID: topic.ID, Time: n.ClusterTime().UnixMilli()})
	if err = cmp.Or(err, result.Rejected); err != nil {
		return err
	}
	for {
		closing := n.placer.closing(topic.ID)
		if closing == closedChannel {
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

// deleted takes note that a topic is deleted. It is called from raft0's loop.
func (n *Node) topicDeleted(t *metadata.Topic) {
	n.deletions.record(t.Name)
	n.placer.remove(t)
	n.leaders.WakeWatchers()
}

// retireLeaders keeps the table of leaders free of groups that are deleted for ever.
func (n *Node) pruneLeaders() { n.leaders.DropDeleted(n.Topics().GroupDeleted) }
