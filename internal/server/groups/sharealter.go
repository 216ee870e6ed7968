package groups

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/consumergroup/sharegroup"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// rowError is the code and the message of a row. The zero value means success.
type rowError struct {
	code errcode.Code
	text string
}

// Upper bounds on the fixed parts of the responses that have rowErrors.
const shareResponseBytes, shareTopicBytes, sharePartitionBytes = 16, 32, 32

var unknownPartition = rowError{errcode.UnknownTopicOrPartition, sharegroup.ErrUnknownTopic.Error()}

// rowErrorOf converts an error of the coordinator, which may be nil.
func (h *Handler) rowErrorOf(err error) rowError {
	if err == nil {
		return rowError{}
	}
	return rowError{errcode.Code(errcode.OfGroup(err)), h.groupMessage(err)}
}

// lookupError returns the error for the resolver's latest lookup, which has found no topic.
func lookupError(find *request.TopicResolver) rowError {
	if find.Denied {
		return rowError{errcode.TopicAuthorizationFailed, find.DenialMessage()}
	}
	return unknownPartition
}

// fields returns the error as a response has it.
func (e rowError) fields() (code int16, message *string) {
	if e.code == errcode.None {
		return 0, nil
	}
	return int16(e.code), &e.text
}

// AlterShareGroupOffsets handles AlterShareGroupOffsets v0. The group is created if needed, and must be
// empty unless the request keeps its offsets. Unknown partitions fail individually, and so do those of
// mirrors unless the copier sends the request.
func (h *Handler) AlterShareGroupOffsets(c *request.Call, req *kmsg.AlterShareGroupOffsetsRequest) error {
	find := c.ConfirmedResolver(c.Ctx)
	topics := make([]kmsg.AlterShareGroupOffsetsResponseTopic, len(req.Topics))
	var offsets []store.Commit
	var ids [][16]byte                                            // of the offsets' topics
	var rows []*kmsg.AlterShareGroupOffsetsResponseTopicPartition // parallel to offsets
	for i, requested := range req.Topics {
		out := &topics[i]
		out.Topic = requested.Topic
		out.Partitions = make([]kmsg.AlterShareGroupOffsetsResponseTopicPartition, len(requested.Partitions))

		var failure rowError
		target := commitTarget{topic: find.ByName(requested.Topic)}
		if target.topic == nil {
			failure = lookupError(&find)
		} else {
			out.TopicID = target.topic.ID
			failure.code, failure.text = find.CheckWriter(target.topic, c.FromCopier, errcode.NotCoordinator)
		}
		if failure.code == errcode.None {
			ids = append(ids, out.TopicID)
		}

		code, message := failure.fields()
		for j, p := range requested.Partitions {
			row := &out.Partitions[j]
			row.Partition, row.ErrorCode, row.ErrorMessage = p.Partition, code, message
			if failure.code != errcode.None {
				continue
			}

			deliveries, err := importedDeliveries(&p, c.FromCopier, find.View.Version())
			if err != nil {
				row.ErrorCode, row.ErrorMessage = h.rowErrorOf(err).fields()
				continue
			}
			offset := target.commit(p.Partition, p.StartOffset, -1, nil)
			offset.Share.Deliveries = deliveries
			rows, offsets = append(rows, row), append(offsets, offset)
		}
	}

	alter := h.coordinator.AlterShareOffsets
	if wire.KeepsOffsets(req) {
		alter = h.coordinator.InitShareOffsets
	}

	errs, err := []error(nil), coordinator.ErrNotCoordinator
	if !find.Unconfirmed {
		errs, err = alter(h.writerOf(c, ids), req.GroupID, offsets)
	}
	for i, err := range errs {
		rows[i].ErrorCode, rows[i].ErrorMessage = h.rowErrorOf(err).fields()
	}

	resp := kmsg.NewPtrAlterShareGroupOffsetsResponse()
	resp.ErrorCode, resp.ErrorMessage = h.rowErrorOf(err).fields()
	if err == nil {
		resp.Topics = topics
	}
	return c.Reply(alteredBytes(resp), func() kmsg.Response { return resp })
}

// alteredBytes returns an upper bound on the size of resp.
func alteredBytes(resp *kmsg.AlterShareGroupOffsetsResponse) int {
	size := shareResponseBytes + len(orEmpty(resp.ErrorMessage))
	for _, t := range resp.Topics {
		size += shareTopicBytes + len(t.Topic)
		for _, p := range t.Partitions {
			size += sharePartitionBytes + len(orEmpty(p.ErrorMessage))
		}
	}
	return size
}

// DeleteShareGroupOffsets handles DeleteShareGroupOffsets v0. The group must be empty. Topics that are
// unknown or have no offsets fail individually. A duplicate gets one row.
func (h *Handler) DeleteShareGroupOffsets(c *request.Call, req *kmsg.DeleteShareGroupOffsetsRequest) error {
	find := c.ConfirmedResolver(c.Ctx)
	names := make([]string, len(req.Topics))
	for i, t := range req.Topics {
		names[i] = t.Topic
	}
	names = distinct(names)

	topics := make([]kmsg.DeleteShareGroupOffsetsResponseTopic, len(names))
	var known []string
	var ids [][16]byte                                    // parallel to known
	var rows []*kmsg.DeleteShareGroupOffsetsResponseTopic // parallel to known
	for i, name := range names {
		row := &topics[i]
		row.Topic = name
		topic := find.ByName(name)
		if topic == nil {
			row.ErrorCode, row.ErrorMessage = lookupError(&find).fields()
			continue
		}
		row.TopicID = topic.ID

		// Other clients may delete a mirror's offsets, which the copier then sets again.
		var failure rowError
		if c.FromCopier {
			failure.code, failure.text = find.CheckWriter(topic, true, errcode.NotCoordinator)
		}
		row.ErrorCode, row.ErrorMessage = failure.fields()
		if failure.code == errcode.None {
			rows, known, ids = append(rows, row), append(known, name), append(ids, topic.ID)
		}
	}

	errs, err := []error(nil), coordinator.ErrNotCoordinator
	if !find.Unconfirmed {
		errs, err = h.coordinator.DeleteShareOffsets(h.writerOf(c, ids), req.GroupID, known)
	}
	for i, err := range errs {
		rows[i].ErrorCode, rows[i].ErrorMessage = h.rowErrorOf(err).fields()
	}

	resp := kmsg.NewPtrDeleteShareGroupOffsetsResponse()
	resp.ErrorCode, resp.ErrorMessage = h.rowErrorOf(err).fields()
	if err == nil {
		resp.Topics = topics
	}
	size := shareResponseBytes + len(orEmpty(resp.ErrorMessage))
	for _, t := range resp.Topics {
		size += shareTopicBytes + len(t.Topic) + len(orEmpty(t.ErrorMessage))
	}
	return c.Reply(size, func() kmsg.Response { return resp })
}
