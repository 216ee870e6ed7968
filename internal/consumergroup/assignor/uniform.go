package assignor

import (
	"cmp"
	"slices"
)

// workMax limits the heap operations that balancing may spend, to a few tenths of a second, because
// other consumer groups wait for the assignor. Only large groups with thousands of different,
// overlapping subscriptions reach it. Their next assignment continues from the result.
const workMax = 5_000_000

// Uniform balances the number of partitions per member, and otherwise leaves partitions where they
// are. No member ends up with two partitions more than another subscriber of a topic of which it
// has a partition (but see workMax). With equal subscriptions it moves as few partitions as
// possible.
func Uniform(topics []Topic, members []Member) []Assignment {
	b := balancer{group: newGroup(topics, members)}
	b.load = make([]int32, len(members))
	b.held = make([][]holding, len(members))
	b.keep(members)
	b.fill()
	b.work = 0
	for b.round() && b.work < workMax {
	}
	return b.assignments()
}

type partition struct{ topic, index int32 }

// holding is a member's partitions in one pool. The last is the first to be given away.
type holding struct {
	pool       int32
	kept       int // the first so many are from the member's current assignment
	partitions []partition
}

// balancer is the state of Uniform.
//
// The keys in its heaps are loads as of the last look, and are corrected when they reach the top.
// That is exact for loads that rise. A load falls only while it is the highest of its round, so
// that member cannot receive again before the next round rebuilds the heaps.
type balancer struct {
	*group
	load    []int32     // by member, its number of partitions
	held    [][]holding // by member, in the order of pools
	byClass []minHeap   // the members of each class
	byPool  []minHeap   // the classes of each pool, by their least loaded member
	work    int
}

// keep leaves each member the partitions of its current assignment that it may still have.
func (b *balancer) keep(members []Member) {
	for m, position := range b.members {
		m := int32(m)
		for _, current := range members[position].Current {
			t, ok := b.index[current.Topic]
			if !ok || !b.subscribes(m, t) {
				continue
			}
			for _, p := range current.Partitions {
				if p >= 0 && int(p) < len(b.owners[t]) && b.owners[t][p] == none {
					b.give(m, partition{t, p})
				}
			}
		}
		for i := range b.held[m] {
			// In this order a member gives up a part of every topic, not whole topics.
			h := &b.held[m][i]
			h.kept = len(h.partitions)
			slices.SortFunc(h.partitions, func(x, y partition) int {
				return cmp.Or(cmp.Compare(x.index, y.index), cmp.Compare(x.topic, y.topic))
			})
		}
	}
}

// fill gives each partition without an owner to its least loaded subscriber. Pools with few
// subscribers go first, since they leave the least choice.
func (b *balancer) fill() {
	b.buildHeaps()
	order := make([]entry, len(b.pools))
	for p, pool := range b.pools {
		order[p] = newEntry(int32(pool.subscribers), int32(p))
	}
	slices.Sort(order)
	for _, e := range order {
		for _, t := range b.pools[e.id()].topics {
			for p, owner := range b.owners[t] {
				if owner == none {
					b.give(b.leastInPool(e.id()), partition{t, int32(p)})
				}
			}
		}
	}
}

// round takes partitions from the most loaded member until no member has one to give, and reports
// whether any moved. A member that had none to give may have one again in the next round.
func (b *balancer) round() (moved bool) {
	entries := b.buildHeaps()
	// Donors are listed by load. An entry is out of date if its member's load has changed since.
	levels := make([][]int32, 1)
	list := func(m int32) {
		for int(b.load[m]) >= len(levels) {
			levels = append(levels, nil)
		}
		levels[b.load[m]] = append(levels[b.load[m]], m)
	}
	for m := range b.load {
		list(int32(m))
	}
	for level := len(levels) - 1; level > 1; level-- {
		for _, donor := range levels[level] {
			if int(b.load[donor]) != level || b.work >= workMax {
				continue
			}
			if receiver := b.moveFrom(donor); receiver != none {
				list(donor)
				list(receiver)
				moved = true
			}
		}
	}
	b.work += entries // counted last, so that the first round always makes progress
	return moved
}

