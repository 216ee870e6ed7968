package producer

import (
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
)

// Record is a record to send. The producer copies it, so the caller may reuse its slices as soon as
// [Producer.Send] or [Producer.SendAsync] returns.
type Record struct {
	// Topic is required. The broker is asked to create it if it does not exist, unless the record
	// has an IdempotencyKey.
	Topic string
	// Key selects the partition as in the Java client, also if it is empty. Records with a nil key
	// fill batches for one partition at a time.
	Key []byte
	// Value is nil for a tombstone.
	Value   []byte
	Headers []Header
	// Timestamp is stored in milliseconds. The zero value stands for the current time.
	Timestamp time.Time
	// Partition, if not nil, overrides the choice by key, as in Partition: new(int32(3)).
	Partition *int32
	// IdempotencyKey, if not empty, names the operation that the record stands for. Only the first
	// record with that key is stored within the topic's dedup.window.ms and dedup.scope. The key is
	// sent as the last header, under the topic's dedup.header, and so overrides such a header in
	// Headers, however that is capitalized. It selects the partition if Key and Partition are nil.
	//
	// The send fails with [ErrKeyIgnored] unless the topic has dedup.by=header. With
	// dedup.scope=topic, the key may have at most 1,024 bytes.
	IdempotencyKey string
}

// Header is a record header. Keys may repeat, and the order is kept.
type Header struct {
	Key   string
	Value []byte
}

// Metadata says where a record is stored. After a failed send, Offset is -1, and so is Partition
// unless the record has failed for its known idempotency key.
type Metadata struct {
	Topic string
	// Partition is the one to which the record was sent. With dedup.scope=topic, the original of a
	// duplicate can be in another one, which [Producer.LookupKey] finds.
	Partition int32
	// Offset is -1 after a success with acks=0, or if the broker has recognized a retry as stored but
	// no longer knows where (DUPLICATE_SEQUENCE_NUMBER). Such a record must not be sent again.
	//
	// For a record that the broker has dropped as a duplicate, Offset is that of an original in
	// Partition, -1, or one that holds no record.
	Offset int64
	// Duplicate means that the record was not stored because its idempotency key already is. Its
	// payload may differ from the stored one, and false does not prove that the record was stored. A
	// [Receipt] tells both.
	Duplicate bool
}

// Receipt says what became of a record on a topic with idempotency keys. An acknowledged record
// with an IdempotencyKey is stored if Duplicate and ConflictUnknown are both false.
type Receipt struct {
	Metadata
	// Conflict means that the record's idempotency key is known with another Key or Value, so this
	// payload is not in the topic. The send fails with [ErrConflict], unless the topic has
	// dedup.conflict=dead-letter or drop.
	Conflict bool
	// ConflictUnknown means that the broker has not said what became of the record, which may
	// therefore be stored, a duplicate or a conflict. That happens after a retry. With acks=0 it
	// always does, but the field is then set only with an IdempotencyKey.
	// Duplicate is still true if the offset is negative, or was committed before the record was sent.
	//
	// A broker also limits how many conflicts it reports to a user who may not read the topic. Beyond
	// that limit, each dropped record has both Duplicate and ConflictUnknown. With
	// dedup.conflict=reject, its send then fails with [ErrInDoubt].
	ConflictUnknown bool
}

// unknown is a partition or offset that is not known.
const unknown = -1

// topicNameBytesMax is Kafka's limit for a topic name.
const topicNameBytesMax = 249

var (
	timestampMin = time.UnixMilli(-producerconfig.TimestampMax)
	timestampMax = time.UnixMilli(producerconfig.TimestampMax)
)

// check validates all but the size of r.
func (r *Record) check() error {
	switch {
	case r.Topic == "":
		return errors.New("the record has no topic")
	case len(r.Topic) > topicNameBytesMax:
		return fmt.Errorf("the topic name is longer than %d bytes: %w", topicNameBytesMax, kerr.InvalidTopicException)
	case r.Partition != nil && *r.Partition < 0:
		return fmt.Errorf("invalid partition %d: must be at least 0", *r.Partition)
	case !r.Timestamp.IsZero() && (r.Timestamp.Before(timestampMin) || r.Timestamp.After(timestampMax)):
		return fmt.Errorf("invalid timestamp %v: must be between the years 1678 and 2262", r.Timestamp)
	}
	return nil
}

// encodableRecord is a Record with its idempotency key as a header, and its sizes. It shares its bytes
// with the Record.
type encodableRecord struct {
	kgo.Record
	payloadBytes int // of the key, the value and the headers, which is what buffer.memory counts
	fieldBytes   int // see producerconfig.FieldBytes
}

// set converts r and validates its size. keys must not be nil if r has an idempotency key.
func (e *encodableRecord) set(config *producerconfig.Config, r *Record, keys *keyView) error {
	e.Key, e.Value, e.Timestamp = r.Key, r.Value, r.Timestamp
	if len(r.Headers) > 0 {
		e.Headers = make([]kgo.RecordHeader, len(r.Headers), len(r.Headers)+1)
		for i, h := range r.Headers {
			e.Headers[i] = kgo.RecordHeader(h)
		}
	}

	if r.IdempotencyKey != "" {
		if err := keys.check(r.IdempotencyKey); err != nil {
			return err
		}
		e.Headers = append(e.Headers, kgo.RecordHeader{Key: keys.header, Value: []byte(r.IdempotencyKey)})
	}

	e.payloadBytes = len(r.Key) + len(r.Value)
	for _, h := range e.Headers {
		e.payloadBytes += len(h.Key) + len(h.Value)
	}
	e.fieldBytes = producerconfig.FieldBytes(&e.Record)

	size := producerconfig.BatchBytesFor(e.fieldBytes)
	if limit := config.RecordLimit(r.Topic); size > limit.BatchBytesMax() {
		return fmt.Errorf("record too large: %d bytes take %d with their framing, and the limit is %d (%s): %w",
			e.payloadBytes, size+limit.Overhead, limit.Bytes, limit.Name, kerr.MessageTooLarge)
	}
	return nil
}
