package wire

import (
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// shareLocksTag is a OnceMQ tagged field of a partition in the response to
// DescribeShareGroupOffsets. It holds the fields of ShareLocks, as big-endian i64. Release 0.4.0
// sends only the first two, and ignores the third.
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
	b := binary.BigEndian.AppendUint64(nil, uint64(l.Locked))
	b = binary.BigEndian.AppendUint64(b, uint64(l.DeadLetters))
	b = binary.BigEndian.AppendUint64(b, uint64(l.Delayed))
	p.UnknownTags.Set(shareLocksTag, b)
}

// ShareLocksOf returns the counts of a response partition. It returns false if the broker is not
// OnceMQ, or could not ask the partition's leader.
func ShareLocksOf(p *kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition) (ShareLocks, bool) {
	b, _ := findTag(&p.UnknownTags, shareLocksTag)
	if len(b) < 16 {
		return ShareLocks{}, false
	}

	l := ShareLocks{
		Locked:      int64(binary.BigEndian.Uint64(b)),
		DeadLetters: int64(binary.BigEndian.Uint64(b[8:])),
	}
	if len(b) >= 24 { // a broker that omits the field delays no record
		l.Delayed = int64(binary.BigEndian.Uint64(b[16:]))
	}
	return l, true
}
