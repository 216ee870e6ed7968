package wire

import (
	"bytes"
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// keySourceTag is a OnceMQ tagged field with which a client that may only write to a topic makes
// sure that its idempotency keys count, and learns which records were duplicates.
//
//	Metadata request             one byte; 1 makes the node confirm its metadata first
//	Metadata response topic      the topic's KeySource
//	Produce request              the KeySource that the partitions must have; empty: any
//	Produce response partition   empty; present if all records were duplicates
//
// A KeySource is encoded as By, a zero byte and Header. A response has the field only if its request
// does.
const keySourceTag = 20304

// KeySourceBytes is the most that SetKeySource adds to a topic.
const KeySourceBytes = 288

// KeySource says where a topic finds the idempotency key of a record.
type KeySource struct {
	By     string // dedup.by
	Header string // dedup.header; it matters only if By is "header"
}

func (s KeySource) encode() []byte {
	if s.By == "" {
		return nil
	}
	return []byte(s.By + "\x00" + s.Header)
}

func parseKeySource(b []byte) KeySource {
	by, header, _ := bytes.Cut(b, []byte{0})
	return KeySource{string(by), string(header)}
}

func findTag(tags *kmsg.Tags, wanted uint32) (value []byte, found bool) {
	tags.Each(func(tag uint32, b []byte) {
		if tag == wanted {
			value, found = b, true
		}
	})
	return value, found
}

// RequestKeySources makes req ask for the KeySource of each topic. With confirmed, the topics that
// it names reflect every earlier change, or else have the error LEADER_NOT_AVAILABLE.
func RequestKeySources(req *kmsg.MetadataRequest, confirmed bool) {
	value := []byte{0}
	if confirmed {
		value[0] = 1
	}
	req.UnknownTags.Set(keySourceTag, value)
}

// RequestsKeySources is the inverse of RequestKeySources.
func RequestsKeySources(req *kmsg.MetadataRequest) (wants, confirmed bool) {
	value, wants := findTag(&req.UnknownTags, keySourceTag)
	return wants, len(value) > 0 && value[0] == 1
}

// SetKeySource attaches s to a response topic.
func SetKeySource(t *kmsg.MetadataResponseTopic, s KeySource) {
	t.UnknownTags.Set(keySourceTag, s.encode())
}

// KeySourceOf returns the KeySource of a response topic, which is zero if it has none.
func KeySourceOf(t *kmsg.MetadataResponseTopic) KeySource {
	value, _ := findTag(&t.UnknownTags, keySourceTag)
	return parseKeySource(value)
}

// RequireKeySource makes req ask which batches are duplicates. Unless s is zero, a partition with
// another KeySource rejects a new batch with NOT_LEADER_OR_FOLLOWER, as for any stale metadata.
func RequireKeySource(req *kmsg.ProduceRequest, s KeySource) {
	req.UnknownTags.Set(keySourceTag, s.encode())
}

// IsDuplicate reports whether a batch was acknowledged but not stored, because its idempotency keys
// already were. The request must have passed through RequireKeySource.
func IsDuplicate(p *kmsg.ProduceResponseTopicPartition) bool {
	_, found := findTag(&p.UnknownTags, keySourceTag)
	return found
}

// appendDuplicateTag appends a partition's tagged fields, with keySourceTag as the only one.
func appendDuplicateTag(dst []byte) []byte {
	return append(binary.AppendUvarint(append(dst, 1), keySourceTag), 0)
}

// keySource reads the tagged fields of a Produce request. It returns nil if keySourceTag is absent.
func (r *reader) keySource() (s *KeySource) {
	for n := r.uvarint(); n > 0 && !r.bad; n-- {
		tag := r.uvarint()
		if value := r.span(int(r.uvarint())); tag == keySourceTag && s == nil {
			s = new(parseKeySource(value[:min(len(value), KeySourceBytes)]))
		}
	}
	return s
}
