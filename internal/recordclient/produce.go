package recordclient

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// The errors of the packages that store records. Only ErrOutcomeUnknown means that the record may be
// stored.
var (
	ErrOutcomeUnknown = errors.New("the record may or may not be stored")
	ErrKeyIgnored     = errors.New("the topic would ignore the idempotency key")
	ErrKeyConflict    = errors.New("the idempotency key was used with another record key or value")
)

// Stored says where a record is, or its original if it is a duplicate.
type Stored struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	// Offset is nil if the partition no longer knows it.
	Offset *int64 `json:"offset"`
	// Duplicate means that the topic had the record's idempotency key from another call.
	Duplicate bool `json:"duplicate"`
	// Conflict means that a duplicate is known to differ from its original in record key or value.
	Conflict bool `json:"conflict,omitempty"`
	// ConflictUnknown means that the partition has not said whether a duplicate is a conflict.
	ConflictUnknown bool `json:"conflict_unknown,omitempty"`
}

// Produce is one Produce request with acks=all.
type Produce struct {
	// Writes are stored in their order. A partition can have several.
	Writes []Write
	// Keys, unless nil, is passed to wire.RequireKeySource.
	Keys *wire.KeySource
	// Timeout is how long the leader waits for its followers.
	Timeout time.Duration
	// OnWrite, unless nil, is called when franz-go encodes the request, which it does only to write it
	// to an open connection. No later request can overtake it then, and without that call nothing was
	// sent. The call is repeated only if a closed connection has taken none of the bytes.
	OnWrite func()
}

// Write is one batch of a Produce request.
type Write struct {
	Topic     string
	TopicID   [16]byte
	Partition int32
	Batch     []byte
}

// Ack is the response to a Write, which may be a rejection.
type Ack = kmsg.ProduceResponseTopicPartition

// Send sends the request once, and returns an Ack for each Write. After an error, any of the batches
// may be stored.
func (p *Produce) Send(ctx context.Context, leader kmsg.Requestor) ([]Ack, error) {
	resp, err := leader.Request(ctx, observedProduce{ProduceRequest: p.request(), onWrite: p.OnWrite})
	if err != nil {
		return nil, err
	}

	// A partition is listed once for each batch, so results are matched by their position.
	var acks []Ack
	for _, t := range resp.(*kmsg.ProduceResponse).Topics {
		acks = append(acks, t.Partitions...)
	}
	if len(acks) != len(p.Writes) {
		return nil, adminclient.ErrMissingResult
	}
	return acks, nil
}

func (p *Produce) request() *kmsg.ProduceRequest {
	req := kmsg.NewPtrProduceRequest()
	req.Acks = -1
	req.TimeoutMillis = int32(p.Timeout.Milliseconds())
	if p.Keys != nil {
		wire.RequireKeySource(req, *p.Keys)
	}

	for i, w := range p.Writes {
		if i == 0 || w.TopicID != p.Writes[i-1].TopicID {
			req.Topics = append(req.Topics, kmsg.ProduceRequestTopic{Topic: w.Topic, TopicID: w.TopicID})
		}
		topic := &req.Topics[len(req.Topics)-1]
		topic.Partitions = append(topic.Partitions, kmsg.ProduceRequestTopicPartition{Partition: w.Partition, Records: w.Batch})
	}
	return req
}

// observedProduce implements Produce.OnWrite. franz-go also leaves its acks alone, which it replaces
// in a plain request.
type observedProduce struct {
	*kmsg.ProduceRequest
	onWrite func()
}

// AppendTo implements kmsg.Request.
func (r observedProduce) AppendTo(dst []byte) []byte {
	if r.onWrite != nil {
		r.onWrite()
	}
	return r.ProduceRequest.AppendTo(dst)
}
