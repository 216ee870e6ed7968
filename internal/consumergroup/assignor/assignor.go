// Package assignor computes the target assignment of a consumer group that uses the consumer
// protocol (KIP-848). It is pure: no clock, goroutine, file or randomness.
//
// Invariants:
//
//  1. Every partition of a subscribed topic is assigned to exactly one of the topic's subscribers,
//     whatever the members' current assignments hold.
//  2. The result does not depend on the order of members, topics or subscriptions in the input.
//  3. Assigning again, with the result as the current assignment, changes nothing, unless the
//     uniform assignor reached its work limit.
package assignor

import (
	"bytes"
	"cmp"
	"slices"
)

// Names of the assignors, as in the consumer property group.remote.assignor.
const (
	UniformName = "uniform"
	RangeName   = "range"
)

// TopicID is a topic's UUID.
type TopicID = [16]byte

// Topic is an existing topic with its number of partitions.
type Topic struct {
	ID         TopicID
	Partitions int32
}

// TopicPartitions is a member's share of one topic.
type TopicPartitions struct {
	Topic      TopicID
	Partitions []int32
}

// Assignment is a member's partitions. In a result, topics and partitions are in ascending order,
// no topic is empty, and a member without partitions has nil.
type Assignment []TopicPartitions

// Member is a member of the group.
type Member struct {
	ID       string // unique in the group
	Instance string // group.instance.id; empty for a dynamic member

	// Topics is the subscription, in any order. Unknown and repeated topics are ignored. Members
	// with equal subscriptions should share one slice, which is then read only once.
	Topics []TopicID

	// Current is the member's previous target assignment. It may be out of date in any way.
	Current Assignment
}

// Func is an assignor. It returns one assignment per member, in the order of members. Topics must
// have distinct IDs. It neither modifies nor retains its input, and the caller owns the result.
type Func func(topics []Topic, members []Member) []Assignment

// ByName returns the assignor with the given name, or nil if there is none.
func ByName(name string) Func {
	switch name {
	case UniformName:
		return Uniform
	case RangeName:
		return Range
	}
	return nil
}

// Names returns the names of all assignors. The first is Kafka's default.
func Names() []string { return []string{UniformName, RangeName} }

func compareTopics(a, b Topic) int { return bytes.Compare(a.ID[:], b.ID[:]) }

// compareMembers orders static members by instance ID, and dynamic members after them by member
// ID. A static member thus keeps its place when it returns with a new member ID.
func compareMembers(a, b *Member) int {
	if (a.Instance == "") != (b.Instance == "") {
		return cmp.Compare(b.Instance, a.Instance)
	}
	return cmp.Or(cmp.Compare(a.Instance, b.Instance), cmp.Compare(a.ID, b.ID))
}

// assignments converts the owners of all partitions to the result of a Func.
func (g *group) assignments() []Assignment {
	result := make([]Assignment, len(g.members))
	for t, owners := range g.owners {
		id := g.topics[t].ID
		for p, m := range owners {
			a := &result[g.members[m]]
			if len(*a) == 0 || (*a)[len(*a)-1].Topic != id {
				*a = append(*a, TopicPartitions{Topic: id})
			}
			last := &(*a)[len(*a)-1]
			last.Partitions = append(last.Partitions, int32(p))
		}
	}
	return result
}

// Range gives each subscriber of a topic a contiguous range of its partitions, in the order of
// instance IDs and then member IDs. Topics with the same subscribers and the same number of
// partitions are therefore co-partitioned. Current assignments are ignored.
func Range(topics []Topic, members []Member) []Assignment {
	g := newGroup(topics, members)
	var first []int32
	for _, pool := range g.pools {
		// Only as many subscribers as a topic has partitions can get one.
		most := 0
		for _, t := range pool.topics {
			most = max(most, len(g.owners[t]))
		}
		first = first[:0]
		for _, c := range pool.classes {
			first = append(first, g.classes[c][:min(most, len(g.classes[c]))]...)
		}
		slices.Sort(first)
		for _, t := range pool.topics {
			owners := g.owners[t]
			quota, extra := len(owners)/pool.subscribers, len(owners)%pool.subscribers
			for i := 0; len(owners) > 0; i++ {
				n := quota
				if i < extra {
					n++
				}
				for p := range n {
					owners[p] = first[i]
				}
				owners = owners[n:]
			}
		}
	}
	return g.assignments()
}
