package read

import (
	"encoding/binary"
	"math"

	"github.com/oncemq/oncemq/internal/httpserver/recordio"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/scan"
)

// unplaced is the position of a partition whose leader has not been reached yet.
const unplaced = -1

// Cursor is the position of a reader in the partitions of one topic. Any node can continue from it.
// It grants nothing: each read is authorized anew.
type Cursor struct {
	topicID   [16]byte
	partition int32 // or AllPartitions
	// start and began, the time of the first read in Unix milliseconds, place the unplaced partitions.
	start scan.Start
	began int64
	// positions holds the next offset of each selected partition.
	positions []int64
}

// Partition returns the partition that the cursor selects, or AllPartitions.
func (c *Cursor) Partition() int32 { return c.partition }

// partitionAt returns the partition of positions[i].
func (c *Cursor) partitionAt(i int) int32 { return max(c.partition, 0) + int32(i) }

func (c *Cursor) position(partition int32) *int64 {
	return &c.positions[partition-max(c.partition, 0)]
}

const cursorVersion = 1

// String encodes the cursor for a URL.
func (c *Cursor) String() string {
	b := append([]byte{cursorVersion}, c.topicID[:]...)
	fixed := []int64{int64(c.partition), int64(c.start.Kind), c.start.N, c.began}

	// Each number is stored plus one, because -1 stands for all partitions or an unplaced one.
	for _, n := range append(fixed, c.positions...) {
		b = binary.AppendUvarint(b, uint64(n)+1)
	}
	return recordio.EncodeCursor(b)
}

// ParseCursor is the inverse of Cursor.String.
func ParseCursor(text string) (*Cursor, error) {
	const fixed = 4 // numbers before the positions
	c := new(Cursor)
	b, err := recordio.DecodeCursor(text)
	if err != nil || len(b) <= len(c.topicID) || b[0] != cursorVersion {
		return nil, recordio.ErrInvalidCursor
	}

	b = b[1:]
	b = b[copy(c.topicID[:], b):]

	var numbers []int64
	for len(b) > 0 {
		n, size := binary.Uvarint(b)
		if size <= 0 || int64(n-1) < -1 || len(numbers) == fixed+scan.PartitionsMax {
			return nil, recordio.ErrInvalidCursor
		}
		numbers = append(numbers, int64(n-1))
		b = b[size:]
	}
	if len(numbers) <= fixed {
		return nil, recordio.ErrInvalidCursor
	}

	partition, kind, n := numbers[0], numbers[1], numbers[2]
	c.partition = int32(partition)
	c.start = scan.Start{Kind: scan.StartKind(kind), N: n}
	c.began = numbers[3]
	c.positions = numbers[fixed:]

	badPartition := partition > math.MaxInt32 || partition != scan.AllPartitions && len(c.positions) > 1
	badStart := min(kind, n, c.began) < 0 || kind > int64(scan.StartTime)
	tooManyRecords := c.start.Kind == scan.StartLast && n > scan.RecordsMax
	if badPartition || badStart || tooManyRecords {
		return nil, recordio.ErrInvalidCursor
	}
	return c, nil
}
