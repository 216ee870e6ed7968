package deadletter

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"iter"
	"strconv"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// The headers that follow a record's own in its dead letter. Numbers are decimal.
const (
	headerPrefix            = "oncemq.conflict."
	headerTopic             = headerPrefix + "topic"
	headerTopicID           = headerPrefix + "topic.id"
	headerPartition         = headerPrefix + "partition"
	headerTimestamp         = headerPrefix + "timestamp"
	headerKey               = headerPrefix + "idempotency.key"
	headerOriginalPartition = headerPrefix + "original.partition"
	headerOriginalOffset    = headerPrefix + "original.offset"
	// escapePrefix precedes the name of a record's own header that starts with headerPrefix.
	escapePrefix = headerPrefix + "sent."
)

// source is the partition to which conflicting records were sent.
type source struct {
	metadata.PartitionID
	name string // of the topic
}

// letter is a dead letter before it is encoded.
type letter struct {
	source   source
	record   record.Record
	key      []byte // the idempotency key
	original wire.Original
	id       [sha256.Size]byte
}

// identify sets the ID by which the dead letter is deduplicated.
func (l *letter) identify() {
	h := sha256.New()
	for _, field := range [][]byte{l.source.Topic[:], l.key, l.record.Key, l.record.Value} {
		// The length keeps the fields apart, and tells a null field from an empty one.
		length := int32(len(field))
		if field == nil {
			length = -1
		}
		h.Write(binary.BigEndian.AppendUint32(nil, uint32(length)))
		h.Write(field)
	}
	h.Sum(l.id[:0])
}

// headers returns all headers of the dead letter. Their size does not depend on identify.
func (l *letter) headers() iter.Seq2[[]byte, []byte] {
	var added [][2][]byte
	add := func(name string, value []byte) { added = append(added, [2][]byte{[]byte(name), value}) }
	addNumber := func(name string, n int64) { add(name, strconv.AppendInt(nil, n, 10)) }

	add(headerTopic, []byte(l.source.name))
	add(headerTopicID, formatID(l.source.Topic))
	addNumber(headerPartition, int64(l.source.Partition))
	addNumber(headerTimestamp, l.record.Timestamp)
	add(headerKey, l.key)
	if l.original.Offset >= 0 {
		addNumber(headerOriginalPartition, int64(l.original.Partition))
		addNumber(headerOriginalOffset, int64(l.original.Offset))
	}
	add(metadata.DeadLetterIDHeader, hex.AppendEncode(nil, l.id[:]))

	return func(yield func(name, value []byte) bool) {
		for name, value := range l.record.Headers() {
			// A producer's header must not pass for one that the broker has added.
			if bytes.HasPrefix(name, []byte(headerPrefix)) {
				name = append([]byte(escapePrefix), name...)
			}
			if !yield(name, value) {
				return
			}
		}

		for _, header := range added {
			if !yield(header[0], header[1]) {
				return
			}
		}
	}
}

// formatID returns a topic ID as Kafka prints it.
func formatID(id metadata.ID) []byte { return base64.RawURLEncoding.AppendEncode(nil, id[:]) }
