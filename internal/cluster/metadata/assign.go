package metadata

import (
	"cmp"
	"fmt"
	"slices"
)

// Load is what a node hosts already.
type Load struct {
	Replicas int
	Leaders  int // replicas that are the preferred leaders of their partitions
}

// Loads maps nodes to their loads. Nodes that host nothing have no entry.
type Loads map[int32]Load

// Add counts a partition with these replicas, preferred leader first, n times. n is -1 to remove
// the partition.
func (l Loads) Add(replicas []int32, n int) {
	for i, node := range replicas {
		load := l[node]
		load.Replicas += n
		if i == 0 {
			load.Leaders += n
		}
		l[node] = load
		if load.Replicas == 0 {
			delete(l, node)
		}
	}
}

// Assign chooses the nodes for each partition of a new topic, preferred leader first. A partition's
// replicas are on distinct nodes and on as many racks as possible. Within that constraint, replicas
// and preferred leaders are balanced across nodes. A node without a rack counts as its own rack.
//
// Broker IDs must be distinct, and a broker missing from load has none. The result is
// deterministic. Errors wrap ErrInvalidReplication or ErrInvalidPartitions.
func Assign(brokers []Broker, load Loads, partitions int32, replication int16) ([][]int32, error) {
	return newAssigner(brokers, load).assign(partitions, replication)
}

// AssignSpread is Assign for a topic that is balanced by itself. own is the load of the topic's
// existing partitions, and the load of the cluster only breaks ties.
func AssignSpread(brokers []Broker, load, own Loads, partitions int32, replication int16) ([][]int32, error) {
	p := newAssigner(brokers, own)
	slices.SortStableFunc(p.nodes, func(a, b *candidate) int {
		return cmp.Or(cmp.Compare(load[a.id].Replicas, load[b.id].Replicas), cmp.Compare(load[a.id].Leaders, load[b.id].Leaders))
	})
	for i, c := range p.nodes {
		c.position = i
	}
	p.turn = 0

	return p.assign(partitions, replication)
}

func (p *assigner) assign(partitions int32, replication int16) ([][]int32, error) {
	switch {
	case replication < 1:
		return nil, fmt.Errorf("%w: replication factor: %d, must be larger than 0", ErrInvalidReplication, replication)
	case int(replication) > len(p.nodes):
		return nil, fmt.Errorf("%w: replication factor: %d larger than available brokers: %d",
			ErrInvalidReplication, replication, len(p.nodes))
	case partitions < 1 || partitions > PartitionsPerTopicMax:
		return nil, fmt.Errorf("%w: %d, must be 1 to %d", ErrInvalidPartitions, partitions, PartitionsPerTopicMax)
	}

	chosen := make([][]*candidate, partitions)
	for i := range chosen {
		chosen[i] = p.choose(int(replication))
		p.turn++
	}
	p.balanceLeaders(chosen)
	assignment := make([][]int32, partitions)
	for i, replicas := range chosen {
		for _, c := range replicas {
			assignment[i] = append(assignment[i], c.id)
		}
	}
	return assignment, nil
}

// assigner is the state of one Assign call.
type assigner struct {
	nodes []*candidate
	racks []int // replicas of the current partition on each rack
	// turn rotates the order among equally loaded nodes, so that single-partition topics do not all
	// go to the first node.
	turn int
}

type candidate struct {
	Load
	id       int32
	position int // index in placement.nodes
	rack     int
	taken    bool // has a replica of the current partition
	// led lists the partitions whose preferred leader is or was this node, by their other nodes.
	led map[*candidate][][]*candidate
}

func newAssigner(brokers []Broker, load Loads) *assigner {
	p := &assigner{}
	racks := map[string]int{}
	for _, b := range slices.SortedFunc(slices.Values(brokers), func(a, b Broker) int { return cmp.Compare(a.ID, b.ID) }) {
		rack, known := racks[b.Rack]
		if !known || b.Rack == "" {
			rack = len(p.racks)
			racks[b.Rack] = rack
			p.racks = append(p.racks, 0)
		}
		p.nodes = append(p.nodes, &candidate{Load: load[b.ID], id: b.ID, position: len(p.nodes), rack: rack})
		p.turn += load[b.ID].Replicas
	}
	return p
}

