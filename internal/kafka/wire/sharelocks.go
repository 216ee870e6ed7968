package wire

import (
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// shareLocksTag is a OnceMQ tagged field of a partition in the response to
// DescribeShareGroupOffsets. It holds the fields of ShareLocks, as big-endian i64.
const shareLocksTag = 20321

// ShareLocksBytes is the most that SetShareLocks adds to a partition.
const ShareLocksBytes = 8 + 24

// ShareLocks counts a share group's unfinished records in one partition.
type ShareLocks struct {
	// Locked are held by a member, and DeadLetters await their dead letter.
	Locked, DeadLetters int64
	// Delayed wait for their next attempt.
	Delayed int64
}

// SetShareLocks attaches the counts to a response partition.
func SetShareLocks(p *kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition, l ShareLocks) {
	b, _ := binary.Append(nil, binary.BigEndian, l) // its size is fixed
	p.UnknownTags.Set(shareLocksTag, b)
}

// ShareLocksOf returns the counts of a response partition. It returns false if the broker is not
// OnceMQ, or could not ask the partition's leader.
func ShareLocksOf(p *kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition) (l ShareLocks, ok bool) {
	b, _ := findTag(&p.UnknownTags, shareLocksTag)
	_, err := binary.Decode(b, binary.BigEndian, &l)
	return l, err == nil
}
