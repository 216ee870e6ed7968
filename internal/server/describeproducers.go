package server

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// producersMax is how many producers one answer describes, unless one partition alone has more.
const producersMax = 250_000

// describeProducers answers DescribeProducers (KIP-664), version 0: what the partitions that this node leads remember of their
// producers. LastTimestamp is the log time of a producer's last batch, by which it will be forgotten. To our own command it
// tells the remembered batches as well (wire.ProducerWindow).
func (s *Server) DescribeProducers(c *call, req *kmsg.DescribeProducersRequest) error {
	ctx, cancel := context.WithTimeout(c.Ctx, confirmMax)
	defer cancel()
	find := s.Resolver(ctx)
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
	each(len(requested), func(i int) { requested[i].find(ctx, s) })
	producers := 0
	for i := range requested {
		if producers > 0 && producers+requested[i].producers > producersMax {
			requested[i].reject(codeInvalidRequest, fmt.Sprintf("one answer has at most %d producers: ask for fewer partitions at a time", producersMax))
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
	leader      Partition
	producers   int // about so many
	code        code
	text        string
}

func (a *producerQuery) reject(c code, text string) { a.code, a.text, a.producers = c, text, 0 }

// find finds the partition, and has it confirm that it leads: a leader that was deposed knows old batches only.
func (a *producerQuery) find(ctx context.Context, s *Server) {
	if a.unconfirmed {
		a.reject(codeNotLeaderOrFollower, unsureText)
		return
	}
	leader, _, code := s.LeaderPartition(a.topic, a.index, -1)
	if code == codeNone {
		status, confirmed := s.ConfirmLeader(ctx, leader, a.topic, a.index, -1)
		a.leader, a.producers, code = leader, status.Producers, confirmed
	}
	switch code {
	case codeNone:
	case codeNotLeaderOrFollower:
		a.reject(code, "this node does not lead the partition")
	case codeUnknownTopicOrPartition:
		a.reject(code, "no such partition")
	default:
		a.reject(code, "the partition is offline")
	}
}

func (a *producerQuery) row(ctx context.Context, windows bool) kmsg.DescribeProducersResponseTopicPartition {
	row := kmsg.NewDescribeProducersResponseTopicPartition()
	row.Partition = a.index
	var remembered partition.Producers
	if a.code == codeNone {
		var err error
		if remembered, err = a.leader.Producers(ctx); err != nil {
			a.reject(readCode(err), err.Error())
		}
	}
	if a.code != codeNone {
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
