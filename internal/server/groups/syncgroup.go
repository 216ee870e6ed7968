package groups

import (
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// SyncGroup handles SyncGroup v0-5. It responds once the consumer group's leader has sent the
// assignment.
func (h *Handler) SyncGroup(c *request.Call, req *kmsg.SyncGroupRequest) error {
	assignments := make(map[string][]byte, len(req.GroupAssignment))
	for _, a := range req.GroupAssignment {
		assignments[a.MemberID] = a.MemberAssignment
	}
	synced := h.coordinator.Sync(longWaitCallerOf(c), &classic.Sync{
		Membership:   store.Membership{Group: req.Group, Member: req.MemberID, Instance: req.InstanceID, Generation: req.Generation},
		ProtocolType: req.ProtocolType, Protocol: req.Protocol, Assignments: assignments,
	})
	if errors.Is(synced.Err, coordinator.ErrLoading) {
		// the Java client rejoins on this code; the other is fatal
		synced.Err = classic.ErrRebalanceInProgress
	}
	const response = 32 // upper bound on the fixed part
	size := response + len(synced.ProtocolType) + len(synced.Protocol) + len(synced.Assignment)
	return c.Reply(size, func() kmsg.Response {
		resp := kmsg.NewPtrSyncGroupResponse()
		resp.ErrorCode = errcode.OfGroup(synced.Err)
		if synced.Err == nil {
			resp.ProtocolType, resp.Protocol, resp.MemberAssignment = &synced.ProtocolType, &synced.Protocol, synced.Assignment
		}
		return resp
	})
}
