package groups

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// OffsetDelete handles OffsetDelete v0 (KIP-496). Unknown partitions fail individually. Offsets of
// topics that the consumer group subscribes to are not deleted.
func (h *Handler) OffsetDelete(c *request.Call, req *kmsg.OffsetDeleteRequest) error {
	find := c.ConfirmedResolver(c.Ctx)
	const response, topic, partition = 16, 16, 8 // upper bounds on the fixed parts
	size := response
	resp := kmsg.NewPtrOffsetDeleteResponse()
	resp.Topics = make([]kmsg.OffsetDeleteResponseTopic, len(req.Topics))
	var partitions []store.Partition
	var rows []*kmsg.OffsetDeleteResponseTopicPartition // parallel to partitions
	for i, requested := range req.Topics {
		known, out := find.ByName(requested.Topic), &resp.Topics[i]
		out.Topic, out.Partitions = requested.Topic, make([]kmsg.OffsetDeleteResponseTopicPartition, len(requested.Partitions))
		size += topic + len(requested.Topic) + partition*len(requested.Partitions)
		for j, p := range requested.Partitions {
			row := &out.Partitions[j]
			row.Partition = p.Partition
			if known == nil || p.Partition < 0 || int(p.Partition) >= len(known.Partitions) {
				row.ErrorCode = int16(find.NotFoundCode(errcode.UnknownTopicOrPartition, errcode.NotCoordinator))
				continue
			}
			rows, partitions = append(rows, row), append(partitions, store.Partition{Topic: known.Name, Index: p.Partition})
		}
	}
	errs, err := []error(nil), coordinator.ErrNotCoordinator
	if !find.Unconfirmed {
		errs, err = h.coordinator.DeleteOffsets(callerOf(c), req.Group, partitions)
	}
	resp.ErrorCode = errcode.OfGroup(err)
	if err != nil {
		resp.Topics = nil
	}
	for i, err := range errs {
		rows[i].ErrorCode = errcode.OfGroup(err)
	}
	return c.Reply(size, func() kmsg.Response { return resp })
}