// choose picks the nodes of one partition.
func (p *assigner) choose(replication int) []*candidate {
	clear(p.racks)
	for _, c := range p.nodes {
		c.taken = false
	}
	replicas := make([]*candidate, replication)
	for i := range replicas {
		best := p.best(p.nodes, func(c *candidate) (int, int) {
			if c.taken {
				return replication, 0 // worse than any rack
			}
			return p.racks[c.rack], c.Replicas
		})
		best.taken = true
		best.Replicas++
		p.racks[best.rack]++
		replicas[i] = best
	}
	leader := p.best(replicas, func(c *candidate) (int, int) { return c.Leaders, c.Replicas })
	leader.Leaders++
	makePreferred(replicas, leader)
	return replicas
}

// best returns the candidate with the smallest key, breaking ties by turn.
func (p *assigner) best(of []*candidate, key func(*candidate) (int, int)) *candidate {
	n := len(p.nodes)
	return slices.MinFunc(of, func(a, b *candidate) int {
		a1, a2 := key(a)
		b1, b2 := key(b)
		return cmp.Or(cmp.Compare(a1, b1), cmp.Compare(a2, b2),
			cmp.Compare((a.position+n-p.turn%n)%n, (b.position+n-p.turn%n)%n))
	})
}

// makePreferred moves leader to the front of replicas.
func makePreferred(replicas []*candidate, leader *candidate) {
	at := slices.Index(replicas, leader)
	replicas[0], replicas[at] = replicas[at], replicas[0]
}

// balanceLeaders shifts preferred leadership along chains of nodes that share partitions, until no
// chain ends at a node with at least two leaders fewer than its start.
func (p *assigner) balanceLeaders(chosen [][]*candidate) {
	for _, replicas := range chosen {
		recordLed(replicas)
	}
	for p.shiftLeadership() {
	}
}

// recordLed adds a partition to those of its preferred leader.
func recordLed(replicas []*candidate) {
	leader := replicas[0]
	if leader.led == nil {
		leader.led = map[*candidate][][]*candidate{}
	}
	for _, follower := range replicas[1:] {
		leader.led[follower] = append(leader.led[follower], replicas)
	}
}

// ledWith returns a partition that c leads and that has a replica on follower, or nil.
func (c *candidate) ledWith(follower *candidate) []*candidate {
	for led := c.led[follower]; len(led) > 0; led = led[1:] {
		if led[0][0] == c {
			return led[0]
		}
		c.led[follower] = led[1:]
	}
	return nil
}

// shiftLeadership finds one such chain by breadth-first search, and reports whether it found one.
// Its cost does not depend on the number of partitions.
func (p *assigner) shiftLeadership() bool {
	for _, from := range p.nodes {
		// via is the partition through which the search reached each node.
		via := map[*candidate][]*candidate{from: nil}
		for queue := []*candidate{from}; len(queue) > 0; queue = queue[1:] {
			if to := queue[0]; to.Leaders < from.Leaders-1 {
				to.Leaders++
				from.Leaders--
				for to != from {
					replicas := via[to]
					previous := replicas[0]
					makePreferred(replicas, to)
					recordLed(replicas)
					to = previous
				}
				return true
			}
			for _, next := range p.nodes {
				if _, seen := via[next]; seen {
					continue
				}
				if replicas := queue[0].ledWith(next); replicas != nil {
					via[next] = replicas
					queue = append(queue, next)
				}
			}
		}
	}
	return false
}

// CheckAssignment validates a manual replica assignment: all partitions need the same nonzero
// number of replicas, on distinct registered brokers. Errors wrap ErrInvalidAssignment or
// ErrInvalidPartitions.
func CheckAssignment(partitions [][]int32, brokers []Broker) error {
	if n := len(partitions); n < 1 || n > PartitionsPerTopicMax {
		return fmt.Errorf("%w: %d, must be 1 to %d", ErrInvalidPartitions, n, PartitionsPerTopicMax)
	}
	for i, replicas := range partitions {
		if len(replicas) == 0 {
			return fmt.Errorf("%w: partition %d of %d has no replicas", ErrInvalidAssignment, i, len(partitions))
		}
		for at, id := range replicas {
			if slices.Contains(replicas[:at], id) {
				return fmt.Errorf("%w: partition %d has broker %d more than once", ErrInvalidAssignment, i, id)
			}
			if !slices.ContainsFunc(brokers, func(b Broker) bool { return b.ID == id }) {
				return fmt.Errorf("%w: partition %d has broker %d, but no such broker is registered", ErrInvalidAssignment, i, id)
			}
		}
		if len(replicas) != len(partitions[0]) {
			return fmt.Errorf("%w: partition %d has %d replicas, but partition 0 has %d",
				ErrInvalidAssignment, i, len(replicas), len(partitions[0]))
		}
	}
	return nil
}
