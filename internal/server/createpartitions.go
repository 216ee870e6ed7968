package server

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// createPartitions answers CreatePartitions (KIP-195), version 0 to 3: each topic by itself, when each new partition has a ready
// leader. A topic that is named more than once has one row.
func (s *Server) createPartitions(c *call, req *kmsg.CreatePartitionsRequest) error {
	ctx, cancel := s.within(c, req.TimeoutMillis)
	defer cancel()
	find := s.confirmedFinder(ctx)
	place := make(map[string]int, len(req.Topics))
	growths := make([]growth, 0, len(req.Topics))
	for i := range req.Topics {
		asked := &req.Topics[i]
		if first, again := place[asked.Topic]; again {
			growths[first].code, growths[first].text = codeInvalidRequest, "the topic is named more than once in this request"
			continue
		}
		place[asked.Topic] = len(growths)
		g := growth{asked: asked, topic: find.byName(asked.Topic)}
		if g.topic == nil {
			g.code, g.text = codeUnknownTopicOrPartition, "no topic has this name"
		}
		if g.topic != nil && metadata.IsInternal(g.topic.Name) { // each group would be looked for in another partition
			g.code, g.text = codeInvalidTopic, internalText
		}
		if g.topic == nil && find.unsure {
			g.code, g.text = codeRequestTimedOut, unsureText
		}
		growths = append(growths, g)
	}
	each(len(growths), func(i int) { growths[i].carryOut(ctx, s.node, req.ValidateOnly) })
	const row = 16 // more than the fixed parts of one, and of the response
	size := row
	for i := range growths {
		size += row + len(growths[i].asked.Topic) + len(growths[i].text)
	}
	return c.reply(size, func() kmsg.Response {
		resp := kmsg.NewPtrCreatePartitionsResponse()
		for i := range growths {
			g, row := &growths[i], kmsg.NewCreatePartitionsResponseTopic()
			row.Topic, row.ErrorCode = g.asked.Topic, int16(g.code)
			if g.code != codeNone {
				row.ErrorMessage = &g.text
			}
			resp.Topics = append(resp.Topics, row)
		}
		return resp
	})
}

// growth is a topic that is to have more partitions.
type growth struct {
	asked *kmsg.CreatePartitionsRequestTopic
	topic *metadata.Topic // nil: it does not exist, as far as is known
	code  code
	text  string
}

func (g *growth) carryOut(ctx context.Context, node Node, validateOnly bool) {
	if g.code != codeNone {
		return
	}
	var assignment [][]int32
	if g.asked.Assignment != nil {
		assignment = make([][]int32, len(g.asked.Assignment))
		for i := range assignment {
			assignment[i] = g.asked.Assignment[i].Replicas
		}
	}
	err := node.AddPartitions(ctx, g.topic, g.asked.Count, assignment, validateOnly)
	if err == nil {
		return
	}
	if g.code, g.text = changeCode(err), err.Error(); g.code == codeRequestTimedOut {
		g.text = fmt.Sprintf("not ready in time: the partitions may be added yet, and Metadata tells: %v", err)
	}
}
