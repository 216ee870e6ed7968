package admin

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// CreatePartitions handles CreatePartitions v0-3 (KIP-195). Each topic is handled independently,
// and succeeds once its new partitions have ready leaders. A duplicate topic gets one row.
func (h *Handler) CreatePartitions(c *request.Call, req *kmsg.CreatePartitionsRequest) error {
	ctx, cancel := h.ChangeContext(c, req.TimeoutMillis)
	defer cancel()
	find := c.ConfirmedResolver(ctx)
	place := make(map[string]int, len(req.Topics))
	increases := make([]partitionIncrease, 0, len(req.Topics))
	var quota creationQuota
	for i := range req.Topics {
		requested := &req.Topics[i]
		if first, again := place[requested.Topic]; again {
			increases[first].code, increases[first].text = errcode.InvalidRequest, "duplicate topic in request"
			continue
		}
		place[requested.Topic] = len(increases)
		g := partitionIncrease{requested: requested, topic: find.ByName(requested.Topic)}
		if g.topic == nil {
			g.code, g.text = errcode.UnknownTopicOrPartition, "topic does not exist"
		}
		if g.topic != nil && g.topic.Internal() {
			// consumer groups, transactional IDs and conflicts have fixed partitions
			g.code, g.text = errcode.InvalidTopic, errcode.MsgInternalTopic
		}
		if find.Denied {
			g.code, g.text = errcode.TopicAuthorizationFailed, find.DenialMessage()
		}
		if g.topic == nil && find.Unconfirmed {
			g.code, g.text = errcode.RequestTimedOut, errcode.MsgTopicUnconfirmed
		}
		if g.code == errcode.None {
			g.code, g.text = find.CheckWriter(g.topic, c.FromCopier, errcode.RequestTimedOut)
		}
		if g.code == errcode.None && !quota.takePartitions(int(requested.Count)-len(g.topic.Partitions)) {
			g.code, g.text = errcode.PolicyViolation, msgOverQuota
		}
		increases = append(increases, g)
	}
	for i := range increases {
		if g := &increases[i]; g.code == errcode.None && !req.ValidateOnly && !c.AdmitMutation(int(g.requested.Count)-len(g.topic.Partitions)) {
			g.code, g.text = errcode.ThrottlingQuotaExceeded, request.MsgMutationQuota
		}
	}
	request.Parallel(len(increases), func(i int) { increases[i].execute(ctx, h, req.ValidateOnly) })
	const row = 16 // upper bound on the fixed part of a row and of the response
	size := row
	for i := range increases {
		size += row + len(increases[i].requested.Topic) + len(increases[i].text)
	}
	resp := kmsg.NewPtrCreatePartitionsResponse()
	return request.ReplyRows(c, size, resp, &resp.Topics, len(increases), func(i int) kmsg.CreatePartitionsResponseTopic {
		g := &increases[i]
		return kmsg.CreatePartitionsResponseTopic{Topic: g.requested.Topic, ErrorCode: int16(g.code), ErrorMessage: errorMessage(g.code, g.text)}
	})
}

// partitionIncrease is the request to add partitions to one topic.
type partitionIncrease struct {
	requested *kmsg.CreatePartitionsRequestTopic
	topic     *metadata.Topic // nil if not found
	code      errcode.Code
	text      string
}

func (g *partitionIncrease) execute(ctx context.Context, h *Handler, validateOnly bool) {
	if g.code != errcode.None {
		return
	}
	var assignment [][]int32
	if g.requested.Assignment != nil {
		assignment = make([][]int32, len(g.requested.Assignment))
		for i := range assignment {
			assignment[i] = g.requested.Assignment[i].Replicas
		}
	}
	if err := h.Node.AddPartitions(ctx, g.topic, g.requested.Count, assignment, validateOnly); err != nil {
		g.code, g.text = h.changeFailure(err, "the partitions may still be added: check the topic's metadata")
	}
}
