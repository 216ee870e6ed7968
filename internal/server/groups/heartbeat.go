package groups

import (
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// heartbeat answers Heartbeat, version 0 to 4. By REBALANCE_IN_PROGRESS (27) a member learns that it has to join again.
func (h *Handler) Heartbeat(c *request.Call, req *kmsg.HeartbeatRequest) error {
	err := h.coordinator.Heartbeat(callerOf(c), classic.Membership{
		Group: req.Group, Member: req.MemberID, Instance: req.InstanceID, Generation: req.Generation,
	})
	if errors.Is(err, coordinator.ErrLoading) {
		err = nil // as in Kafka: its client gives up at this code, and the session begins anew with the coordinator
	}
	const size = 16
	return c.Reply(size, func() kmsg.Response {
		resp := kmsg.NewPtrHeartbeatResponse()
		resp.ErrorCode = errcode.OfGroup(err)
		return resp
	})
}
