package producer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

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

// findKey starts over whenever a failed send replaces the client that it uses.
func (p *Producer) findKey(ctx context.Context, topic, key string) (keylookup.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, keylookup.Timeout)
	defer cancel()
	for c := (*client)(nil); ; {
		var err error
		if c, err = p.clientAfter(c); err != nil {
			return keylookup.Result{}, err
		}
		if found, err := keylookup.Find(ctx, c.kafka, topic, []byte(key)); !errors.Is(err, kgo.ErrClientClosed) {
			return found, err
		}
	}
}

// clientAfter returns the client that takes over from a closed one, which may be nil.
func (p *Producer) clientAfter(closed *client) (*client, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.closing.Err() != nil:
		return nil, ErrClosed
	case closed != nil && isRefusal(closed.closed):
		return nil, closed.closed
	}
	return p.clientOf(regularLane)
}

// explainLookup makes an error of findKey match the errors that LookupKey documents.
func (p *Producer) explainLookup(ctx context.Context, topic string, err error) error {
	var kind error
	switch {
	case clientsecurity.Denied(err):
		return fmt.Errorf("%w to read the topic; %s", ErrAuthorization, p.config.Security.GrantAdvice("--operation", "read", "--topic", topic))
	case isRefusal(err), p.config.Security.Classify(err) != nil:
		kind, err = ErrAuthentication, p.explainSecurity(topic, err)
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
