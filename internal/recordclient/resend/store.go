package resend

import (
	"context"
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/keylookup"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/recordclient"
)

// store produces a record, and returns where it or its original is.
func (s *Sender) store(ctx context.Context, t recordclient.Topic, r *outgoing) (recordclient.Stored, error) {
	result, err := s.deliver(ctx, t, r)
	if err != nil {
		return recordclient.Stored{}, err
	}

	stored := recordclient.Stored{Topic: t.Name, Partition: r.partition, Duplicate: wire.IsDuplicate(result)}
	switch outcome := wire.OutcomesOf(result).Of(0); {
	case outcome == wire.OutcomeConflict:
		return recordclient.Stored{}, errKeyInUse
	case stored.Duplicate && outcome != wire.OutcomeDuplicate:
		return recordclient.Stored{}, fmt.Errorf("%w: the topic knows the new idempotency key, but has not said whether "+
			"its record has this payload", recordclient.ErrOutcomeUnknown)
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

var errKeyInUse = fmt.Errorf("%w: choose another new key", recordclient.ErrKeyConflict)

// deliver sends a record until it is acknowledged or rejected for good.
func (s *Sender) deliver(ctx context.Context, t recordclient.Topic, r *outgoing) (*recordclient.Ack, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	ack, _, err := s.open(t).Store(ctx, r.partition, r.encode(s.Now()))
	if ack != nil {
		if _, conflict := wire.RejectedConflict(ack); conflict {
			return nil, errKeyInUse
		}
	}

	switch {
	case errors.Is(err, recordclient.ErrKeysChanged):
		return nil, fmt.Errorf("%w: %w", recordclient.ErrOutcomeUnknown, err)
	case err != nil && !recordclient.IsFinal(err):
		return nil, fmt.Errorf("%w, and it is safe to repeat the resend: %w", recordclient.ErrOutcomeUnknown, adminclient.Simplify(err))
	}
	return ack, err
}
