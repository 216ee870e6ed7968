package groups

import (
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// syncGroup answers SyncGroup, version 0 to 5, when the leader of the group has sent the assignment.
func (h *Handler) SyncGroup(c *request.Call, req *kmsg.SyncGroupRequest) error {
	assignments := make(map[string][]byte, len(req.GroupAssignment))
	for _, a := range req.GroupAssignment {
		assignments[a.MemberID] = a.MemberAssignment
	}
	synced := h.coordinator.Sync(longWaitCallerOf(c), &classic.Sync{
		Membership:   classic.Membership{Group: req.Group, Member: req.MemberID, Instance: req.InstanceID, Generation: req.Generation},
		ProtocolType: req.ProtocolType, Protocol: req.Protocol, Assignments: assignments,
	})
	if errors.Is(synced.Err, coordinator.ErrLoading) {
		synced.Err = classic.ErrRebalanceInProgress // Kafka's client gives up at the other code, and joins anew at this one
	}
	const response = 32 // more than the fixed parts
	size := response + len(synced.ProtocolType) + len(synced.Protocol) + len(synced.Assignment)
	return c.Reply(size, func() kmsg.Response {
		resp := kmsg.NewPtrSyncGroupResponse()
		if resp.ErrorCode = errcode.OfGroup(synced.Err); synced.Err == nil {
			resp.ProtocolType, resp.Protocol, resp.MemberAssignment = &synced.ProtocolType, &synced.Protocol, synced.Assignment
		}
		return resp
	})
}
