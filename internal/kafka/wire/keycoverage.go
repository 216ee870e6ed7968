package wire

import (
	"encoding/binary"
	"math"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// keyCoverageTag is a OnceMQ tagged field of DescribeProducers, with which a mirror's copier compares
// the idempotency keys of two partitions.
//
//	request topic        u8: 1 to learn keys; then an i64 offset for each of its partitions
//	response partition   the fields of KeyCounts in order, big-endian; then the header's name
const keyCoverageTag = 20340

// KeyCoverageBytes is the most that SetKeyCoverage adds to a partition.
const KeyCoverageBytes = 8 + 64 + math.MaxUint8

// KeyCoverageRequest asks the leaders of some partitions of a topic for their KeyCoverage.
type KeyCoverageRequest struct {
	// From has an offset for each partition; see KeyCounts.Held.
	From []batch.Offset
	// Learn makes each partition of a mirror start to learn the keys from its offset on. Only the
	// copier may set it.
	Learn bool
}

// KeyCoverage says which records of a partition have their idempotency keys, under the topic's
// current settings.
type KeyCoverage struct {
	KeyCounts
	// Header is dedup.header, or "" unless dedup.by is header.
	Header string
}

// KeyCounts is the part of a KeyCoverage that has a fixed size.
type KeyCounts struct {
	// The keys of the records from Floor to before End count. Those from LogStart on can be read.
	Floor, LogStart, End batch.Offset
	// Held is the number of keys from the requested offset on. It may include some below.
	Held int64
	// WindowMillis is dedup.window.ms and Max is dedup.keys.max.
	WindowMillis, Max int64
	// By is dedup.by, numbered as none, header, key, content. IgnoreCase is dedup.header.match.
	By         uint8
	IgnoreCase bool
	// Expired means that the keys below Floor are older than the window, and Full that Max leaves no
	// room for them.
	Expired, Full bool
	// Learns means that the partition is a mirror, and so can learn keys.
	Learns bool
}

// RequestKeyCoverage attaches r to a request topic. The request must be sent directly to the leader.
func RequestKeyCoverage(t *kmsg.DescribeProducersRequestTopic, r KeyCoverageRequest) {
	b := []byte{0}
	if r.Learn {
		b[0] = 1
	}
	for _, from := range r.From {
		b = binary.BigEndian.AppendUint64(b, uint64(from))
	}
	t.UnknownTags.Set(keyCoverageTag, b)
}

// RequestedKeyCoverage is the inverse of RequestKeyCoverage. It ignores a malformed field.
func RequestedKeyCoverage(t *kmsg.DescribeProducersRequestTopic) (r KeyCoverageRequest, wants bool) {
	b, _ := findTag(&t.UnknownTags, keyCoverageTag)
	if len(b) != 1+8*len(t.Partitions) || b[0] > 1 {
		return r, false
	}

	r = KeyCoverageRequest{From: make([]batch.Offset, len(t.Partitions)), Learn: b[0] == 1}
	for i := range r.From {
		r.From[i] = batch.Offset(binary.BigEndian.Uint64(b[1+8*i:]))
	}
	return r, true
}

// SetKeyCoverage attaches c to a response partition.
func SetKeyCoverage(p *kmsg.DescribeProducersResponseTopicPartition, c KeyCoverage) {
	b, _ := binary.Append(nil, binary.BigEndian, c.KeyCounts) // its size is fixed
	p.UnknownTags.Set(keyCoverageTag, append(b, c.Header...))
}

// KeyCoverageOf is the inverse of SetKeyCoverage. It returns nil if the field is malformed, or the
// broker is not OnceMQ.
func KeyCoverageOf(p *kmsg.DescribeProducersResponseTopicPartition) *KeyCoverage {
	b, _ := findTag(&p.UnknownTags, keyCoverageTag)

	var c KeyCoverage
	n, err := binary.Decode(b, binary.BigEndian, &c.KeyCounts)
	if err != nil {
		return nil
	}
	c.Header = string(b[n:])
	return &c
}
