package resend

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/httpserver/recordio"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/produce"
	"github.com/oncemq/oncemq/internal/kafka/keylookup"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// attemptTimeout limits one Produce request, so that a frozen leader's successor is asked in time.
const attemptTimeout = 4 * time.Second

type produceResult = kmsg.ProduceResponseTopicPartition

// store produces a record, and returns where it or its original is.
func (s *Sender) store(ctx context.Context, t recordio.Topic, r *outgoing) (produce.Stored, error) {
	result, err := s.deliver(ctx, t, r)
	if err != nil {
		return produce.Stored{}, err
	}

	stored := produce.Stored{Topic: t.Name, Partition: r.partition, Duplicate: wire.IsDuplicate(result)}
	switch outcome := wire.OutcomesOf(result).Of(0); {
	case outcome == wire.OutcomeConflict:
		return produce.Stored{}, errKeyInUse
	case stored.Duplicate && outcome != wire.OutcomeDuplicate: // release 0.3.0 reports no outcome
		return produce.Stored{}, fmt.Errorf("%w: the topic knows the new idempotency key, but has not said whether "+
			"its record has this payload", produce.ErrOutcomeUnknown)
	case result.BaseOffset >= 0:
		stored.Offset = &result.BaseOffset
		return stored, nil
	}

	// The original is in another partition. It is stored even if this lookup fails.
	found, _ := keylookup.FindOrYield(ctx, s.Client.Kafka, t.Name, r.idempotencyKey, s.Yield)
	if len(found.Holders) > 0 {
		stored.Partition = found.Holders[0].Partition
		stored.Offset = &found.Holders[0].Offset
	}
	return stored, nil
}

var errKeyInUse = fmt.Errorf("%w: choose another new key", produce.ErrKeyConflict)

// deliver sends a record until it is acknowledged or rejected for good.
func (s *Sender) deliver(ctx context.Context, t recordio.Topic, r *outgoing) (*produceResult, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	for encoded := r.encode(s.Now()); ; {
		result, err := s.attempt(ctx, t, r.partition, encoded)
		code, _ := errors.AsType[*kerr.Error](err)
		final := errors.Is(err, errKeyInUse) || code != nil && !code.Retriable
		if err == nil || final {
			return result, err
		}
		if s.Yield() || !recordio.Pause(ctx) {
			return nil, fmt.Errorf("%w, and it is safe to repeat the resend: %w", produce.ErrOutcomeUnknown, err)
		}

		switch latest, err := s.lookUp(ctx, t.Name); {
		case errors.Is(err, recordio.ErrNoTopic):
			return nil, err
		case err != nil: // the leader may still be the same
		case latest.ID != t.ID:
			return nil, recordio.ErrRecreated
		case latest.Keys != t.Keys:
			return nil, fmt.Errorf("%w: the topic's settings for idempotency keys have changed", produce.ErrOutcomeUnknown)
		default:
			t = latest
		}
	}
}

// attempt sends a batch once.
func (s *Sender) attempt(ctx context.Context, t recordio.Topic, partition int32, encoded []byte) (*produceResult, error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	if t.Leaders[partition] < 0 {
		return nil, adminclient.ErrNoLeader
	}

	req := kmsg.NewPtrProduceRequest()
	req.Acks = -1
	req.Topics = []kmsg.ProduceRequestTopic{{
		Topic: t.Name, TopicID: t.ID,
		Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: partition, Records: encoded}},
	}}
	required := t.Keys
	required.Outcomes = true
	wire.RequireKeySource(req, required)

	resp, err := req.RequestWith(ctx, s.Client.Kafka.Broker(int(t.Leaders[partition])))
	if err != nil {
		return nil, adminclient.Simplify(err)
	}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return nil, adminclient.ErrMissingResult
	}

	result := &resp.Topics[0].Partitions[0]
	if _, conflict := wire.RejectedConflict(result); conflict {
		return nil, errKeyInUse
	}
	err = kerr.ErrorForCode(result.ErrorCode)
	if err != nil && result.ErrorMessage != nil {
		err = recordio.Reject(err, *result.ErrorMessage)
	}
	return result, err
}
