package groups

import (
	"iter"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/consumergroup/sharegroup"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// ShareGroupHeartbeat handles ShareGroupHeartbeat v1 (KIP-932). The client must be allowed to
// describe every topic that it names.
func (h *Handler) ShareGroupHeartbeat(c *request.Call, req *kmsg.ShareGroupHeartbeatRequest) error {
	guard := heartbeatGuard(c, req.SubscribedTopicNames, false)
	var result sharegroup.Heartbeated
	result.Err = authorizeTopics(&guard, slices.Values(req.SubscribedTopicNames))
	if result.Err == nil {
		result = h.coordinator.ShareHeartbeat(callerOf(c), sharegroup.Heartbeat{
			Group: req.GroupID, Member: req.MemberID, Epoch: sharegroup.Epoch(req.MemberEpoch), Rack: req.RackID,
			ClientID: string(c.ClientID), ClientHost: hostText(c.RemoteAddr), Topics: req.SubscribedTopicNames,
		})
	}

	resp := kmsg.NewPtrShareGroupHeartbeatResponse()
	const response = 32 // upper bound on the fixed part
	if result.Err != nil {
		resp.ErrorCode, resp.ErrorMessage = errcode.OfGroup(result.Err), new(h.groupMessage(result.Err))
		return c.Reply(response+len(*resp.ErrorMessage), func() kmsg.Response { return resp })
	}

	resp.MemberID, resp.MemberEpoch = &req.MemberID, int32(result.Epoch)
	resp.HeartbeatIntervalMillis = int32(result.HeartbeatInterval)
	return c.Reply(response+len(req.MemberID)+assignmentBytes(result.Assignment), func() kmsg.Response {
		if result.Assignment != nil {
			var indexes partitionIndexes
			rows := make([]kmsg.ShareGroupHeartbeatResponseAssignmentTopicPartition, len(result.Assignment))
			for i, t := range result.Assignment {
				rows[i].TopicID, rows[i].Partitions = t.ID, indexes.below(t.Partitions)
			}
			resp.Assignment = &kmsg.ShareGroupHeartbeatResponseAssignment{TopicPartitions: rows}
		}
		return resp
	})
}

// partitionIndexes holds 0, 1, 2 and so on, so that all assignments of a response can share them.
type partitionIndexes []int32

// below returns the indexes of a topic with n partitions.
func (p *partitionIndexes) below(n int32) []int32 {
	for i := int32(len(*p)); i < n; i++ {
		*p = append(*p, i)
	}
	return (*p)[:n]
}

// assignmentBytes returns an upper bound on what an assignment adds to a response.
func assignmentBytes(assignment []sharegroup.Topic) (size int) {
	const topic, partition = 28, 4 // upper bounds on the fixed parts
	for _, t := range assignment {
		size += topic + len(t.Name) + partition*int(t.Partitions)
	}
	return size
}

// ShareGroupDescribe handles ShareGroupDescribe v1. As in Kafka, the client must be allowed to
// describe every topic that is assigned in the group. A duplicate gets one row.
func (h *Handler) ShareGroupDescribe(c *request.Call, req *kmsg.ShareGroupDescribeRequest) error {
	ids := distinct(req.GroupIDs)
	caller, done := h.readingCallerOf(c)
	defer done()
	guard := c.Guard(c.Ctx)
	results := forAuthorized(&guard, ids, itself, func(ids []string) []coordinator.Result[*sharegroup.Description] {
		return h.coordinator.DescribeShare(caller, ids)
	})
	size := checkDescriptions(h, &guard, ids, results, sharedTopics, shareDescriptionBytes)

	var indexes partitionIndexes
	resp := kmsg.NewPtrShareGroupDescribeResponse()
	return request.ReplyRows(c, size, resp, &resp.Groups, len(ids), func(i int) kmsg.ShareGroupDescribeResponseGroup {
		row, r := kmsg.NewShareGroupDescribeResponseGroup(), results[i]
		row.GroupID = ids[i]
		if r.Err != nil {
			row.ErrorCode, row.ErrorMessage = errcode.OfGroup(r.Err), new(h.groupMessage(r.Err))
			return row
		}

		d := r.Value
		row.GroupState, row.Assignor = d.State, sharegroup.Assignor
		row.GroupEpoch, row.AssignmentEpoch = int32(d.Epoch), int32(d.Epoch)
		for i := range d.Members {
			row.Members = append(row.Members, describedShareMember(&d.Members[i], &indexes))
		}
		if req.IncludeAuthorizedOperations {
			row.AuthorizedOperations = guard.Operations(acl.Group(ids[i]))
		}
		return row
	})
}

// sharedTopics yields each topic in the members' assignments once.
func sharedTopics(d *sharegroup.Description) iter.Seq[string] {
	return func(yield func(string) bool) {
		seen := make(map[string]bool)
		for i := range d.Members {
			for _, t := range d.Members[i].Assignment {
				if !seen[t.Name] && !yield(t.Name) {
					return
				}
				seen[t.Name] = true
			}
		}
	}
}

// shareDescriptionBytes returns an upper bound on what d adds to its row.
func shareDescriptionBytes(d *sharegroup.Description) (size int) {
	const member, name = 32, 3 // upper bounds on the fixed parts
	for i := range d.Members {
		m := &d.Members[i]
		size += member + len(m.Member) + len(m.Rack) + len(m.ClientID) + len(m.ClientHost) + assignmentBytes(m.Assignment)
		for _, t := range m.Topics {
			size += name + len(t)
		}
	}
	return size
}

func describedShareMember(m *sharegroup.DescribedMember, indexes *partitionIndexes) kmsg.ShareGroupDescribeResponseGroupMember {
	row := kmsg.ShareGroupDescribeResponseGroupMember{
		MemberID: m.Member, MemberEpoch: int32(m.Epoch), ClientID: m.ClientID, ClientHost: m.ClientHost,
		SubscribedTopicNames: m.Topics,
	}
	if m.Rack != "" {
		row.RackID = &m.Rack
	}

	topics := make([]kmsg.ShareGroupDescribeResponseGroupMemberAssignmentTopicPartition, len(m.Assignment))
	for i, t := range m.Assignment {
		topics[i].TopicID, topics[i].Topic, topics[i].Partitions = t.ID, t.Name, indexes.below(t.Partitions)
	}
	row.Assignment.TopicPartitions = topics
	return row
}
