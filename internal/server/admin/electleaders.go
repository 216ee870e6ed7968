package admin

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// electPreferred is the type of an election in which the preferred leader takes over (KIP-460). The other one makes a
// leader of a replica that may lack what was acknowledged, and there is no such thing here.
const electPreferred = 0

// electLeaders answers ElectLeaders (KIP-183), version 0 to 2: each partition by itself, when its preferred leader leads.
// For all partitions, as in Kafka, those have no row that it leads already.
func (h *Handler) ElectLeaders(c *request.Call, req *kmsg.ElectLeadersRequest) error {
	ctx, cancel := h.ChangeContext(c, req.TimeoutMillis)
	defer cancel()
	elections, names := h.elections(ctx, req)
	whole := errcode.None
	if req.ElectionType != electPreferred {
		whole = errcode.InvalidRequest
		for i := range elections {
			elections[i].code, elections[i].text = whole, "only the preferred leader can be elected: no other election is sure to lose nothing"
		}
	} else {
		request.Parallel(len(elections), func(i int) { elections[i].execute(ctx, h) })
	}
	const response, topic, partition = 32, 16, 16 // more than the fixed parts of each
	size := response
	for _, name := range names {
		size += topic + len(name)
	}
	for i := range elections {
		size += partition + len(elections[i].text)
	}
	return c.Reply(size, func() kmsg.Response {
		resp := kmsg.NewPtrElectLeadersResponse()
		resp.ErrorCode = int16(whole)
		resp.Topics = make([]kmsg.ElectLeadersResponseTopic, len(names))
		for i, name := range names {
			resp.Topics[i].Topic = name
		}
		for i := range elections {
			if req.Topics == nil && elections[i].code == errcode.ElectionNotNeeded {
				continue
			}
			topic := &resp.Topics[elections[i].topicRow]
			topic.Partitions = append(topic.Partitions, elections[i].row())
		}
		return resp
	})
}

// election is a partition whose preferred leader is to lead.
type election struct {
	topicRow int             // of the topic in the answer
	topic    *metadata.Topic // nil: it does not exist
	index    int32
	// unsure: the topic may exist.
	unconfirmed bool
	code        errcode.Code
	text        string
}

// elections finds what a request asks for, and the names of the topics in the answer.
func (h *Handler) elections(ctx context.Context, req *kmsg.ElectLeadersRequest) (elections []election, names []string) {
	if req.Topics == nil && req.ElectionType == electPreferred {
		return h.allElections(h.Node.Topics())
	}
	find := h.Resolver(ctx)
	for i := range req.Topics {
		requested := &req.Topics[i]
		topic := find.ByName(requested.Topic)
		for _, index := range requested.Partitions {
			elections = append(elections, election{topicRow: i, topic: topic, index: index, unconfirmed: topic == nil && find.Unconfirmed})
		}
		names = append(names, requested.Topic)
	}
	return elections, names
}

// allElections finds every partition that another one than its preferred leader leads.
func (h *Handler) allElections(view *metadata.View) (elections []election, names []string) {
	for _, topic := range view.All() {
		before := len(elections)
		for i := range topic.Partitions {
			if known := h.Node.Leadership(topic, int32(i)); !known.Ready || known.Leader != topic.Partitions[i].Replicas[0] {
				elections = append(elections, election{topicRow: len(names), topic: topic, index: int32(i)})
			}
		}
		if len(elections) > before {
			names = append(names, topic.Name)
		}
	}
	return elections, names
}

func (e *election) execute(ctx context.Context, h *Handler) {
	if e.unconfirmed {
		e.code, e.text = errcode.RequestTimedOut, errcode.MsgTopicUnconfirmed
		return
	}
	if e.topic == nil || e.index < 0 || int(e.index) >= len(e.topic.Partitions) {
		e.code, e.text = errcode.UnknownTopicOrPartition, "no such partition"
		return
	}
	err := h.Node.ElectLeader(ctx, e.topic, e.index)
	if err == nil {
		return
	}
	if e.code, e.text = errcode.OfChange(err), err.Error(); e.code == errcode.NotController {
		e.code = errcode.LeaderNotAvailable // the leader that is missing is the partition's
	}
}

func (e *election) row() kmsg.ElectLeadersResponseTopicPartition {
	row := kmsg.NewElectLeadersResponseTopicPartition()
	row.Partition, row.ErrorCode = e.index, int16(e.code)
	if e.text != "" {
		row.ErrorMessage = &e.text
	}
	return row
}
