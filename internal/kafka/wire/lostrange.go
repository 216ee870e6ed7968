package wire

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/lostrange"
)

// lostRangeTag is a OnceMQ tagged field of ListOffsets v6 and later. In a request it is empty and
// asks for the offsets that an operator has given up. In a response partition that has any, it holds
// their first and their next offset, as big-endian i64.
const lostRangeTag = 20325

// LostRangeBytes is the most that SetLostRange adds to a partition.
const LostRangeBytes = 8 + lostrange.Bytes

// RequestLostRange makes req ask for lost ranges, which only OnceMQ returns. Like RequestKeyStats, it
// needs a request that is sent directly to the leader.
func RequestLostRange(req *kmsg.ListOffsetsRequest) { req.UnknownTags.Set(lostRangeTag, nil) }

// RequestsLostRange reports whether req asks for lost ranges.
func RequestsLostRange(req *kmsg.ListOffsetsRequest) bool {
	return hasTag(&req.UnknownTags, lostRangeTag)
}

// SetLostRange attaches a lost range to a response partition, unless it is empty.
func SetLostRange(p *kmsg.ListOffsetsResponseTopicPartition, lost lostrange.Range) {
	if !lost.Empty() {
		p.UnknownTags.Set(lostRangeTag, lost.AppendTo(nil))
	}
}

// LostRangeOf returns the lost range of a response partition, which is empty if it is absent or
// malformed.
func LostRangeOf(p *kmsg.ListOffsetsResponseTopicPartition) lostrange.Range {
	b, _ := findTag(&p.UnknownTags, lostRangeTag)
	lost, _ := lostrange.Parse(b)
	return lost
}
