package outbox

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
	"github.com/oncemq/oncemq/internal/outbox/store"
	"github.com/oncemq/oncemq/producer"
)

// Sender sends rows to one topic. Only one goroutine may use it.
type Sender interface {
	// Send sends rows in any order, and returns a Delivery for each. It writes nothing to a broker
	// after the time until. When ctx ends, the remaining rows fail. After a failure, it must be
	// closed.
	Send(ctx context.Context, rows []store.Row, until time.Time) []Delivery
	Close()
}

// Delivery is what became of one attempt to send a row. The zero value means that the topic has the
// record from an earlier attempt.
type Delivery struct {
	// Stored is not nil if this attempt has stored the record.
	Stored *Position
	// Conflict means that the topic has the idempotency key with another payload. It is no
	// failure of the Sender, whether the topic rejects or drops the record.
	Conflict bool
	// Err means that the row may or may not be stored.
	Err error
	// Invalid means that Err is the fault of this row, or of one that was sent together with it.
	Invalid bool
}

// Position says where a record is.
type Position struct {
	Partition int32
	Offset    int64
}

var errConflictUnknown = errors.New("the broker has not said whether a record is a conflict")

// producerSender is the Sender of Brokers.
type producerSender struct {
	topic    Target
	producer *producer.Producer
	now      func() time.Time
	until    atomic.Pointer[time.Time]
}

// NewSender implements Cluster.
func (b Brokers) NewSender(t Target) (Sender, error) {
	// The room covers a record's framing, so that the broker is the one to reject a large row.
	const room = 1 << 20

	config := producerconfig.Default()
	config.Brokers = b.Addresses
	config.Security = b.Security
	config.ClientID = "oncemq-outbox"
	config.BatchBytes = int(min(t.BytesMax, producerconfig.DefaultTopicBytes))
	config.RequestBytes = int(min(t.BytesMax+room, producerconfig.RequestBytesMax))
	config.BufferBytes = max(config.BufferBytes, config.RequestBytes)
	config.RequestTimeout = requestTimeout
	config.DeliveryTimeout = deliveryTimeout
	config.MaxBlock = deliveryTimeout

	// The idempotency keys drop a retry, and no two rows in flight need an order. Unlike a batch
	// that is recognized by its sequence, such a retry also tells whether each record is a
	// conflict.
	config.Idempotence = false

	s := &producerSender{topic: t, now: b.Now}
	var err error
	s.producer, err = producer.New(nil, producer.Option(producerconfig.NewOption(func(o *producerconfig.Options) {
		o.Config = config
		o.Topics = map[string]int{t.Name: int(t.BytesMax)}
		o.Pin = &producerconfig.Pin{ClusterID: t.ClusterID, TopicID: t.ID, Expired: s.expired}
	})))
	return s, err
}

func (s *producerSender) expired() bool { return hasPassed(*s.until.Load(), s.now()) }

// hasPassed also asks the wall clock, because the monotonic clock stops while a machine is
// suspended.
func hasPassed(deadline, now time.Time) bool {
	return now.After(deadline) || now.Round(0).After(deadline.Round(0))
}

// Send implements Sender.
func (s *producerSender) Send(ctx context.Context, rows []store.Row, until time.Time) []Delivery {
	s.until.Store(&until)

	// Each record can wait for the topic's settings, so all of them share one limit.
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()

	deliveries := make([]Delivery, len(rows))
	var callbacks sync.WaitGroup
	for i, row := range rows {
		record, err := s.record(row)
		if err != nil {
			deliveries[i] = Delivery{Err: err, Invalid: true}
			continue
		}

		callbacks.Add(1)
		s.producer.SendAsyncWithReceipt(ctx, record, func(receipt producer.Receipt, err error) {
			deliveries[i] = newDelivery(receipt, err)
			callbacks.Done()
		})
	}

	if err := s.producer.Flush(ctx); err != nil {
		s.Close()
	}
	callbacks.Wait()
	return deliveries
}

func (s *producerSender) record(row store.Row) (producer.Record, error) {
	record := producer.Record{Topic: s.topic.Name, Key: row.Key, Value: row.Value, IdempotencyKey: row.IdempotencyKey}
	if row.Headers == nil {
		return record, nil
	}

	var headers map[string]json.RawMessage
	if err := json.Unmarshal(row.Headers, &headers); err != nil {
		return record, fmt.Errorf("headers must be an object: %w", err)
	}
	for _, name := range slices.Sorted(maps.Keys(headers)) {
		value, valid := headerValue(headers[name])

		// The producer adds the idempotency key. A consumer could take a second such header for it.
		switch {
		case !valid:
			return record, fmt.Errorf(`the header %.100q must be a string, or {"base64": "..."} with standard base64`, name)
		case !strings.EqualFold(name, s.topic.Header):
			record.Headers = append(record.Headers, producer.Header{Key: name, Value: value})
		case string(value) != row.IdempotencyKey:
			return record, fmt.Errorf("the header %s differs from the row's idempotency_key", name)
		}
	}
	return record, nil
}

// headerValue decodes a string or {"base64": "..."}.
func headerValue(encoded json.RawMessage) (value []byte, valid bool) {
	var text *string
	if json.Unmarshal(encoded, &text) == nil && text != nil {
		return []byte(*text), true
	}

	var binary map[string][]byte
	err := json.Unmarshal(encoded, &binary)
	return binary["base64"], err == nil && len(binary) == 1 && binary["base64"] != nil
}

func newDelivery(receipt producer.Receipt, err error) Delivery {
	switch {
	case receipt.Conflict:
		return Delivery{Conflict: true}
	case receipt.ConflictUnknown:
		return Delivery{Err: errConflictUnknown}
	case err == nil && !receipt.Duplicate:
		return Delivery{Stored: &Position{Partition: receipt.Partition, Offset: receipt.Offset}}
	}

	invalid := errors.Is(err, kerr.MessageTooLarge) || errors.Is(err, kerr.RecordListTooLarge) || errors.Is(err, kerr.InvalidRecord)
	return Delivery{Err: err, Invalid: invalid}
}

// Close implements Sender.
func (s *producerSender) Close() {
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	_ = s.producer.Shutdown(ended) // the callbacks get the errors
}
