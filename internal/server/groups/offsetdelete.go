package groups

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// OffsetDelete handles OffsetDelete v0 (KIP-496). Offsets of topics that the consumer group
// subscribes to are not deleted.
func (h *Handler) OffsetDelete(c *request.Call, req *kmsg.OffsetDeleteRequest) error {
	var partitions []classic.Partition
	const response, topic, partition = 16, 16, 8 // upper bounds on the fixed parts
	size := response
	for i := range req.Topics {
		t := &req.Topics[i]
		size += topic + len(t.Topic) + partition*len(t.Partitions)
		for _, p := range t.Partitions {
			partitions = append(partitions, groupPartition(t.Topic, p.Partition))
		}
	}
	errs, err := h.coordinator.DeleteOffsets(callerOf(c), req.Group, partitions)
	return c.Reply(size, func() kmsg.Response {
		resp := kmsg.NewPtrOffsetDeleteResponse()
		if resp.ErrorCode = errcode.OfGroup(err); err != nil {
			return resp
		}
		resp.Topics = make([]kmsg.OffsetDeleteResponseTopic, len(req.Topics))
		for i := range req.Topics {
			t := &resp.Topics[i]
			t.Topic = req.Topics[i].Topic
			t.Partitions = make([]kmsg.OffsetDeleteResponseTopicPartition, len(req.Topics[i].Partitions))
			for j := range t.Partitions {
				t.Partitions[j].Partition, t.Partitions[j].ErrorCode = req.Topics[i].Partitions[j].Partition, errcode.OfGroup(errs[0])
				errs = errs[1:]
			}
		}
		return resp
	})
}
