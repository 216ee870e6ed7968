package node

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/transport"
)

// pendingPartitions holds the partitions that this node has assigned but that may not be in the
// metadata yet. Without it, topics that are created concurrently would all go to the same nodes,
// and could exceed their partition limits.
type pendingPartitions struct {
	// mu is held from reading the View until the new partitions are added. A range that was removed
	// in between would be neither in that View nor here.
	mu       sync.Mutex
	assigned map[partitionRange]*pendingRange
	limitLog sharedlimit.Log
}

// partitionRange names the partitions of a topic from index first on.
type partitionRange struct {
	topic string
	first int
}

func (r partitionRange) isIn(view *metadata.View) bool {
	t, ok := view.ByName(r.topic)
	return ok && len(t.Partitions) > r.first
}

// pendingRange is the load of a partitionRange. Of several requests for it, only one can succeed,
// and only the first is counted.
type pendingRange struct {
	loads    metadata.Loads
	together bool // its topic is kept together
	requests int
}

// add begins a request. The caller holds mu.
func (p *pendingPartitions) add(key partitionRange, loads metadata.Loads, together bool) {
	if p.assigned[key] == nil {
		p.assigned[key] = &pendingRange{loads: loads, together: together}
	}
	p.assigned[key].requests++
}

// remove ends a request that assignPending has accepted.
func (p *pendingPartitions) remove(topic string, first int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	key := partitionRange{topic, first}
	p.assigned[key].requests--
	if p.assigned[key].requests == 0 {
		delete(p.assigned, key)
	}
}

// loads returns the loads of view, plus the pending partitions that it lacks, other than except.
// The caller holds mu.
func (p *pendingPartitions) loads(view *metadata.View, except partitionRange) metadata.Loads {
	loads := view.Loads()
	for key, pending := range p.assigned {
		if key == except || key.isIn(view) {
			continue
		}
		for node, more := range pending.loads {
			loads[node] = metadata.Load{Replicas: loads[node].Replicas + more.Replicas, Leaders: loads[node].Leaders + more.Leaders}
		}
	}
	return loads
}

// togetherLeaders returns the TogetherLeaders of view, plus the pending topics that it lacks, other
// than except. The caller holds mu.
func (p *pendingPartitions) togetherLeaders(view *metadata.View, except partitionRange) (topics, partitions metadata.Loads) {
	topics, partitions = view.TogetherLeaders()
	for key, pending := range p.assigned {
		if !pending.together || key.first > 0 || key == except || key.isIn(view) {
			continue
		}
		for node, load := range pending.loads {
			topics.Add([]int32{node}, min(load.Leaders, 1))
			partitions.Add([]int32{node}, load.Leaders)
		}
	}
	return topics, partitions
}

// assignPending returns the replica assignment of a topic's new partitions, which start at index
// first. It is balanced against the existing and the pending partitions, and leaves out nodes that
// would exceed their partition limit if the others suffice. The partitions are pending until the
// caller calls pendingPartitions.remove.
func (n *Node) assignPending(t NewTopic, first int) ([][]int32, error) {
	n.pending.mu.Lock()
	defer n.pending.mu.Unlock()
	view, key := n.Topics(), partitionRange{t.Name, first}
	if err := n.checkReplicas(t, view.StayingBrokers()); err != nil {
		return nil, err
	}

	loads := n.pending.loads(view, key)
	if err := n.checkClusterLimit(t, view, loads); err != nil {
		return nil, err
	}
	partitions, err := n.assignWithinLimits(t, view.StayingBrokers(), loads, metadata.Assign)

	// Limits, replicas and racks matter more than the placement; see isAsSafe.
	if placed, choose := n.withPlacement(t, view, key); choose != nil {
		preferred, preferredErr := n.assignWithinLimits(placed, view.StayingBrokers(), loads, choose)
		joinsOthers := placed.Assignment != nil
		asSafe := func(others []int32) bool { return n.isAsSafe(view, preferred[0], others, joinsOthers) }
		if preferredErr == nil && (err != nil || slices.ContainsFunc(partitions, asSafe)) {
			partitions, err = preferred, nil
		}
	}
	if full, ok := errors.AsType[nodeFullError](err); ok {
		onNode := func(p metadata.Partition) bool { return slices.Contains(p.Replicas, full.node) }
		n.logPartitionLimit(sharedlimit.NodeReplicas, t, view, onNode)
	}
	if err != nil {
		return nil, err
	}

	n.pending.add(key, loadsOf(partitions), settings.TopicPlacement(t.Settings) == settings.PlaceTogether)
	return partitions, nil
}

