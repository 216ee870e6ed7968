package admin

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// DeleteRecords handles DeleteRecords v0-2 (KIP-107), each partition independently. A reported log
// start offset is durable: earlier records are never served again.
func (h *Handler) DeleteRecords(c *request.Call, req *kmsg.DeleteRecordsRequest) error {
	ctx, cancel := h.ChangeContext(c, req.TimeoutMillis)
	defer cancel()
	find := c.ConfirmedResolver(ctx)
	const response, topic, partition = 16, 16, 16 // upper bounds on the fixed parts
	size, partitions := response, 0
	for i := range req.Topics {
		size += topic + len(req.Topics[i].Topic) + len(req.Topics[i].Partitions)*partition
		partitions += len(req.Topics[i].Partitions)
	}
	deletions := make([]recordDeletion, 0, partitions)
	broker := h.layers(find.View).Values()
	for i := range req.Topics {
		found := find.ByName(req.Topics[i].Topic)
		d := recordDeletion{topic: found, code: find.Failure(found, errcode.RequestTimedOut)}
		if found != nil {
			d.code, _ = find.CheckWriter(found, c.FromCopier, errcode.RequestTimedOut)
			d.forbidden = !c.FromCopier && broker.ForTopic(found.Settings).CleanupPolicy == settings.PolicyCompact
			if c.FromCopier {
				d.fence = h.Fence(found.ID)
			}
		}

		for _, p := range req.Topics[i].Partitions {
			d.index, d.before = p.Partition, batch.Offset(p.Offset)
			deletions = append(deletions, d)
		}
	}
	request.Parallel(len(deletions), func(i int) { deletions[i].execute(ctx, h) })
	return c.Reply(size, func() kmsg.Response {
		resp := kmsg.NewPtrDeleteRecordsResponse()
		resp.Topics = make([]kmsg.DeleteRecordsResponseTopic, len(req.Topics))
		for i := range req.Topics {
			topic := &resp.Topics[i]
			topic.Topic = req.Topics[i].Topic
			topic.Partitions = make([]kmsg.DeleteRecordsResponseTopicPartition, len(req.Topics[i].Partitions))
			for j := range topic.Partitions {
				topic.Partitions[j] = deletions[j].row()
			}
			deletions = deletions[len(topic.Partitions):]
		}
		return resp
	})
}

// recordDeletion is the request to advance one partition's log start offset.
type recordDeletion struct {
	topic  *metadata.Topic // nil if not found
	index  int32
	before batch.Offset
	fence  partition.Fence // nil unless a mirror's copier asks
	// forbidden means that the topic is only compacted. As in Kafka, an empty policy allows deletion.
	// A mirror follows its source's log start offset whatever its policy.
	forbidden bool
	code      errcode.Code
	logStart  batch.Offset
}

func (t *recordDeletion) execute(ctx context.Context, h *Handler) {
	if t.code != errcode.None {
		return
	}
	replica, _, code := h.LeaderPartition(t.topic, t.index, -1)
	t.code = code
	if code != errcode.None {
		return
	}
	if metadata.IsCoordinatorTopic(t.topic.Name) {
		t.code = errcode.InvalidTopic
		return
	}
	if t.forbidden {
		t.code = errcode.PolicyViolation
		return
	}
	if ctx.Err() != nil { // the partitions that remain must not all start at once
		t.code = errcode.RequestTimedOut
		return
	}
	var err error
	if t.logStart, err = t.delete(ctx, replica); errors.Is(err, partition.ErrOutOfRange) {
		// A deposed leader that has not noticed yet would reject offsets that it has not seen, so
		// confirm leadership and retry.
		_, t.code = h.ConfirmLeader(ctx, replica, t.topic, t.index, -1)
		if t.code != errcode.None {
			return
		}
		t.logStart, err = t.delete(ctx, replica)
	}
	if err == nil {
		return
	}
	h.LogStorageError("delete records failed", t.topic, t.index, t.before, err)
	t.code = errcode.OfRead(err)
}

func (t *recordDeletion) delete(ctx context.Context, replica request.Partition) (batch.Offset, error) {
	if t.fence != nil {
		return replica.DeleteMirrored(ctx, t.before, t.fence)
	}
	return replica.DeleteRecords(ctx, t.before)
}

func (t *recordDeletion) row() kmsg.DeleteRecordsResponseTopicPartition {
	row := kmsg.NewDeleteRecordsResponseTopicPartition()
	row.Partition, row.ErrorCode, row.LowWatermark = t.index, int16(t.code), -1
	if t.code == errcode.None {
		row.LowWatermark = int64(t.logStart)
	}
	return row
}
