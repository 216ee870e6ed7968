package groups

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/consumergroup/consumer"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// ConsumerGroupHeartbeat handles ConsumerGroupHeartbeat v0-1 (KIP-848). The client must be allowed
// to describe every topic that it names, and its regex matches only such topics.
func (h *Handler) ConsumerGroupHeartbeat(c *request.Call, req *kmsg.ConsumerGroupHeartbeatRequest) error {
	guard := c.Guard(c.Ctx)
	// A denied name must take the same path whether or not it exists, or its timing would tell.
	unknown := func(name string) bool { _, ok := guard.View.ByName(name); return !ok && guard.ListsTopic(name) }
	if req.MemberEpoch == int32(consumer.JoinEpoch) && orEmpty(req.SubscribedTopicRegex) != "" ||
		slices.ContainsFunc(req.SubscribedTopicNames, unknown) {
		// A topic that was just created through another node would otherwise be assigned a whole
		// heartbeat interval later. Without a confirmation the heartbeat still counts.
		guard = c.ConfirmedResolver(c.Ctx).Guard
	}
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
