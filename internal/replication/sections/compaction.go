package sections

import (
	"encoding/binary"
	"fmt"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

const compactionBytes = 32

// Compaction is a partition's applied compaction state: the content of its last compact entry. The
// zero value is that of a partition that was never compacted.
type Compaction struct {
	// Replicas clean up to Target, and drop the tombstones below Floor, the tombstone floor. Mark is
	// the compaction mark, which becomes the next tombstone floor.
	Floor, Mark, Target batch.Offset
	// MarkTime is the log time at which Mark was set, in milliseconds, or 0 if Mark equals Floor.
	MarkTime int64
}

// AppendTo appends the payload of a compact entry, which is also the snapshot's section.
func (c Compaction) AppendTo(dst []byte) []byte {
	for _, n := range []int64{int64(c.Floor), int64(c.Mark), int64(c.Target), c.MarkTime} {
		dst = binary.BigEndian.AppendUint64(dst, uint64(n))
	}
	return dst
}

// ParseCompaction decodes the output of AppendTo. It checks only the length.
func ParseCompaction(data []byte) (Compaction, error) {
	if len(data) != compactionBytes {
		return Compaction{}, fmt.Errorf("compaction state has %d bytes, expected %d", len(data), compactionBytes)
	}

	number := func(i int) int64 { return int64(binary.BigEndian.Uint64(data[8*i:])) }
	return Compaction{
		Floor:    batch.Offset(number(0)),
		Mark:     batch.Offset(number(1)),
		Target:   batch.Offset(number(2)),
		MarkTime: number(3),
	}, nil
}

// section returns the data of the snapshot's section, or nil for the zero value.
func (c Compaction) section() []byte {
	if c == (Compaction{}) {
		return nil
	}
	return c.AppendTo(nil)
}

func checkCompaction(data []byte) error {
	c, err := ParseCompaction(data)
	switch {
	case err != nil:
		return err
	case c == Compaction{}:
		return snapshot.ErrEmptySection
	case min(c.Floor, c.Mark, c.Target) < 0:
		return fmt.Errorf("invalid floor %d, mark %d or target %d", c.Floor, c.Mark, c.Target)
	}
	return nil
}
