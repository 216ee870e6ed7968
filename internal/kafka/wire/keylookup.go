package wire

import (
	"encoding/binary"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// keyLookupTag is a OnceMQ tagged field of ListOffsets v6 and later. In a request it holds an
// idempotency key, which takes the place of the timestamps and needs READ on the topics. A response
// partition then has the offset and the timestamp of the key's record, or -1. Unless it has an
// error, the field holds the key's remaining window in milliseconds as a big-endian u64.
const keyLookupTag = 20307

const (
	// LookupKeyBytesMax limits the key of a lookup, which each partition has to hash.
	LookupKeyBytesMax = 16 << 10
	// TopicKeyBytesMax limits the idempotency key of a record with dedup.scope=topic.
	TopicKeyBytesMax = 1024
	// KeyWindowBytes is the most that SetKeyWindow adds to a partition.
	KeyWindowBytes = 16
)

// RequestKeyLookup makes req look up an idempotency key. The request must be sent directly to the
// leader: a client that shards requests across brokers drops the tag.
func RequestKeyLookup(req *kmsg.ListOffsetsRequest, key []byte) {
	req.UnknownTags.Set(keyLookupTag, key)
}

// RequestsKeyLookup is the inverse of RequestKeyLookup.
func RequestsKeyLookup(req *kmsg.ListOffsetsRequest) (key []byte, wants bool) {
	return findTag(&req.UnknownTags, keyLookupTag)
}

// SetKeyWindow marks a response partition as the result of a key lookup.
func SetKeyWindow(p *kmsg.ListOffsetsResponseTopicPartition, remaining time.Duration) {
	p.UnknownTags.Set(keyLookupTag, binary.BigEndian.AppendUint64(nil, uint64(max(remaining.Milliseconds(), 0))))
}

// KeyWindowOf is the inverse of SetKeyWindow. It returns false if the broker has ignored the key,
// in which case the partition's offset says nothing about it.
func KeyWindowOf(p *kmsg.ListOffsetsResponseTopicPartition) (remaining time.Duration, ok bool) {
	b, _ := findTag(&p.UnknownTags, keyLookupTag)
	if len(b) < 8 {
		return 0, false
	}
	millis := min(binary.BigEndian.Uint64(b), uint64(millisMax))
	return time.Duration(millis) * time.Millisecond, true
}
