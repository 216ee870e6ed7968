package producerconfig

import (
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kgo"
)

// DefaultTopicBytes is the default max.message.bytes of a topic.
const DefaultTopicBytes = 1048588

// RequestBytesMax is franz-go's limit for a request, and so the largest max.request.size that has an
// effect.
const RequestBytesMax = 1 << 30

// LengthPrefixBytes precede a batch in a request. The client's limit counts them, the topic's does
// not.
const LengthPrefixBytes = 4

// TimestampMax is the largest timestamp in milliseconds, either side of 1970, that a franz-go consumer
// reads unchanged. It converts through nanoseconds.
const TimestampMax = math.MaxInt64 / int64(time.Millisecond)

// SizeLimit limits the BatchBytes of a record plus Overhead.
type SizeLimit struct {
	Name            string // of the property or topic setting
	Bytes, Overhead int
}

// BatchBytesMax returns the largest BatchBytes within the limit.
func (l SizeLimit) BatchBytesMax() int { return l.Bytes - l.Overhead }

// Tighten returns the lower of two limits.
func (l SizeLimit) Tighten(other SizeLimit) SizeLimit {
	if other.BatchBytesMax() < l.BatchBytesMax() {
		return other
	}
	return l
}

// RecordLimit returns the producer's limit for a record of topic. As in Kafka, a record must fit
// into a request and into the buffer.
func (c *Config) RecordLimit(topic string) SizeLimit {
	request := SizeLimit{"max.request.size", min(c.RequestBytes, RequestBytesMax), c.RequestOverhead(topic)}
	return request.Tighten(SizeLimit{"buffer.memory", c.BufferBytes, 0})
}

// RequestOverhead returns the size of a request around one batch for topic.
func (c *Config) RequestOverhead(topic string) int {
	const fixed, topicIDBytes = 41, 16
	return fixed + len(c.ClientID) + max(len(topic), topicIDBytes)
}

// BatchBytes returns the size of a batch that holds only r, including its length prefix.
func BatchBytes(r *kgo.Record) int { return BatchBytesFor(FieldBytes(r)) }

// BatchBytesFor is BatchBytes for a record with those FieldBytes.
func BatchBytesFor(fieldBytes int) int {
	const header, fixed = LengthPrefixBytes + 61, 1 + 1 + 1 // attributes, timestamp delta, offset delta
	return header + withLength(fixed+fieldBytes)
}

// FieldBytes returns the encoded size of the key, the value and the headers of r.
func FieldBytes(r *kgo.Record) int {
	bytes := withLength(len(r.Key)) + withLength(len(r.Value)) + kbin.VarintLen(int32(len(r.Headers)))
	for _, h := range r.Headers {
		bytes += withLength(len(h.Key)) + withLength(len(h.Value))
	}
	return bytes
}

// withLength returns the size of a field together with its length.
func withLength(bytes int) int { return kbin.VarlongLen(int64(bytes)) + bytes }
