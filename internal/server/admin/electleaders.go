package admin

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// The election types (KIP-460).
const electPreferred, electUnclean = 0, 1

const msgNoUncleanElection = "unclean election is not supported, because it can lose acknowledged records: " +
	"start a majority of the partition's replicas, or see `oncemq cluster recover --help`"

// ElectLeaders handles ElectLeaders v0-2 (KIP-183). Each partition is handled independently, and
// succeeds once its preferred leader leads. As in Kafka, a request for all partitions omits those
// that need no election.
func (h *Handler) ElectLeaders(c *request.Call, req *kmsg.ElectLeadersRequest) error {
	ctx, cancel := h.ChangeContext(c, req.TimeoutMillis)
	defer cancel()
	elections, names := h.elections(ctx, c, req)
	// Kafka's admin client drops the partitions' messages if the whole request has an error.
	whole := errcode.None
	if req.ElectionType != electPreferred && req.ElectionType != electUnclean {
		whole = errcode.InvalidRequest
		for i := range elections {
			elections[i].code, elections[i].text = whole, "unknown election type"
		}
	} else {
		request.Parallel(len(elections), func(i int) { elections[i].execute(ctx, h, req.ElectionType) })
	}
	const response, topic, partition = 32, 16, 16 // upper bounds on the fixed parts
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

// election is the leader election of one partition.
type election struct {
	topicRow int             // index of the topic in the response
	topic    *metadata.Topic // nil if not found
	index    int32
	// unconfirmed means that the topic was not found but may exist.
	unconfirmed bool
	code        errcode.Code
	text        string
}

// elections returns the requested elections and the topic names of the response.
func (h *Handler) elections(ctx context.Context, c *request.Call, req *kmsg.ElectLeadersRequest) (elections []election, names []string) {
	if req.Topics == nil {
		return h.allElections(h.Node.Topics())
	}
	find := c.Resolver(ctx)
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

// allElections returns an election for every partition that its preferred leader does not lead.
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

func (e *election) execute(ctx context.Context, h *Handler, electionType int8) {
	if e.unconfirmed {
		e.code, e.text = errcode.RequestTimedOut, errcode.MsgTopicUnconfirmed
		return
	}
	if e.topic == nil || e.index < 0 || int(e.index) >= len(e.topic.Partitions) {
		e.code, e.text = errcode.UnknownTopicOrPartition, "partition does not exist"
		return
	}
	if electionType == electUnclean {
		e.code, e.text = errcode.InvalidRequest, msgNoUncleanElection
		if h.Node.Leadership(e.topic, e.index).Ready {
			e.code, e.text = errcode.ElectionNotNeeded, "partition has a leader"
		}
		return
	}
	err := h.Node.ElectLeader(ctx, e.topic, e.index)
	if err == nil {
		return
	}
	e.code, e.text = h.changeFailure(err, "the leader may still change")
	if e.code == errcode.NotController {
		e.code = errcode.LeaderNotAvailable // the missing leader is the partition's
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
