package groups

import (
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// Heartbeat handles Heartbeat v0-4. REBALANCE_IN_PROGRESS (27) tells a member to rejoin.
func (h *Handler) Heartbeat(c *request.Call, req *kmsg.HeartbeatRequest) error {
	err := h.coordinator.Heartbeat(callerOf(c), store.Membership{
		Group: req.Group, Member: req.MemberID, Instance: req.InstanceID, Generation: req.Generation,
	})
	if errors.Is(err, coordinator.ErrLoading) {
		// as in Kafka: the code is fatal to the Java client, and loading restarts the session
		err = nil
	}
	const size = 16
	return c.Reply(size, func() kmsg.Response {
		resp := kmsg.NewPtrHeartbeatResponse()
		resp.ErrorCode = errcode.OfGroup(err)
		return resp
	})
}