// moveFrom moves one of the donor's partitions to the least loaded member that can take any, and
// returns that member. It returns none if no move would improve the balance.
func (b *balancer) moveFrom(donor int32) (receiver int32) {
	var from *holding
	receiver = none
	for i := range b.held[donor] {
		h := &b.held[donor][i]
		b.work++
		if len(h.partitions) == 0 {
			continue
		}
		m := b.leastInPool(h.pool)
		if b.load[m]+2 > b.load[donor] {
			continue
		}
		// Among equals, a partition that moves anyway is preferred.
		if from == nil || b.load[m] < b.load[receiver] ||
			b.load[m] == b.load[receiver] && len(h.partitions) > h.kept {
			from, receiver = h, m
		}
	}
	if from != nil {
		last := len(from.partitions) - 1
		b.give(receiver, from.partitions[last])
		from.partitions, from.kept = from.partitions[:last], min(from.kept, last)
		b.load[donor]--
	}
	return receiver
}

func (b *balancer) give(member int32, p partition) {
	pool := b.poolOf[p.topic]
	i, ok := slices.BinarySearchFunc(b.held[member], pool, func(h holding, pool int32) int {
		return cmp.Compare(h.pool, pool)
	})
	if !ok {
		b.held[member] = slices.Insert(b.held[member], i, holding{pool: pool})
	}
	h := &b.held[member][i]
	h.partitions = append(h.partitions, p)
	b.owners[p.topic][p.index] = member
	b.load[member]++
}

// buildHeaps sets up the heaps for the current loads, and returns their total size.
func (b *balancer) buildHeaps() (entries int) {
	if b.byClass == nil {
		b.byClass, b.byPool = make([]minHeap, len(b.classes)), make([]minHeap, len(b.pools))
	}
	for c, members := range b.classes {
		h := slices.Grow(b.byClass[c][:0], len(members))
		for _, m := range members {
			h = append(h, newEntry(b.load[m], m))
		}
		h.init()
		b.byClass[c] = h
		entries += len(h)
	}
	for p, pool := range b.pools {
		h := slices.Grow(b.byPool[p][:0], len(pool.classes))
		for _, c := range pool.classes {
			h = append(h, newEntry(b.byClass[c][0].key(), c))
		}
		h.init()
		b.byPool[p] = h
		entries += len(h)
	}
	return entries
}

// leastInPool returns the least loaded subscriber of a pool.
func (b *balancer) leastInPool(pool int32) int32 {
	for h := b.byPool[pool]; ; b.work++ {
		m := b.leastInClass(h[0].id())
		if b.load[m] == h[0].key() {
			return m
		}
		h.setTop(b.load[m])
	}
}

func (b *balancer) leastInClass(class int32) int32 {
	for h := b.byClass[class]; ; b.work++ {
		m := h[0].id()
		if b.load[m] == h[0].key() {
			return m
		}
		h.setTop(b.load[m])
	}
}

// entry is a key and an ID in one word, so that entries compare by key and then by ID.
type entry int64

func newEntry(key, id int32) entry { return entry(key)<<32 | entry(id) }

func (e entry) key() int32 { return int32(e >> 32) }
func (e entry) id() int32  { return int32(e) }

// minHeap is a binary heap with the smallest entry at index 0.
type minHeap []entry

func (h minHeap) init() {
	for i := len(h)/2 - 1; i >= 0; i-- {
		h.down(i)
	}
}

// setTop replaces the key of the smallest entry.
func (h minHeap) setTop(key int32) {
	h[0] = newEntry(key, h[0].id())
	h.down(0)
}

func (h minHeap) down(i int) {
	for {
		child := 2*i + 1
		if child+1 < len(h) && h[child+1] < h[child] {
			child++
		}
		if child >= len(h) || h[i] <= h[child] {
			return
		}
		h[i], h[child] = h[child], h[i]
		i = child
	}
}
