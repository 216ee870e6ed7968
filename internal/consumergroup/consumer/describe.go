package consumer

import (
	"slices"

	"github.com/oncemq/oncemq/internal/consumergroup/classic"
)

// Description is a group in a ConsumerGroupDescribe response.
type Description struct {
	State                  string
	Epoch, AssignmentEpoch Epoch
	Assignor               string
	Members                []DescribedMember // in the order in which they joined
}

// DescribedMember is a member in a ConsumerGroupDescribe response. The caller may retain Topics but
// not modify it.
type DescribedMember struct {
	Member               string
	Instance, Rack       *string
	Epoch                Epoch
	ClientID, ClientHost string
	Topics               []string
	Regex                *string
	// Assignment includes the partitions that the member has yet to revoke.
	Assignment, Target []TopicPartitions
	Classic            bool // the member uses the classic protocol
}

// DescribeConsumer handles ConsumerGroupDescribe for one group, and omits the assigned topics that
// are not in topics. The error wraps store.ErrGroupNotFound, also for a classic group.
func (g *Groups) DescribeConsumer(name string, topics Topics) (*Description, error) {
	gr := g.groups[name]
	if gr == nil {
		return nil, g.notFound(name)
	}
	d := &Description{State: gr.state(), Epoch: gr.epoch, AssignmentEpoch: gr.assignmentEpoch, Assignor: gr.assignor()}
	for _, m := range gr.sortedMembers() {
		held := sorted(slices.Concat(m.assigned, m.revoking))
		d.Members = append(d.Members, DescribedMember{
			Member: m.id, Instance: nullable(m.instance), Rack: nullable(m.rack), Epoch: m.epoch,
			ClientID: m.clientID, ClientHost: m.clientHost, Topics: m.topics.names, Regex: nullable(m.regex),
			Assignment: existing(held, topics), Target: existing(m.target, topics), Classic: m.isClassic(),
		})
	}
	return d, nil
}

// existing returns a as in a response, without the topics that were deleted or created again. A
// member holds those until its next heartbeats.
func existing(a assignment, topics Topics) []TopicPartitions {
	return slices.DeleteFunc(a.topics(), func(t TopicPartitions) bool {
		id, partitions := topics.ByName(t.Name)
		return partitions == 0 || id != t.ID
	})
}

// DescribeItems returns the approximate number of members, topic names and partitions in a group's
// Description, in constant time.
func (g *Groups) DescribeItems(name string) int {
	if gr := g.groups[name]; gr != nil {
		return len(gr.members) + gr.size/nameBytes
	}
	return 0
}

// Describe handles DescribeGroups for one group. It returns nil unless that is a classic group.
func (g *Groups) Describe(name string) *classic.Description {
	if g.IsConsumerGroup(name) || g.CheckNotShare(name) != nil {
		return nil
	}
	return g.classic.Describe(name)
}
