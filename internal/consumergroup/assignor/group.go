package assignor

import (
	"encoding/binary"
	"slices"
)

// none stands for no member, class or pool.
const none = -1

// group is an assignor's input with members and topics numbered in their canonical order.
//
// Members with the same subscription form a class, and topics with the same subscribers form a
// pool. A usual group has one of each, so the work does not grow with members times topics.
type group struct {
	topics  []Topic
	index   map[TopicID]int32 // numbers of the topics that have partitions
	poolOf  []int32           // by topic; none without subscribers
	owners  [][]int32         // by topic and partition; empty without subscribers
	members []int             // by member, its position in the input
	classOf []int32           // by member
	classes [][]int32         // the members of each class, ascending
	pools   []pool
}

type pool struct {
	topics      []int32 // ascending
	classes     []int32 // ascending
	subscribers int
}

func newGroup(topics []Topic, members []Member) *group {
	g := &group{topics: slices.SortedFunc(slices.Values(topics), compareTopics)}
	g.index = make(map[TopicID]int32, len(topics))
	for t, topic := range g.topics {
		if topic.Partitions > 0 {
			g.index[topic.ID] = int32(t)
		}
	}
	g.members = make([]int, len(members))
	for i := range members {
		g.members[i] = i
	}
	slices.SortFunc(g.members, func(a, b int) int { return compareMembers(&members[a], &members[b]) })
	g.formPools(g.formClasses(members))
	return g
}

// formClasses groups the members, and returns the classes that subscribe to each topic.
func (g *group) formClasses(members []Member) [][]int32 {
	type slice struct {
		first  *TopicID
		length int
	}
	bySlice, byContent := map[slice]int32{}, numbering{}
	subscribers := make([][]int32, len(g.topics))
	g.classOf = make([]int32, len(members))
	var topics []int32
	for m, position := range g.members {
		ids := members[position].Topics
		var identity slice
		if len(ids) > 0 {
			identity = slice{&ids[0], len(ids)}
		}
		c, ok := bySlice[identity]
		if !ok {
			topics = topics[:0]
			for _, id := range ids {
				if t, ok := g.index[id]; ok {
					topics = append(topics, t)
				}
			}
			slices.Sort(topics)
			topics = slices.Compact(topics)
			if c = byContent.number(topics); int(c) == len(g.classes) {
				g.classes = append(g.classes, nil)
				for _, t := range topics {
					subscribers[t] = append(subscribers[t], c)
				}
			}
			bySlice[identity] = c
		}
		g.classOf[m] = c
		g.classes[c] = append(g.classes[c], int32(m))
	}
	return subscribers
}

// formPools groups the topics, given the classes that subscribe to each.
func (g *group) formPools(subscribers [][]int32) {
	var byContent numbering
	g.poolOf, g.owners = make([]int32, len(g.topics)), make([][]int32, len(g.topics))
	for t, classes := range subscribers {
		if len(classes) == 0 {
			g.poolOf[t] = none
			continue
		}
		p := byContent.number(classes)
		if int(p) == len(g.pools) {
			g.pools = append(g.pools, pool{classes: classes})
			for _, c := range classes {
				g.pools[p].subscribers += len(g.classes[c])
			}
		}
		g.poolOf[t] = p
		g.pools[p].topics = append(g.pools[p].topics, int32(t))
		g.owners[t] = slices.Repeat([]int32{none}, int(g.topics[t].Partitions))
	}
}

// subscribes reports whether a member subscribes to a topic that has partitions.
func (g *group) subscribes(member, topic int32) bool {
	if g.poolOf[topic] == none {
		return false
	}
	_, ok := slices.BinarySearch(g.pools[g.poolOf[topic]].classes, g.classOf[member])
	return ok
}

// numbering numbers distinct lists from 0, in the order in which it first sees them.
type numbering struct {
	seen map[string]int32
	key  []byte
}

func (n *numbering) number(list []int32) int32 {
	n.key = n.key[:0]
	for _, v := range list {
		n.key = binary.AppendUvarint(n.key, uint64(v))
	}
	number, ok := n.seen[string(n.key)]
	if !ok {
		if n.seen == nil {
			n.seen = map[string]int32{}
		}
		number = int32(len(n.seen))
		n.seen[string(n.key)] = number
	}
	return number
}
