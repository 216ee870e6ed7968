package wire

import (
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// growthTag is a OnceMQ tagged field of Metadata v9 and later. In a request it is empty. A response
// partition has it while it lacks replicas, as after a restore, and it then holds the replication
// factor as a big-endian u16. Kafka's fields cannot list a replica that has no node yet. It is empty
// for Growth.WithCluster.
const growthTag = 20309

// GrowthBytes is the most that SetGrowth adds to a partition.
const GrowthBytes = 6

// Growth says whether a partition gets more replicas without an operator. At most one field is set.
type Growth struct {
	// To is the replication factor that the partition has yet to reach.
	To int
	// WithCluster means that the partition has the default replication factor of a small cluster, and
	// grows once that has three nodes.
	WithCluster bool
}

// RequestGrowth makes req ask which partitions lack replicas, which only OnceMQ returns.
func RequestGrowth(req *kmsg.MetadataRequest) { req.UnknownTags.Set(growthTag, nil) }

// RequestsGrowth reports whether req asks which partitions lack replicas.
func RequestsGrowth(req *kmsg.MetadataRequest) bool {
	return hasTag(&req.UnknownTags, growthTag)
}

// SetGrowth attaches g to a response partition, unless it is zero.
func SetGrowth(p *kmsg.MetadataResponseTopicPartition, g Growth) {
	switch {
	case g.To > 0:
		p.UnknownTags.Set(growthTag, binary.BigEndian.AppendUint16(nil, uint16(g.To)))
	case g.WithCluster:
		p.UnknownTags.Set(growthTag, nil)
	}
}

// GrowthOf is the inverse of SetGrowth. It returns the zero value if the broker reported nothing.
func GrowthOf(p *kmsg.MetadataResponseTopicPartition) Growth {
	b, found := findTag(&p.UnknownTags, growthTag)
	if len(b) != 2 {
		return Growth{WithCluster: found && len(b) == 0}
	}
	return Growth{To: int(binary.BigEndian.Uint16(b))}
}
