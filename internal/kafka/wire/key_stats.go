package wire

import (
	"encoding/binary"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// keyStatsTag is a OnceMQ tagged field of ListOffsets v6 and later, which goes to the leader and
// needs only the right to describe the topic. In a request it is empty and asks for KeyStats. In a
// response partition it holds, each a big-endian i64: keys held, effective window in milliseconds,
// duplicates and conflicts. Readers ignore further bytes.
const keyStatsTag = 20303

const keyStatsValueBytes = 4 * 8

// KeyStatsBytes is the most that SetKeyStats adds to a partition.
const KeyStatsBytes = 8 + keyStatsValueBytes

// KeyStats describes the idempotency keys of a partition.
type KeyStats struct {
	Held int64
	// Window is dedup.window.ms, or less after keys were evicted early.
	Window time.Duration
	// Duplicates and Conflicts count the records that the leader's node has found since it started.
	Duplicates, Conflicts int64
}

// RequestKeyStats makes req ask for KeyStats, which only OnceMQ returns. The request must be sent
// directly to the leader: a client that shards requests across brokers drops the tag.
func RequestKeyStats(req *kmsg.ListOffsetsRequest) { req.UnknownTags.Set(keyStatsTag, nil) }

// RequestsKeyStats reports whether req asks for KeyStats.
func RequestsKeyStats(req *kmsg.ListOffsetsRequest) (wants bool) {
	req.UnknownTags.Each(func(tag uint32, _ []byte) { wants = wants || tag == keyStatsTag })
	return wants
}

// SetKeyStats attaches s to a response partition.
func SetKeyStats(p *kmsg.ListOffsetsResponseTopicPartition, s KeyStats) {
	b := make([]byte, 0, keyStatsValueBytes)
	for _, n := range []int64{s.Held, s.Window.Milliseconds(), s.Duplicates, s.Conflicts} {
		b = binary.BigEndian.AppendUint64(b, uint64(n))
	}
	p.UnknownTags.Set(keyStatsTag, b)
}

// KeyStatsOf returns the KeyStats of a response partition. It returns nil if they were not
// requested or are malformed, the topic has no idempotency keys, or the broker is not OnceMQ.
func KeyStatsOf(p *kmsg.ListOffsetsResponseTopicPartition) (s *KeyStats) {
	p.UnknownTags.Each(func(tag uint32, b []byte) {
		if tag != keyStatsTag || len(b) < keyStatsValueBytes {
			return
		}
		field := func(i int) int64 { return int64(binary.BigEndian.Uint64(b[8*i:])) }
		if window := field(1); window >= 0 && window <= int64(math.MaxInt64/time.Millisecond) {
			s = &KeyStats{Held: field(0), Window: time.Duration(window) * time.Millisecond, Duplicates: field(2), Conflicts: field(3)}
		}
	})
	return s
}
