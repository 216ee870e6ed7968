package wire

import (
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// shareFlowTag is a OnceMQ tagged field of a partition in the response to DescribeShareGroupOffsets. It
// holds the fields of ShareFlow: two big-endian i64 and two bytes. It is left out if all are zero.
const shareFlowTag = 20322

// ShareFlowBytes is the most that SetShareFlow adds to a partition.
const ShareFlowBytes = 8 + 18

// ShareFlow says what keeps a share group's records in one partition from being delivered.
type ShareFlow struct {
	// Held counts the held keys, and Blocked the records that wait behind them.
	Held, Blocked int64
	// Stop is a share.Stop. A newer broker may send a value that this client does not know.
	Stop uint8
	// Ordered means that the group has share.order=key.
	Ordered bool
}

// SetShareFlow attaches f to a response partition.
func SetShareFlow(p *kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition, f ShareFlow) {
	if f != (ShareFlow{}) {
		b, _ := binary.Append(nil, binary.BigEndian, f) // its size is fixed
		p.UnknownTags.Set(shareFlowTag, b)
	}
}

// ShareFlowOf returns the ShareFlow of a response partition, which is zero if the broker sends none.
func ShareFlowOf(p *kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition) (f ShareFlow) {
	b, _ := findTag(&p.UnknownTags, shareFlowTag)
	_, _ = binary.Decode(b, binary.BigEndian, &f) // leaves f unchanged if b is too short
	return f
}