// assignFunc has the signature of metadata.Assign.
type assignFunc func(brokers []metadata.Broker, loads metadata.Loads, partitions int32, replication int16) ([][]int32, error)

// withPlacement returns the request and the function that give new partitions their topic's
// dedup.placement. The function is nil if the assignment is manual.
func (n *Node) withPlacement(t NewTopic, view *metadata.View, key partitionRange) (NewTopic, assignFunc) {
	if t.Assignment != nil {
		return t, nil
	}

	topic, exists := view.ByName(t.Name)
	placement := settings.TopicPlacement(t.Settings)
	if placement == settings.PlaceTogether {
		if exists {
			t.Assignment = joinOthers(topic, int(t.Partitions), view.StayingBrokers())
		}
		return t, assignTogether(n.pending.togetherLeaders(view, key))
	}

	own := metadata.Loads{}
	if exists {
		for _, p := range topic.Partitions {
			own.Add(metadata.NodesOf(p.Placement().Wanted), 1)
		}
	}
	assign := metadata.AssignLeadersFirst
	if placement == settings.PlaceSpread {
		assign = metadata.AssignSpread
	}
	return t, func(brokers []metadata.Broker, loads metadata.Loads, partitions int32, replication int16) ([][]int32, error) {
		return assign(brokers, loads, own, partitions, replication)
	}
}

// assignTogether returns the function that gives all partitions the same nodes. Their preferred
// leader is the node that leads the fewest topics that are kept together, and then the fewest of
// their partitions. The arguments are the results of togetherLeaders.
func assignTogether(ledTopics, ledPartitions metadata.Loads) assignFunc {
	return func(brokers []metadata.Broker, loads metadata.Loads, partitions int32, replication int16) ([][]int32, error) {
		compared := metadata.Loads{}
		for node, load := range loads {
			compared[node] = metadata.Load{Replicas: load.Replicas, Leaders: ledPartitions[node].Leaders}
		}

		first, err := metadata.AssignLeadersFirst(brokers, compared, ledTopics, 1, replication)
		return slices.Repeat(first, int(partitions)), err
	}
}

// isAsSafe reports whether nodes are in as many racks as others, and as many of them can store
// records now. If they already hold the topic, a minority may be down. Otherwise a node's restart
// would split the topic, which would still depend on that node.
func (n *Node) isAsSafe(view *metadata.View, nodes, others []int32, holdTopic bool) bool {
	count := func(nodes []int32) (usable, racks int) {
		seen := map[string]bool{}
		for _, id := range nodes {
			if n.Available(id) && !n.diskFullOn(id) {
				usable++
			}
			if b, _ := view.Broker(id); b.Rack == "" || !seen[b.Rack] {
				seen[b.Rack] = true
				racks++
			}
		}
		return usable, racks
	}

	usable, racks := count(nodes)
	otherUsable, otherRacks := count(others)
	onlyMinorityIsDown := usable > len(nodes)/2 && !slices.ContainsFunc(nodes, n.diskFullOn)
	return (usable >= otherUsable || holdTopic && onlyMinorityIsDown) && racks >= otherRacks
}

// assignWithinLimits repeats assign without the candidates that would exceed their partition limit,
// as long as the others suffice. It modifies candidates.
func (n *Node) assignWithinLimits(t NewTopic, candidates []metadata.Broker, loads metadata.Loads, choose assignFunc) ([][]int32, error) {
	for {
		partitions, err := n.assign(t, candidates, loads, choose)
		if err != nil {
			return nil, err
		}

		added := loadsOf(partitions)
		full, err := n.CheckPartitionLimits(loads, added)
		if err != nil && t.Assignment == nil && len(candidates) > int(n.replication(t)) {
			candidates = slices.DeleteFunc(candidates, func(b metadata.Broker) bool { return b.ID == full })
			continue
		}
		if err != nil {
			return nil, err
		}
		return partitions, n.checkDiskSpace(t.Name, partitions, added[n.NodeID()].Replicas)
	}
}

func loadsOf(partitions [][]int32) metadata.Loads {
	loads := metadata.Loads{}
	for _, replicas := range partitions {
		loads.Add(replicas, 1)
	}
	return loads
}

