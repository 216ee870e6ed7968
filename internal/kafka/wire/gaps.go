package wire

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/gaps"
)

// gapsTag is a OnceMQ tagged field of ListOffsets v6 and later. In a request it is empty and asks
// for the offsets that have no record. In a response partition that has any, it holds the first and
// the next offset of each offset gap, as big-endian i64.
const gapsTag = 20320

// GapsBytes returns the most that SetGaps adds to a partition.
func GapsBytes(list gaps.List) int {
	if len(list) == 0 {
		return 0
	}
	return 8 + len(list)*gaps.RangeBytes
}

// RequestGaps makes req ask for offset gaps, which only OnceMQ returns. Like RequestKeyStats, it
// needs a request that is sent directly to the leader.
func RequestGaps(req *kmsg.ListOffsetsRequest) { req.UnknownTags.Set(gapsTag, nil) }

// RequestsGaps reports whether req asks for offset gaps.
func RequestsGaps(req *kmsg.ListOffsetsRequest) bool {
	return hasTag(&req.UnknownTags, gapsTag)
}

// SetGaps attaches offset gaps to a response partition, if there are any.
func SetGaps(p *kmsg.ListOffsetsResponseTopicPartition, list gaps.List) {
	if len(list) > 0 {
		p.UnknownTags.Set(gapsTag, list.AppendTo(nil))
	}
}

// GapsOf returns the offset gaps of a response partition, or none if they are absent or malformed.
func GapsOf(p *kmsg.ListOffsetsResponseTopicPartition) gaps.List {
	b, _ := findTag(&p.UnknownTags, gapsTag)
	list, _ := gaps.ParseList(b)
	return list
}
