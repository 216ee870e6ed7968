package admin

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/server/request"
)

// ListPartitionReassignments handles ListPartitionReassignments v0 (KIP-455). Replicas never move,
// so the list is empty.
func (h *Handler) ListPartitionReassignments(c *request.Call, _ *kmsg.ListPartitionReassignmentsRequest) error {
	const size = 16
	return c.Reply(size, func() kmsg.Response { return kmsg.NewPtrListPartitionReassignmentsResponse() })
}
