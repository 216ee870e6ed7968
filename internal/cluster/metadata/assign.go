package metadata

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
)

// Load is what a node hosts already.
type Load struct {
	Replicas int
	Leaders  int // replicas that are the preferred leaders of their partitions
}

// Loads maps nodes to their loads. Nodes that host nothing have no entry.
type Loads map[int32]Load

// clone never returns nil.
func (l Loads) clone() Loads {
	cloned := make(Loads, len(l))
	maps.Copy(cloned, l)
	return cloned
}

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
// go to the least loaded nodes, and the preferred leaders are spread over those. A node without a
// rack counts as its own rack.
//
// Broker IDs must be distinct, and a broker missing from load has none. The result is
// deterministic. Errors wrap ErrInvalidReplication or ErrInvalidPartitions.
func Assign(brokers []Broker, load Loads, partitions int32, replication int16) ([][]int32, error) {
	return newAssigner(brokers, load, nil).assign(partitions, replication)
}

// AssignLeadersFirst is Assign that spreads the preferred leaders over all brokers, even over those
// that have the most replicas. The leaders in own count as theirs: those of the topic's existing
// partitions.
func AssignLeadersFirst(brokers []Broker, load, own Loads, partitions int32, replication int16) ([][]int32, error) {
	return newAssigner(brokers, load, own).assignLeadersFirst(partitions, replication)
}

// AssignSpread is AssignLeadersFirst for a topic whose replicas are balanced by themselves too. The
// load of the cluster only breaks ties.
func AssignSpread(brokers []Broker, load, own Loads, partitions int32, replication int16) ([][]int32, error) {
	p := newAssigner(brokers, own, own)
	slices.SortStableFunc(p.nodes, func(a, b *candidate) int {
		return cmp.Or(cmp.Compare(load[a.id].Replicas, load[b.id].Replicas), cmp.Compare(load[a.id].Leaders, load[b.id].Leaders))
	})
	for i, c := range p.nodes {
		c.position = i
	}
	p.turn = 0

	return p.assignLeadersFirst(partitions, replication)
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

	assignment := make([][]int32, partitions)
	for i := range assignment {
		assignment[i] = p.choose(int(replication))
		p.turn++
	}

	leaders := leadersOf(assignment)
	SpreadLeaders(assignment, func(node int32) (LeaderLoad, bool) { return p.byID[node].leaders, true })
	for i, replicas := range assignment {
		p.countShift(leaders[i], replicas[0])
	}
	return assignment, nil
}

func leadersOf(assignment [][]int32) []int32 {
	leaders := make([]int32, len(assignment))
	for i, replicas := range assignment {
		leaders[i] = replicas[0]
	}
	return leaders
}

func (p *assigner) assignLeadersFirst(partitions int32, replication int16) ([][]int32, error) {
	assignment, err := p.assign(partitions, replication)
	for _, replicas := range assignment {
		from := p.byID[replicas[0]]
		to := p.best(p.nodes, compareAsLeaders)
		if from.leaders.Own-to.leaders.Own < 2 {
			continue
		}

		if !slices.Contains(replicas, to.id) {
			p.admit(replicas, to)
		}
		makePreferred(replicas, to.id)
		p.countShift(from.id, to.id)
	}
	return assignment, err
}

// assigner is the state of one Assign call.
type assigner struct {
	nodes []*candidate
	byID  map[int32]*candidate
	racks []int // replicas of the current partition on each rack
	// turn rotates the order among equally loaded nodes, so that single-partition topics do not all
	// go to the first node.
	turn int
}

type candidate struct {
	id       int32
	position int // index in assigner.nodes
	rack     int
	replicas int
	leaders  LeaderLoad
	taken    bool // has a replica of the current partition
}

func newAssigner(brokers []Broker, load, own Loads) *assigner {
	p := &assigner{byID: map[int32]*candidate{}}
	racks := map[string]int{}
	for _, b := range slices.SortedFunc(slices.Values(brokers), func(a, b Broker) int { return cmp.Compare(a.ID, b.ID) }) {
		rack, known := racks[b.Rack]
		if !known || b.Rack == "" {
			rack = len(p.racks)
			racks[b.Rack] = rack
			p.racks = append(p.racks, 0)
		}

		p.byID[b.ID] = &candidate{
			id:       b.ID,
			position: len(p.nodes),
			rack:     rack,
			replicas: load[b.ID].Replicas,
			leaders:  LeaderLoad{Own: own[b.ID].Leaders, Total: load[b.ID].Leaders},
		}
		p.nodes = append(p.nodes, p.byID[b.ID])
		p.turn += load[b.ID].Replicas
	}
	return p
}

// choose picks the nodes of one partition.
func (p *assigner) choose(replication int) []int32 {
	clear(p.racks)
	for _, c := range p.nodes {
		c.taken = false
	}
	neighbors := func(c *candidate) int {
		if c.taken {
			return replication // worse than any rack
		}
		return p.racks[c.rack]
	}

	chosen := make([]*candidate, replication)
	replicas := make([]int32, replication)
	for i := range chosen {
		best := p.best(p.nodes, func(a, b *candidate) int {
			return cmp.Or(cmp.Compare(neighbors(a), neighbors(b)), cmp.Compare(a.replicas, b.replicas))
		})
		best.taken = true
		best.replicas++
		p.racks[best.rack]++
		chosen[i] = best
		replicas[i] = best.id
	}

	leader := p.best(chosen, compareAsLeaders)
	leader.leaders = leader.leaders.plus(1)
	makePreferred(replicas, leader.id)
	return replicas
}

func compareAsLeaders(a, b *candidate) int {
	return cmp.Or(a.leaders.compare(b.leaders), cmp.Compare(a.replicas, b.replicas))
}

// best returns the smallest candidate, breaking ties by turn.
func (p *assigner) best(of []*candidate, compare func(a, b *candidate) int) *candidate {
	n := len(p.nodes)
	return slices.MinFunc(of, func(a, b *candidate) int {
		return cmp.Or(compare(a, b), cmp.Compare((a.position+n-p.turn%n)%n, (b.position+n-p.turn%n)%n))
	})
}

// countShift counts a change of a partition's preferred leader.
func (p *assigner) countShift(from, to int32) {
	p.byID[from].leaders = p.byID[from].leaders.plus(-1)
	p.byID[to].leaders = p.byID[to].leaders.plus(1)
}

// admit puts a node in place of the partition's fullest one. If the partition is in that node's rack
// already, the replica comes from there, so that the partition loses no rack.
func (p *assigner) admit(replicas []int32, to *candidate) {
	others := slices.DeleteFunc(slices.Clone(replicas), func(id int32) bool { return p.byID[id].rack != to.rack })
	if len(others) == 0 {
		others = replicas
	}

	from := slices.MaxFunc(others, func(a, b int32) int { return cmp.Compare(p.byID[a].replicas, p.byID[b].replicas) })
	replicas[slices.Index(replicas, from)] = to.id
	p.byID[from].replicas--
	to.replicas++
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
