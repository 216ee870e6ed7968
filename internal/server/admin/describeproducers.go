package admin

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// producersMax is how many producers one answer describes, unless one partition alone has more.
const producersMax = 250_000

// describeProducers answers DescribeProducers (KIP-664), version 0: what the partitions that this node leads remember of their
// producers. LastTimestamp is the log time of a producer's last batch, by which it will be forgotten. To our own command it
// tells the remembered batches as well (wire.ProducerWindow).
func (h *Handler) DescribeProducers(c *request.Call, req *kmsg.DescribeProducersRequest) error {
	ctx, cancel := context.WithTimeout(c.Ctx, request.ConfirmTimeout)
	defer cancel()
	find := h.Resolver(ctx)
	const response, topic, partition, producer = 16, 16, 64, 40 // more than the fixed parts of each
	size, bytes := response, producer
	if wire.RequestsProducerWindows(req) {
		bytes += wire.ProducerWindowBytes
	}
	var requested []producerQuery
	for i := range req.Topics {
		found := find.ByName(req.Topics[i].Topic)
		size += topic + len(req.Topics[i].Topic)
		for _, index := range req.Topics[i].Partitions {
			requested = append(requested, producerQuery{topic: found, unconfirmed: found == nil && find.Unconfirmed, index: index})
		}
	}
	request.Parallel(len(requested), func(i int) { requested[i].find(ctx, h) })
	producers := 0
	for i := range requested {
		if producers > 0 && producers+requested[i].producers > producersMax {
			requested[i].reject(errcode.InvalidRequest, fmt.Sprintf("one answer has at most %d producers: ask for fewer partitions at a time", producersMax))
		}
		producers += requested[i].producers
		size += partition + len(requested[i].text) + requested[i].producers*bytes
	}
	return c.Reply(size, func() kmsg.Response {
		resp := kmsg.NewPtrDescribeProducersResponse()
		resp.Topics = make([]kmsg.DescribeProducersResponseTopic, len(req.Topics))
		for i := range req.Topics {
			topic := &resp.Topics[i]
			topic.Topic = req.Topics[i].Topic
			topic.Partitions = make([]kmsg.DescribeProducersResponseTopicPartition, len(req.Topics[i].Partitions))
			for j := range topic.Partitions {
				topic.Partitions[j] = requested[j].row(ctx, wire.RequestsProducerWindows(req))
			}
			requested = requested[len(topic.Partitions):]
		}
		return resp
	})
}

// crowd is a partition whose producers are to be described.
type producerQuery struct {
	topic       *metadata.Topic // nil: it does not exist
	unconfirmed bool            // the topic may exist
	index       int32
	leader      request.Partition
	producers   int // about so many
	code        errcode.Code
	text        string
}

func (a *producerQuery) reject(c errcode.Code, text string) { a.code, a.text, a.producers = c, text, 0 }

// find finds the partition, and has it confirm that it leads: a leader that was deposed knows old batches only.
func (a *producerQuery) find(ctx context.Context, h *Handler) {
	if a.unconfirmed {
		a.reject(errcode.NotLeaderOrFollower, errcode.MsgTopicUnconfirmed)
		return
	}
	leader, _, code := h.LeaderPartition(a.topic, a.index, -1)
	if code == errcode.None {
		status, confirmed := h.ConfirmLeader(ctx, leader, a.topic, a.index, -1)
		a.leader, a.producers, code = leader, status.Producers, confirmed
	}
	switch code {
	case errcode.None:
	case errcode.NotLeaderOrFollower:
		a.reject(code, "this node does not lead the partition")
	case errcode.UnknownTopicOrPartition:
		a.reject(code, "no such partition")
	default:
		a.reject(code, "the partition is offline")
	}
}

func (a *producerQuery) row(ctx context.Context, windows bool) kmsg.DescribeProducersResponseTopicPartition {
	row := kmsg.NewDescribeProducersResponseTopicPartition()
	row.Partition = a.index
	var remembered partition.Producers
	if a.code == errcode.None {
		var err error
		if remembered, err = a.leader.Producers(ctx); err != nil {
			a.reject(errcode.OfRead(err), err.Error())
		}
	}
	if a.code != errcode.None {
		row.ErrorCode, row.ErrorMessage = int16(a.code), &a.text
		return row
	}
	row.ActiveProducers = make([]kmsg.DescribeProducersResponseTopicPartitionActiveProducer, len(remembered.List))
	var details []byte
	for i := range remembered.List {
		r := &remembered.List[i]
		p := kmsg.NewDescribeProducersResponseTopicPartitionActiveProducer()
		p.ProducerID, p.ProducerEpoch, p.CoordinatorEpoch = int64(r.ID), int32(r.Epoch()), -1
		p.LastSequence, p.LastTimestamp = int32(r.LastSequence()), r.Clock()
		row.ActiveProducers[i] = p
		if windows {
			details = appendWindow(details, r, remembered.LogTime)
		}
	}
	if windows {
		wire.SetProducerWindows(&row, details)
	}
	return row
}

// appendWindow appends the window of a producer as of a log time.
func appendWindow(dst []byte, r *dedupe.ProducerState, logTime int64) []byte {
	var batches [wire.WindowMax]wire.WindowBatch
	for i := range r.Batches() {
		batches[i].First, batches[i].Last, batches[i].Base = r.Batch(i)
	}
	w := wire.ProducerWindow{Idle: time.Duration(max(logTime-r.Clock(), 0)) * time.Millisecond, Batches: batches[:r.Batches()]}
	return w.AppendTo(dst)
}
