package admin

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// UnregisterBroker handles UnregisterBroker v0 (KIP-500) by starting the node's decommission. Unlike
// in Kafka, the node is removed only after its replicas have moved.
func (h *Handler) UnregisterBroker(c *request.Call, req *kmsg.UnregisterBrokerRequest) error {
	ctx, cancel := h.ChangeContext(c, 0)
	defer cancel()
	code, text := errcode.None, ""
	if err := h.Node.ChangeNodeState(ctx, req.BrokerID, "", metadata.NodeDecommissioning); err != nil {
		code, text = h.changeFailure(err, "the decommission may still start: check with `oncemq node list`")
	}
	c.AuditChange(fmt.Sprintf("Broker:%d", req.BrokerID), "", code)
	const response = 16
	return c.Reply(response+len(text), func() kmsg.Response {
		return &kmsg.UnregisterBrokerResponse{ErrorCode: int16(code), ErrorMessage: errorMessage(code, text)}
	})
}

// errorMessage returns the nullable message field that goes with a code.
func errorMessage(code errcode.Code, text string) *string {
	if code == errcode.None {
		return nil
	}
	return &text
}
