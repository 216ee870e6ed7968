package admin

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/server/request"
)

// listPartitionReassignments answers ListPartitionReassignments (KIP-455), version 0: replicas do not move, so there are none.
func (h *Handler) ListPartitionReassignments(c *request.Call, _ *kmsg.ListPartitionReassignmentsRequest) error {
	const size = 16
	return c.Reply(size, func() kmsg.Response { return kmsg.NewPtrListPartitionReassignmentsResponse() })
}