// assign places new partitions on the candidates. As long as enough remain, it leaves out those
// that are unavailable, and then those whose disks are full. Nodes that are down create their
// replicas when they return.
func (n *Node) assign(t NewTopic, candidates []metadata.Broker, loads metadata.Loads, choose assignFunc) ([][]int32, error) {
	if t.Assignment != nil {
		return t.Assignment, nil
	}
	replication := n.replication(t)
	available := slices.DeleteFunc(slices.Clone(candidates), func(b metadata.Broker) bool { return !n.Available(b.ID) })
	if len(available) >= int(replication) {
		candidates = available
	}

	withSpace := slices.DeleteFunc(slices.Clone(available), func(b metadata.Broker) bool { return n.diskFullOn(b.ID) })
	if len(withSpace) >= int(replication) {
		candidates = withSpace
	}
	return choose(candidates, loads, t.Partitions, replication)
}

// withDefaultPlacement returns the settings of a new topic, whose default placement is together if
// it has dedup.scope=topic and no manual assignment spreads it.
func withDefaultPlacement(t NewTopic, view *metadata.View) map[string]string {
	keys := settings.TopicKeys(view.WithTopicDefaults(t.Settings))
	apart := slices.ContainsFunc(t.Assignment, func(nodes []int32) bool { return !slices.Equal(nodes, t.Assignment[0]) })
	if !keys.AcrossPartitions() || apart {
		return t.Settings
	}
	return settings.WithTogetherAsDefault(t.Settings)
}

// joinOthers returns the assignment that puts more partitions on the wanted nodes of a topic that is
// kept together. It returns nil if one of those nodes is leaving the cluster.
func joinOthers(topic *metadata.Topic, more int, staying []metadata.Broker) [][]int32 {
	nodes := metadata.NodesOf(topic.Partitions[topic.FirstUnpinned()].Placement().Wanted)
	assignment := slices.Repeat([][]int32{nodes}, more)
	if metadata.CheckAssignment(assignment, staying) != nil {
		return nil
	}
	return assignment
}

// CheckPartitionLimits returns the first node whose partition limit the added replicas would
// exceed, and the error.
func (n *Node) CheckPartitionLimits(loads, added metadata.Loads) (node int32, err error) {
	for _, node := range slices.Sorted(maps.Keys(added)) {
		limit := n.PartitionsMax(node)
		if free := max(limit-loads[node].Replicas, 0); limit > 0 && added[node].Replicas > free {
			return node, partitionLimitError(node, added[node].Replicas, free)
		}
	}
	return 0, nil
}

// PartitionsMax returns a node's partition limit. A peer's is the one that it last reported, even
// if it is down, or 0 if it has reported none.
func (n *Node) PartitionsMax(node int32) int {
	if node == n.NodeID() {
		return n.cfg.PartitionsMax
	}
	status, _ := n.peers.Recent(transport.NodeID(node))
	return status.PartitionsMax
}

// nodeFullError rejects partitions because of one node's partition limit.
type nodeFullError struct {
	error
	node int32
}

func (e nodeFullError) Unwrap() error { return e.error }

func partitionLimitError(node int32, partitions, free int) error {
	err := fmt.Errorf("%w: %d, but node %d can open only %d more: %s",
		metadata.ErrInvalidPartitions, partitions, node, free, sharedlimit.NodeReplicas.Remedy)
	return nodeFullError{err, node}
}

// checkClusterLimit rejects and logs new partitions that would exceed metadata.PartitionsMax. The
// metadata checks that again, for those that other nodes add at the same time.
func (n *Node) checkClusterLimit(t NewTopic, view *metadata.View, loads metadata.Loads) error {
	free := metadata.PartitionsMax
	for _, load := range loads {
		free -= load.Leaders
	}
	more := max(int(t.Partitions), len(t.Assignment))
	if more <= free {
		return nil
	}

	n.logPartitionLimit(sharedlimit.ClusterPartitions, t, view, func(metadata.Partition) bool { return true })
	return fmt.Errorf("%w: %d, but the cluster can have only %d more: %s",
		metadata.ErrInvalidPartitions, more, max(free, 0), sharedlimit.ClusterPartitions.Remedy)
}

// logPartitionLimit logs that a limit on the partitions that count has rejected t.
func (n *Node) logPartitionLimit(limit sharedlimit.Limit, t NewTopic, view *metadata.View, counts func(metadata.Partition) bool) {
	n.pending.limitLog.WriteUnowned(n.Events(), n.env.Clock.Now(), limit, t.Name, func(yield func(string, int) bool) {
		for _, topic := range view.All() {
			for _, p := range topic.Partitions {
				if counts(p) && !yield(topic.Name, 1) {
					return
				}
			}
		}
	})
}
