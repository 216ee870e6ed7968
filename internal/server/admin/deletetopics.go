package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// deleteTopics answers DeleteTopics, version 0 to 6: each topic by itself, by name or, from version 6 on, by name or id
// (KIP-516). No node accepts writes to a topic that is reported as deleted.
func (h *Handler) DeleteTopics(c *request.Call, req *kmsg.DeleteTopicsRequest) error {
	ctx, cancel := h.ChangeContext(c, req.TimeoutMillis)
	defer cancel()
	deletions := h.findDeletions(ctx, c.Version(), req)
	request.Parallel(len(deletions), func(i int) { deletions[i].execute(ctx, h.Node) })
	h.awaitFence(ctx, deletions)
	const response, row = 16, 32 // more than the fixed parts of each
	size := response
	for i := range deletions {
		size += row + len(deletions[i].nameOf()) + len(deletions[i].text)
	}
	return c.Reply(size, func() kmsg.Response {
		resp := kmsg.NewPtrDeleteTopicsResponse()
		resp.Topics = make([]kmsg.DeleteTopicsResponseTopic, len(deletions))
		for i := range deletions {
			resp.Topics[i] = deletions[i].row()
		}
		return resp
	})
}

// deletion is a topic that a request names.
type topicDeletion struct {
	name  *string // nil: named by id
	id    [16]byte
	topic *metadata.Topic // nil: it does not exist, or is not named rightly
	code  errcode.Code
	text  string
}

// findDeletions finds what a request names. What it names more than once is refused, in one row.
func (h *Handler) findDeletions(ctx context.Context, version int16, req *kmsg.DeleteTopicsRequest) []topicDeletion {
	requested := make([]topicDeletion, 0, len(req.TopicNames)+len(req.Topics))
	if version < 6 {
		for i := range req.TopicNames {
			requested = append(requested, topicDeletion{name: &req.TopicNames[i]})
		}
	}
	for _, topic := range req.Topics {
		requested = append(requested, topicDeletion{name: topic.Topic, id: topic.TopicID})
	}
	find := h.ConfirmedResolver(ctx)
	for i := range requested {
		requested[i].find(&find)
	}
	return rejectDuplicates(requested)
}

func (d *topicDeletion) reject(code errcode.Code, text string) {
	d.code, d.text = code, text
}

func (d *topicDeletion) find(topics *request.TopicResolver) {
	switch byID := d.id != [16]byte{}; {
	case d.name == nil && !byID:
		d.reject(errcode.InvalidRequest, "neither a name nor an id is given")
	case d.name != nil && byID:
		d.reject(errcode.InvalidRequest, "both a name and an id are given")
	case byID:
		if d.topic = topics.ByID(d.id); d.topic == nil {
			d.reject(errcode.UnknownTopicID, "no topic has this id")
		}
	default:
		if d.topic = topics.ByName(*d.name); d.topic == nil {
			d.reject(errcode.UnknownTopicOrPartition, "no topic has this name")
		}
	}
	if unknown := d.code == errcode.UnknownTopicID || d.code == errcode.UnknownTopicOrPartition; unknown && topics.Unconfirmed {
		d.reject(errcode.RequestTimedOut, errcode.MsgTopicUnconfirmed)
	}
}

// once leaves one row of what is named more than once, and refuses it: a list that contradicts itself, or that was made
// by mistake, deletes nothing. A topic is named more than once by its name and its id as well.
func rejectDuplicates(requested []topicDeletion) []topicDeletion {
	type key struct {
		name string
		id   [16]byte
	}
	rows := make(map[key]int, len(requested))
	kept := requested[:0]
	for _, d := range requested {
		k := key{d.nameOf(), d.id}
		if d.topic != nil {
			k = key{id: d.topic.ID}
		}
		if first, again := rows[k]; again {
			kept[first].reject(errcode.InvalidRequest, "the topic is named more than once in this request")
			continue
		}
		rows[k] = len(kept)
		kept = append(kept, d)
	}
	return kept
}

// nameOf is the name of the topic, as far as it is known.
func (d *topicDeletion) nameOf() string {
	switch {
	case d.name != nil:
		return *d.name
	case d.topic != nil:
		return d.topic.Name
	default:
		return ""
	}
}

// carryOut deletes the topic, unless it is refused already.
func (d *topicDeletion) execute(ctx context.Context, node request.Node) {
	if d.code != errcode.None {
		return
	}
	err := node.DeleteTopic(ctx, d.topic)
	switch {
	case err == nil:
	case errors.Is(err, metadata.ErrUnknownTopic) && d.name == nil:
		d.topic = nil
		d.reject(errcode.UnknownTopicID, "no topic has this id any more")
	default:
		text := err.Error()
		if errcode.OfChange(err) == errcode.RequestTimedOut {
			text = fmt.Sprintf("not deleted in time: it may be yet, and asking again finds out: %v", err)
		}
		d.reject(errcode.OfChange(err), text)
	}
}

// fence waits, once for the whole request, until no node accepts writes to the topics that the
// response reports as gone. That includes unknown topics: the request may be a retry of one that
// timed out during this wait.
func (h *Handler) awaitFence(ctx context.Context, deletions []topicDeletion) {
	gone := func(d topicDeletion) bool {
		return d.code == errcode.None || d.code == errcode.UnknownTopicOrPartition || d.code == errcode.UnknownTopicID
	}
	if !slices.ContainsFunc(deletions, gone) {
		return
	}
	if err := h.Node.AwaitDeletions(ctx); err != nil {
		for i := range deletions {
			if gone(deletions[i]) {
				deletions[i].reject(errcode.RequestTimedOut, err.Error())
			}
		}
	}
}

func (d *topicDeletion) row() kmsg.DeleteTopicsResponseTopic {
	row := kmsg.NewDeleteTopicsResponseTopic()
	row.Topic, row.TopicID, row.ErrorCode = d.name, d.id, int16(d.code)
	if d.topic != nil {
		row.Topic, row.TopicID = &d.topic.Name, d.topic.ID
	}
	if d.text != "" {
		row.ErrorMessage = &d.text
	}
	return row
}
