package groups

import (
	"iter"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/consumergroup/consumer"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// ConsumerGroupDescribe handles ConsumerGroupDescribe v0-1 (KIP-848). A classic group is not found,
// upon which clients send DescribeGroups. As in Kafka, the client must be allowed to describe every
// topic that is assigned in the group. A duplicate gets one row.
func (h *Handler) ConsumerGroupDescribe(c *request.Call, req *kmsg.ConsumerGroupDescribeRequest) error {
	slices.Sort(req.Groups)
	ids := slices.Compact(req.Groups)
	caller, done := h.readingCallerOf(c)
	defer done()
	guard := c.Guard(c.Ctx)
	results := forAuthorized(&guard, ids, itself, func(ids []string) []coordinator.Result[*consumer.Description] {
		return h.coordinator.DescribeConsumer(caller, ids)
	})
	const response, row = 16, 64 // upper bounds on the fixed parts
	size := responseSize(response)
	for _, id := range ids {
		size += responseSize(row + len(id))
	}
	for i := range results {
		r := &results[i]
		if r.Err == nil {
			r.Err = authorizeTopics(&guard, assignedTopics(r.Value))
		}
		if r.Err == nil {
			r.Err = size.grow(consumerDescriptionBytes(r.Value))
		}
		if r.Err != nil {
			size += responseSize(len(h.groupMessage(r.Err)))
		}
	}
	resp := kmsg.NewPtrConsumerGroupDescribeResponse()
	return request.ReplyRows(c, int(size), resp, &resp.Groups, len(ids), func(i int) kmsg.ConsumerGroupDescribeResponseGroup {
		row, r := kmsg.NewConsumerGroupDescribeResponseGroup(), results[i]
		row.Group = ids[i]
		if r.Err != nil {
			row.ErrorCode, row.ErrorMessage = errcode.OfGroup(r.Err), new(h.groupMessage(r.Err))
			return row
		}
		d := r.Value
		row.State, row.Epoch, row.AssignmentEpoch, row.AssignorName = d.State, int32(d.Epoch), int32(d.AssignmentEpoch), d.Assignor
		row.Members = make([]kmsg.ConsumerGroupDescribeResponseGroupMember, len(d.Members))
		for i := range d.Members {
			row.Members[i] = describedConsumer(&d.Members[i])
		}
		if req.IncludeAuthorizedOperations {
			row.AuthorizedOperations = guard.Operations(acl.Group(ids[i]))
		}
		return row
	})
}

// assignedTopics yields each topic in the members' current and target assignments once.
func assignedTopics(d *consumer.Description) iter.Seq[string] {
	return func(yield func(string) bool) {
		seen := make(map[string]bool)
		for i := range d.Members {
			for _, t := range slices.Concat(d.Members[i].Assignment, d.Members[i].Target) {
				if !seen[t.Name] && !yield(t.Name) {
					return
				}
				seen[t.Name] = true
			}
		}
	}
}

// consumerDescriptionBytes returns an upper bound on what d adds to its row.
func consumerDescriptionBytes(d *consumer.Description) int {
	const member, name, topic, partition = 48, 3, 28, 4 // upper bounds on the fixed parts
	size := len(d.Assignor)
	for i := range d.Members {
		m := &d.Members[i]
		size += member + len(m.Member) + len(orEmpty(m.Instance)) + len(orEmpty(m.Rack)) +
			len(m.ClientID) + len(m.ClientHost) + len(orEmpty(m.Regex))
		for _, t := range m.Topics {
			size += name + len(t)
		}
		for _, t := range slices.Concat(m.Assignment, m.Target) {
			size += topic + len(t.Name) + partition*len(t.Partitions)
		}
		if size > responseBytesMax { // members share their subscriptions, so the rest may be vast
			break
		}
	}
	return size
}

func describedConsumer(m *consumer.DescribedMember) kmsg.ConsumerGroupDescribeResponseGroupMember {
	assignment := func(topics []consumer.TopicPartitions) kmsg.Assignment {
		rows := make([]kmsg.AssignmentTopicPartition, len(topics))
		for i, t := range topics {
			rows[i].TopicID, rows[i].Topic, rows[i].Partitions = t.ID, t.Name, t.Partitions
		}
		return kmsg.Assignment{TopicPartitions: rows}
	}
	const classicMember, consumerMember = 0, 1 // KIP-1099
	row := kmsg.ConsumerGroupDescribeResponseGroupMember{
		MemberID: m.Member, InstanceID: m.Instance, RackID: m.Rack, MemberEpoch: int32(m.Epoch),
		ClientID: m.ClientID, ClientHost: m.ClientHost, SubscribedTopics: m.Topics, SubscribedTopicRegex: m.Regex,
		Assignment: assignment(m.Assignment), TargetAssignment: assignment(m.Target), MemberType: consumerMember,
	}
	if m.Classic {
		row.MemberType = classicMember
	}
	return row
}
