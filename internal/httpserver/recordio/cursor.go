package recordio

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"math"
)

const (
	// AllPartitions selects the partitions of a topic, up to PartitionsMax.
	AllPartitions = -1
	// PartitionsMax limits the partitions of one read, and so a cursor to 3.2 KB.
	PartitionsMax = 256
	// RecordsMax limits the records of a page, and the N of StartLast.
	RecordsMax = 1000
)

// StartKind says how a Start selects the first record.
type StartKind uint8

// The kinds of Start. Cursors contain these numbers.
const (
	StartFirst  StartKind = iota // the log start
	StartLast                    // the newest N records of all selected partitions together; 0: the end
	StartOffset                  // offset N
	StartTime                    // the first record with a timestamp of at least N Unix milliseconds
)

// Start is where a read without a cursor begins. N is not negative.
type Start struct {
	Kind StartKind
	N    int64
}

// unplaced is the position of a partition whose leader has not been reached yet.
const unplaced = -1

// Cursor is the position of a reader in the partitions of one topic. Any node can continue from it.
// It grants nothing: each read is authorized anew.
type Cursor struct {
	topicID   [16]byte
	partition int32 // or AllPartitions
	// start and began, the time of the first read in Unix milliseconds, place the unplaced partitions.
	start Start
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

// String encodes the cursor for a URL. Its checksum detects a cursor that was cut or mistyped, which
// could otherwise skip records.
func (c *Cursor) String() string {
	b := append([]byte{cursorVersion}, c.topicID[:]...)
	for _, n := range append([]int64{int64(c.partition), int64(c.start.Kind), c.start.N, c.began}, c.positions...) {
		b = binary.AppendUvarint(b, uint64(n)+1)
	}
	return base64.RawURLEncoding.EncodeToString(binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b)))
}

// ErrInvalidCursor means that a text is not the result of Cursor.String.
var ErrInvalidCursor = errors.New("invalid cursor: pass the cursor of a response unchanged")

// ParseCursor is the inverse of Cursor.String.
func ParseCursor(text string) (*Cursor, error) {
	const fixed = 4 // numbers before the positions
	c := new(Cursor)
	b, err := base64.RawURLEncoding.DecodeString(text)
	end := len(b) - crc32.Size
	if err != nil || end <= len(c.topicID) || b[0] != cursorVersion || binary.BigEndian.Uint32(b[end:]) != crc32.ChecksumIEEE(b[:end]) {
		return nil, ErrInvalidCursor
	}
	var numbers []int64
	for b = b[1+copy(c.topicID[:], b[1:]) : end]; len(b) > 0; {
		n, size := binary.Uvarint(b)
		if size <= 0 || int64(n-1) < -1 || len(numbers) == fixed+PartitionsMax {
			return nil, ErrInvalidCursor
		}
		numbers, b = append(numbers, int64(n-1)), b[size:]
	}
	if len(numbers) <= fixed {
		return nil, ErrInvalidCursor
	}
	partition, kind, n := numbers[0], numbers[1], numbers[2]
	c.partition, c.start, c.began, c.positions = int32(partition), Start{StartKind(kind), n}, numbers[3], numbers[fixed:]
	if partition > math.MaxInt32 || partition != AllPartitions && len(c.positions) > 1 ||
		min(kind, n, c.began) < 0 || kind > int64(StartTime) || c.start.Kind == StartLast && n > RecordsMax {
		return nil, ErrInvalidCursor
	}
	return c, nil
}
