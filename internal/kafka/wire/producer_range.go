package wire

import (
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// producerRangeTag is a OnceMQ tagged field of DescribeProducers. In a request it holds a
// ProducerRange as two big-endian u32. In a response partition it holds the number of all its
// producers as one.
const producerRangeTag = 20305

// ProducerCountBytes is the most that SetProducerCount adds to a response partition.
const ProducerCountBytes = 8

// ProducerRange selects a part of each partition's producers, in the order of their IDs. With a
// Limit of 0 the leader only estimates their number, which costs it next to nothing.
type ProducerRange struct{ Skip, Limit uint32 }

// Bounds returns the selected indexes [from, to) of n producers.
func (r ProducerRange) Bounds(n int) (from, to int) {
	from = min(int(r.Skip), n)
	return from, min(from+int(r.Limit), n)
}

// RequestProducerRange makes req ask for a range. Like RequestProducerWindows, it needs a request
// that is sent directly to the leader.
func RequestProducerRange(req *kmsg.DescribeProducersRequest, r ProducerRange) {
	req.UnknownTags.Set(producerRangeTag, binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(nil, r.Skip), r.Limit))
}

// RequestedProducerRange returns the range that req asks for, or nil if it has no well-formed one.
func RequestedProducerRange(req *kmsg.DescribeProducersRequest) (r *ProducerRange) {
	req.UnknownTags.Each(func(tag uint32, b []byte) {
		if tag == producerRangeTag && len(b) == 8 {
			r = &ProducerRange{binary.BigEndian.Uint32(b), binary.BigEndian.Uint32(b[4:])}
		}
	})
	return r
}

// SetProducerCount marks a response partition as a range of n producers.
func SetProducerCount(p *kmsg.DescribeProducersResponseTopicPartition, n int) {
	p.UnknownTags.Set(producerRangeTag, binary.BigEndian.AppendUint32(nil, uint32(n)))
}

// ProducerCount returns the number of a partition's producers, and whether p is a range of them. A
// broker that does not know ranges returns all producers.
func ProducerCount(p *kmsg.DescribeProducersResponseTopicPartition) (n int, ranged bool) {
	n = len(p.ActiveProducers)
	p.UnknownTags.Each(func(tag uint32, b []byte) {
		if tag == producerRangeTag && len(b) == 4 {
			n, ranged = int(binary.BigEndian.Uint32(b)), true
		}
	})
	return n, ranged
}
