package wire

import (
	"encoding/binary"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// corruptTag is a OnceMQ tagged field of Metadata v9 and later. In a request it is empty and asks
// for the corrupt replicas. In a response partition it holds their node IDs, each a big-endian i32.
// A corrupt replica that still follows is in the ISR, so Kafka's offline replicas cannot list it.
const corruptTag = 20302

// CorruptReplicasBytes is the most that SetCorruptReplicas adds to a partition, besides 4 bytes per
// node.
const CorruptReplicasBytes = 8

// RequestCorruptReplicas makes req ask for the corrupt replicas, which only OnceMQ returns.
func RequestCorruptReplicas(req *kmsg.MetadataRequest) { req.UnknownTags.Set(corruptTag, nil) }

// RequestsCorruptReplicas reports whether req asks for the corrupt replicas.
func RequestsCorruptReplicas(req *kmsg.MetadataRequest) (wants bool) {
	req.UnknownTags.Each(func(tag uint32, _ []byte) { wants = wants || tag == corruptTag })
	return wants
}

// SetCorruptReplicas attaches the nodes with a corrupt replica to a response partition.
func SetCorruptReplicas(p *kmsg.MetadataResponseTopicPartition, nodes []int32) {
	var b []byte
	for _, node := range nodes {
		b = binary.BigEndian.AppendUint32(b, uint32(node))
	}
	p.UnknownTags.Set(corruptTag, b)
}

// CorruptReplicas returns the nodes with a corrupt replica of p. The result is nil if the broker
// did not report them or the field is malformed, and otherwise not nil.
func CorruptReplicas(p *kmsg.MetadataResponseTopicPartition) (nodes []int32) {
	p.UnknownTags.Each(func(tag uint32, b []byte) {
		if tag != corruptTag || len(b)%4 != 0 {
			return
		}
		nodes = []int32{}
		for id := range slices.Chunk(b, 4) {
			nodes = append(nodes, int32(binary.BigEndian.Uint32(id)))
		}
	})
	return nodes
}
