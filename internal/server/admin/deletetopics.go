package admin

import (
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// DeleteTopics handles DeleteTopics v0-6, each topic independently. v6 can also name topics by ID
// (KIP-516). No node accepts writes to a topic that is reported as deleted.
func (h *Handler) DeleteTopics(c *request.Call, req *kmsg.DeleteTopicsRequest) error {
	ctx, cancel := h.ChangeContext(c, req.TimeoutMillis)
	defer cancel()
	deletions := h.findDeletions(ctx, c, req)
	for i := range deletions {
		if d := &deletions[i]; d.code == errcode.None && !c.AdmitMutation(len(d.topic.Partitions)) {
			d.reject(errcode.ThrottlingQuotaExceeded, request.MsgMutationQuota)
		}
	}
	request.Parallel(len(deletions), func(i int) { deletions[i].execute(ctx, h) })
	h.awaitMetadataBarrier(ctx, deletions)
	const response, row = 16, 32 // upper bounds on the fixed parts
	size := response
	for i := range deletions {
		size += row + len(deletions[i].nameOf()) + len(deletions[i].text)
	}
	resp := kmsg.NewPtrDeleteTopicsResponse()
	return request.ReplyRows(c, size, resp, &resp.Topics, len(deletions), func(i int) kmsg.DeleteTopicsResponseTopic {
		return deletions[i].row()
	})
}

// topicDeletion is the request to delete one topic.
type topicDeletion struct {
	name  *string // nil if named by ID
	id    [16]byte
	topic *metadata.Topic // nil if not found or named invalidly
	code  errcode.Code
	text  string
}

// findDeletions resolves the topics of a request. Duplicates are rejected in one row.
func (h *Handler) findDeletions(ctx context.Context, c *request.Call, req *kmsg.DeleteTopicsRequest) []topicDeletion {
	requested := make([]topicDeletion, 0, len(req.TopicNames)+len(req.Topics))
	if c.Version() < 6 {
		for i := range req.TopicNames {
			requested = append(requested, topicDeletion{name: &req.TopicNames[i]})
		}
	}
	for _, topic := range req.Topics {
		requested = append(requested, topicDeletion{name: topic.Topic, id: topic.TopicID})
	}
	find := c.ConfirmedResolver(ctx)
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
		d.reject(errcode.InvalidRequest, "either a topic name or a topic ID is required")
	case d.name != nil && byID:
		d.reject(errcode.InvalidRequest, "topic name and topic ID must not both be set")
	case byID:
		d.topic = topics.ByID(d.id)
		if topics.Denied {
			d.reject(topicDenial(&topics.Guard))
			if t, ok := topics.View.ByID(d.id); ok && topics.Allows(acl.Describe, acl.Topic(t.Name)) {
				d.name = &t.Name
			}
		} else if d.topic == nil {
			d.reject(errcode.UnknownTopicID, "topic ID does not exist")
		}
	case !topics.AuthorizeEither(acl.Describe, acl.Topic(*d.name), acl.Delete):
		code, text := topicDenial(&topics.Guard)
		if code == errcode.TopicAuthorizationFailed { // DESCRIBE would not suffice, and DELETE includes it
			text = request.DenialMessage(acl.Delete, acl.TopicType)
		}
		d.reject(code, text)
	default:
		// As in Kafka, a client that may describe the topic learns that it does not exist.
		if _, exists := topics.View.ByName(*d.name); exists {
			d.topic = topics.ByName(*d.name)
			if topics.Denied {
				d.reject(topicDenial(&topics.Guard))
				return
			}
		}
		if d.topic == nil {
			d.reject(errcode.UnknownTopicOrPartition, "topic does not exist")
		}
	}
	if unknown := d.code == errcode.UnknownTopicID || d.code == errcode.UnknownTopicOrPartition; unknown && topics.Unconfirmed {
		d.reject(errcode.RequestTimedOut, errcode.MsgTopicUnconfirmed)
	}
}

// rejectDuplicates keeps one row for a topic that is listed more than once, and rejects it, so that
// a mistaken list does not delete the topic. A name and an ID of the same topic count as
// duplicates.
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
			kept[first].reject(errcode.InvalidRequest, "duplicate topic in request")
			continue
		}
		rows[k] = len(kept)
		kept = append(kept, d)
	}
	return kept
}

// nameOf returns the topic's name, or "" if it is unknown.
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

// execute deletes the topic unless the deletion was rejected.
func (d *topicDeletion) execute(ctx context.Context, h *Handler) {
	if d.code != errcode.None {
		return
	}
	err := h.Node.DeleteTopic(ctx, d.topic)
	switch {
	case err == nil:
	case errors.Is(err, metadata.ErrUnknownTopic) && d.name == nil:
		d.topic = nil
		d.reject(errcode.UnknownTopicID, "topic ID no longer exists")
	default:
		d.reject(h.changeFailure(err, "the topic may still be deleted: retry to find out"))
	}
}

// awaitMetadataBarrier waits, once per request, until no node accepts writes to the topics that the
// response reports as deleted. That includes unknown topics: the request may be a retry of one that
// timed out during this wait.
func (h *Handler) awaitMetadataBarrier(ctx context.Context, deletions []topicDeletion) {
	deleted := func(d topicDeletion) bool {
		return d.code == errcode.None || d.code == errcode.UnknownTopicOrPartition || d.code == errcode.UnknownTopicID
	}
	if !slices.ContainsFunc(deletions, deleted) {
		return
	}
	if err := h.Node.AwaitDeletions(ctx); err != nil {
		text := h.ErrorMessage(errcode.RequestTimedOut, err)
		for i := range deletions {
			if deleted(deletions[i]) {
				deletions[i].reject(errcode.RequestTimedOut, text)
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
