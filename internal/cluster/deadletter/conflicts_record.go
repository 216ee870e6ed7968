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

// The headers that follow a record's own when it is stored as a conflict. Numbers are decimal.
const (
	headerPrefix            = "oncemq.conflict."
	headerTopic             = headerPrefix + "topic"
	headerTopicID           = headerPrefix + "topic.id"
	headerPartition         = headerPrefix + "partition"
	headerTimestamp         = headerPrefix + "timestamp"
	headerKey               = headerPrefix + "idempotency.key"
	headerOriginalPartition = headerPrefix + "original.partition"
	headerOriginalOffset    = headerPrefix + "original.offset"
	// headerRejected is present if the sender gets an error for the record. It needs cluster version 6.
	headerRejected = headerPrefix + "rejected"
	// escapePrefix precedes the name of a record's own header that starts with headerPrefix.
	escapePrefix = headerPrefix + "sent."
)

// source is the partition to which conflicting records were sent.
type source struct {
	metadata.PartitionID
	name string // of the topic
}

// conflict is a record for metadata.ConflictsTopic before it is encoded.
type conflict struct {
	source   source
	record   record.Record
	key      []byte // the idempotency key
	original wire.Original
	rejected bool
	id       [sha256.Size]byte
}

// identify sets the ID by which the conflict is deduplicated.
func (c *conflict) identify() {
	h := sha256.New()
	for _, field := range [][]byte{c.source.Topic[:], c.key, c.record.Key, c.record.Value} {
		// The length keeps the fields apart, and tells a null field from an empty one.
		length := int32(len(field))
		if field == nil {
			length = -1
		}
		h.Write(binary.BigEndian.AppendUint32(nil, uint32(length)))
		h.Write(field)
	}

	// A rejected copy must not stand in for one whose sender has seen a success, nor the reverse.
	if c.rejected {
		h.Write([]byte{1})
	}
	h.Sum(c.id[:0])
}

// headers returns all headers of the conflict. Their size does not depend on identify.
func (c *conflict) headers() iter.Seq2[[]byte, []byte] {
	var added [][2][]byte
	add := func(name string, value []byte) { added = append(added, [2][]byte{[]byte(name), value}) }
	addNumber := func(name string, n int64) { add(name, strconv.AppendInt(nil, n, 10)) }

	add(headerTopic, []byte(c.source.name))
	add(headerTopicID, formatID(c.source.Topic))
	addNumber(headerPartition, int64(c.source.Partition))
	addNumber(headerTimestamp, c.record.Timestamp)
	add(headerKey, c.key)
	if c.original.Offset >= 0 {
		addNumber(headerOriginalPartition, int64(c.original.Partition))
		addNumber(headerOriginalOffset, int64(c.original.Offset))
	}
	if c.rejected {
		add(headerRejected, []byte("true"))
	}
	add(metadata.ConflictIDHeader, hex.AppendEncode(nil, c.id[:]))

	return func(yield func(name, value []byte) bool) {
		for name, value := range c.record.Headers() {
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
