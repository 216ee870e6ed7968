package groups

import (
	"iter"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/consumergroup/consumer"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// ConsumerGroupHeartbeat handles ConsumerGroupHeartbeat v0-1 (KIP-848). The client must be allowed
// to describe every topic that it names, and its regex matches only such topics.
func (h *Handler) ConsumerGroupHeartbeat(c *request.Call, req *kmsg.ConsumerGroupHeartbeatRequest) error {
	joinsWithRegex := req.MemberEpoch == int32(consumer.JoinEpoch) && orEmpty(req.SubscribedTopicRegex) != ""
	guard := heartbeatGuard(c, req.SubscribedTopicNames, joinsWithRegex)
	var result consumer.Heartbeated
	result.Err = authorizeTopics(&guard, slices.Values(req.SubscribedTopicNames))
	if result.Err == nil {
		beat := heartbeatOf(c, req)
		beat.MayDescribe = guard.TopicFilter()
		result = h.coordinator.ConsumerHeartbeat(callerOf(c), beat)
	}

	resp := kmsg.NewPtrConsumerGroupHeartbeatResponse()
	const response, topic, partition = 32, 24, 4 // upper bounds on the fixed parts
	if result.Err != nil {
		resp.ErrorCode, resp.ErrorMessage = errcode.OfGroup(result.Err), new(h.groupMessage(result.Err))
		return c.Reply(response+len(*resp.ErrorMessage), func() kmsg.Response { return resp })
	}
	size := response + len(result.Member)
	resp.MemberID, resp.MemberEpoch = &result.Member, int32(result.Epoch)
	resp.HeartbeatIntervalMillis = int32(result.HeartbeatInterval)
	if result.Assignment != nil {
		rows := make([]kmsg.ConsumerGroupHeartbeatResponseAssignmentTopic, len(result.Assignment))
		for i, t := range result.Assignment {
			rows[i].TopicID, rows[i].Partitions = t.ID, t.Partitions
			size += topic + partition*len(t.Partitions)
		}
		resp.Assignment = &kmsg.ConsumerGroupHeartbeatResponseAssignment{Topics: rows}
	}
	return c.Reply(size, func() kmsg.Response { return resp })
}

// heartbeatGuard returns the guard for a heartbeat that subscribes to topics. It confirms the metadata
// if always is set or a topic is unknown, since one that was just created through another node would
// otherwise be assigned a whole heartbeat interval later. Without a confirmation the heartbeat still
// counts.
func heartbeatGuard(c *request.Call, topics []string, always bool) request.Guard {
	guard := c.Guard(c.Ctx)
	// A denied name must take the same path whether or not it exists, or its timing would tell.
	unknown := func(name string) bool { _, ok := guard.View.ByName(name); return !ok && guard.ListsTopic(name) }
	if always || slices.ContainsFunc(topics, unknown) {
		return c.ConfirmedResolver(c.Ctx).Guard
	}
	return guard
}

// heartbeatOf converts a request. Null lists stay nil, and empty ones do not become nil.
func heartbeatOf(c *request.Call, req *kmsg.ConsumerGroupHeartbeatRequest) *consumer.Heartbeat {
	beat := &consumer.Heartbeat{
		Group: req.Group, Member: req.MemberID, Epoch: consumer.Epoch(req.MemberEpoch),
		Instance: req.InstanceID, Rack: req.RackID,
		ClientID: string(c.ClientID), ClientHost: hostText(c.RemoteAddr),
		RebalanceTimeout: store.Millis(req.RebalanceTimeoutMillis),
		Topics:           req.SubscribedTopicNames, Regex: req.SubscribedTopicRegex, Assignor: req.ServerAssignor,
		RequireID: c.Version() >= 1,
	}
	if req.Topics != nil {
		beat.Owned = make([]consumer.TopicPartitions, len(req.Topics))
		for i, t := range req.Topics {
			beat.Owned[i] = consumer.TopicPartitions{ID: t.TopicID, Partitions: t.Partitions}
		}
	}
	return beat
}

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
	size := checkDescriptions(h, &guard, ids, results, assignedTopics, consumerDescriptionBytes)
	resp := kmsg.NewPtrConsumerGroupDescribeResponse()
	return request.ReplyRows(c, size, resp, &resp.Groups, len(ids), func(i int) kmsg.ConsumerGroupDescribeResponseGroup {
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
