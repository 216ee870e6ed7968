package admin

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// createPartitions answers CreatePartitions (KIP-195), version 0 to 3: each topic by itself, when each new partition has a ready
// leader. A topic that is named more than once has one row.
func (h *Handler) CreatePartitions(c *request.Call, req *kmsg.CreatePartitionsRequest) error {
	ctx, cancel := h.ChangeContext(c, req.TimeoutMillis)
	defer cancel()
	find := h.ConfirmedResolver(ctx)
	place := make(map[string]int, len(req.Topics))
	increases := make([]partitionIncrease, 0, len(req.Topics))
	for i := range req.Topics {
		requested := &req.Topics[i]
		if first, again := place[requested.Topic]; again {
			increases[first].code, increases[first].text = errcode.InvalidRequest, "the topic is named more than once in this request"
			continue
		}
		place[requested.Topic] = len(increases)
		g := partitionIncrease{requested: requested, topic: find.ByName(requested.Topic)}
		if g.topic == nil {
			g.code, g.text = errcode.UnknownTopicOrPartition, "no topic has this name"
		}
		if g.topic != nil && metadata.IsInternal(g.topic.Name) { // each group would be looked for in another partition
			g.code, g.text = errcode.InvalidTopic, errcode.MsgInternalTopic
		}
		if g.topic == nil && find.Unconfirmed {
			g.code, g.text = errcode.RequestTimedOut, errcode.MsgTopicUnconfirmed
		}
		increases = append(increases, g)
	}
	request.Parallel(len(increases), func(i int) { increases[i].execute(ctx, h.Node, req.ValidateOnly) })
	const row = 16 // more than the fixed parts of one, and of the response
	size := row
	for i := range increases {
		size += row + len(increases[i].requested.Topic) + len(increases[i].text)
	}
	return c.Reply(size, func() kmsg.Response {
		resp := kmsg.NewPtrCreatePartitionsResponse()
		for i := range increases {
			g, row := &increases[i], kmsg.NewCreatePartitionsResponseTopic()
			row.Topic, row.ErrorCode = g.requested.Topic, int16(g.code)
			if g.code != errcode.None {
				row.ErrorMessage = &g.text
			}
			resp.Topics = append(resp.Topics, row)
		}
		return resp
	})
}

// growth is a topic that is to have more partitions.
type partitionIncrease struct {
	requested *kmsg.CreatePartitionsRequestTopic
	topic     *metadata.Topic // nil: it does not exist, as far as is known
	code      errcode.Code
	text      string
}

func (g *partitionIncrease) execute(ctx context.Context, node request.Node, validateOnly bool) {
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
	err := node.AddPartitions(ctx, g.topic, g.requested.Count, assignment, validateOnly)
	if err == nil {
		return
	}
	if g.code, g.text = errcode.OfChange(err), err.Error(); g.code == errcode.RequestTimedOut {
		g.text = fmt.Sprintf("not ready in time: the partitions may be added yet, and Metadata tells: %v", err)
	}
}
