package wire

import (
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// growthTag is a OnceMQ tagged field of Metadata v9 and later. In a request it is empty. A response
// partition has it only while it lacks replicas, as after a restore, and it then holds the
// replication factor as a big-endian u16. Kafka's fields cannot list a replica that has no node yet.
const growthTag = 20309

// GrowthBytes is the most that SetGrowsTo adds to a partition.
const GrowthBytes = 6

// RequestGrowth makes req ask which partitions lack replicas, which only OnceMQ returns.
func RequestGrowth(req *kmsg.MetadataRequest) { req.UnknownTags.Set(growthTag, nil) }

// RequestsGrowth reports whether req asks which partitions lack replicas.
func RequestsGrowth(req *kmsg.MetadataRequest) bool {
	_, wants := findTag(&req.UnknownTags, growthTag)
	return wants
}

// SetGrowsTo attaches the replication factor that a partition has yet to reach, unless that is 0.
func SetGrowsTo(p *kmsg.MetadataResponseTopicPartition, factor int) {
	if factor > 0 {
		p.UnknownTags.Set(growthTag, binary.BigEndian.AppendUint16(nil, uint16(factor)))
	}
}

// GrowsTo returns the replication factor that a partition has yet to reach, or 0 if the broker
// reported none.
func GrowsTo(p *kmsg.MetadataResponseTopicPartition) int {
	b, _ := findTag(&p.UnknownTags, growthTag)
	if len(b) != 2 {
		return 0
	}
	return int(binary.BigEndian.Uint16(b))
}
