package api

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/recordclient"
)

// offsetCommit is what a read for a group returns, and its client posts back.
type offsetCommit struct {
	Topic   string       `json:"topic"`
	TopicID string       `json:"topic_id"`
	Offsets []offsetMove `json:"offsets"`
}

type offsetMove struct {
	Partition *int32 `json:"partition"`
	Committed *int64 `json:"committed_offset"` // at the read, or nil for none
	Offset    *int64 `json:"offset"`
}

func (m offsetMove) from() int64 { return *cmp.Or(m.Committed, new(int64(-1))) }

// partitions checks the commit, and returns its partitions.
func (q *offsetCommit) partitions() ([]int32, error) {
	if q.TopicID == "" || q.Offsets == nil {
		return nil, badRequest("topic, topic_id and offsets are required: post the field commit of a read")
	}
	partitions, seen := make([]int32, len(q.Offsets)), make(map[int32]bool)
	for i, m := range q.Offsets {
		switch {
		case m.Partition == nil || m.Offset == nil || *m.Partition < 0 || *m.Offset < 0:
			return nil, badRequest("each item of offsets needs a partition and an offset of at least 0")
		case seen[*m.Partition]:
			return nil, badRequest("partition %d is given more than once", *m.Partition)
		}
		partitions[i], seen[*m.Partition] = *m.Partition, true
	}
	return partitions, nil
}

// plan returns the offsets to commit, given the current ones. duplicate means that the commit moves
// offsets, and that all of them are at their targets already.
//
// A late commit would rewind the group, or undo a reset and so skip records. Kafka's protocol has
// no conditional commit, so a change between this check and the commit goes unnoticed.
func (q *offsetCommit) plan(id [16]byte, current map[int32]int64) (list []adminclient.ResetPartition, duplicate bool, err error) {
	var moves, repeats int
	for _, m := range q.Offsets {
		switch at := current[*m.Partition]; {
		case m.from() == *m.Offset && at != *m.Offset: // nothing was read, and another reader has moved it
			continue
		case m.from() == *m.Offset:
		case at == m.from():
			moves++
		case at == *m.Offset:
			repeats++
		default:
			return nil, false, newError(http.StatusConflict, "OFFSET_CONFLICT", "nothing was committed: the committed offset of "+
				"partition %d has changed from %d to %d since the read; read again", *m.Partition, m.from(), at)
		}
		list = append(list, adminclient.ResetPartition{Topic: q.Topic, TopicID: id, Partition: *m.Partition, New: *m.Offset})
	}
	return list, repeats > 0 && moves == 0, nil
}

func commitOffsets(c *call) (any, error) {
	group, err := c.consumerGroup(kmsg.OffsetCommit)
	if err != nil {
		return nil, err
	}
	var q offsetCommit
	if err := c.decode(&q, resetBytesMax); err != nil {
		return nil, err
	}
	var duplicate bool
	err = c.withCoordinator(func(admin *adminclient.Client) (err error) {
		duplicate, err = c.commit(admin, group, &q)
		return err
	})
	if err != nil {
		return nil, consumeError(err)
	}
	return map[string]bool{"duplicate": duplicate}, nil
}

// commit needs only the coordinator, so it succeeds while a partition has no leader.
func (c *call) commit(admin *adminclient.Client, group string, q *offsetCommit) (duplicate bool, err error) {
	partitions, err := q.partitions()
	if err != nil {
		return false, err
	}
	topic, err := c.consumedTopic(kmsg.OffsetCommit, q.Topic)
	if err != nil {
		return false, err
	}
	if adminclient.FormatTopicID(topic.TopicID) != q.TopicID {
		return false, fmt.Errorf("nothing was committed: %w", recordclient.ErrRecreated)
	}
	for _, partition := range partitions {
		if int(partition) >= len(topic.Partitions) {
			return false, fmt.Errorf("topic %s, partition %d: %w", q.Topic, partition, recordclient.ErrNoPartition)
		}
	}
	current, err := admin.StableOffsets(c.ctx, group, q.Topic, topic.TopicID, partitions)
	if err != nil {
		return false, fmt.Errorf("fetch offsets of group %.200q: %w", group, err)
	}
	list, duplicate, err := q.plan(topic.TopicID, current)
	if len(list) == 0 { // otherwise the coordinator checks for members, atomically with the commit
		return false, cmp.Or(c.checkNoMembers(admin, group), err)
	}
	var failed adminclient.Failures
	results := admin.Commit(c.ctx, group, list)
	for _, p := range list {
		at := adminclient.TopicPartition{Topic: p.Topic, Partition: p.Partition}
		failed.AddChange(results[at].Err, at, "committed")
	}
	if errors.Is(failed.Summary(), kerr.GroupIDNotFound) { // as for a share group
		return false, cmp.Or(c.checkNoMembers(admin, group), failed.Summary())
	}
	return duplicate, failed.Summary()
}
