package producer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/kafka/keylookup"
)

// KeyStatus is the result of [Producer.LookupKey].
type KeyStatus struct {
	// Holders is sorted by partition. It is empty only if every partition has responded and none
	// holds the key. With dedup.scope=partition, several partitions can hold the same key.
	Holders []KeyHolder
	// Incomplete, if not nil, says why some partitions were not checked. Holders is not empty then.
	Incomplete error
}

// KeyHolder says where the record with an idempotency key was stored.
type KeyHolder struct {
	Partition int32
	Offset    int64
	// Timestamp is the record's. It is zero if the record has none, and once retention or compaction
	// has removed the record.
	Timestamp time.Time
	// Remaining is the time until the key expires, unless dedup.keys.max evicts it before.
	Remaining time.Duration
}

// LookupKey asks every partition of a topic whether it holds an idempotency key of up to 16 KiB. It
// needs READ on the topic, and retries for up to 15 seconds. It does not wait for buffered records.
//
// A key without holders may have expired or still be in flight, as after [ErrInDoubt]. So it is
// safe to send its record again only with the same key.
//
// After an error it is unknown whether the key is stored. The error matches [ErrKeyIgnored] if the
// topic does not exist or lacks dedup.by=header or key, and [errors.ErrUnsupported] for Apache
// Kafka. It can also match [ErrTimeout], [ErrAuthentication], [ErrAuthorization], [ErrClosed] or
// the error of ctx.
func (p *Producer) LookupKey(ctx context.Context, topic, key string) (KeyStatus, error) {
	found, err := p.findKey(ctx, topic, key)
	if err != nil {
		return KeyStatus{}, fmt.Errorf("look up a key of topic %q: %w", topic, p.explainLookup(ctx, topic, err))
	}
	status := KeyStatus{Incomplete: found.Incomplete}
	for _, h := range found.Holders {
		holder := KeyHolder{Partition: h.Partition, Offset: h.Offset, Remaining: time.Duration(h.RemainingMillis) * time.Millisecond}
		if h.Timestamp != nil {
			holder.Timestamp = time.UnixMilli(*h.Timestamp)
		}
		status.Holders = append(status.Holders, holder)
	}
	return status, nil
}

// findKey also ends when the sender gives up on the brokers.
func (p *Producer) findKey(ctx context.Context, topic, key string) (keylookup.Result, error) {
	p.mu.Lock()
	calls := p.sender.calls
	p.mu.Unlock()
	if p.closing.Err() != nil {
		return keylookup.Result{}, ErrClosed
	}

	ctx, cancel := context.WithTimeout(ctx, keylookup.Timeout)
	defer cancel()
	defer context.AfterFunc(calls, cancel)()

	found, err := keylookup.Find(ctx, p.sender.kafka, topic, []byte(key))
	if err != nil {
		err = cmp.Or(context.Cause(calls), err)
	}
	return found, err
}

// explainLookup makes an error of findKey match the errors that LookupKey documents.
func (p *Producer) explainLookup(ctx context.Context, topic string, err error) error {
	var kind error
	switch {
	case clientsecurity.Denied(err):
		return fmt.Errorf("%w to read the topic; %s", ErrAuthorization, p.config.Security.GrantAdvice("--operation", "read", "--topic", topic))
	case isRefusal(err), p.config.Security.Classify(err) != nil:
		kind, err = ErrAuthentication, explainSecurity(p.config.Security, topic, err)
	case errors.Is(err, keylookup.ErrNoTopic), errors.Is(err, keylookup.ErrNoKeys):
		kind = ErrKeyIgnored
	case errors.Is(err, keylookup.ErrUnsupported):
		kind = errors.ErrUnsupported
	case errors.Is(err, keylookup.ErrUnavailable):
		kind = cmp.Or(ctx.Err(), ErrTimeout)
	default:
		return err
	}
	return fmt.Errorf("%w: %w", kind, err)
}
