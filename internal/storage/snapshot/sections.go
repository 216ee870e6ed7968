package snapshot

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// A snapshot of format 2 has tagged sections between its offsets and its body: a u16 count of at
// least 1, and for each section a u16 tag, a u32 length and the data. Tags ascend, and a section
// with a zero value is omitted. A snapshot without sections has format 1, which release 0.1.0
// reads.
const (
	sectionCompaction   = 1 // the fields of Compaction: four i64
	sectionManifest     = 2 // only in a MsgSnap
	sectionKeys         = 3 // keys needed i64, then at least one byte of key state
	sectionTransactions = 4

	sectionHeaderBytes = 6
	compactionBytes    = 32
)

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
		Floor: batch.Offset(number(0)), Mark: batch.Offset(number(1)), Target: batch.Offset(number(2)), MarkTime: number(3),
	}, nil
}

type section struct {
	tag  uint16
	data []byte
}

// sections returns the snapshot's sections, ascending by tag.
func (b Snapshot) sections() (list []section) {
	if c := b.Compaction; c != (Compaction{}) {
		list = append(list, section{sectionCompaction, c.AppendTo(nil)})
	}
	if len(b.Manifest) > 0 {
		list = append(list, section{sectionManifest, b.Manifest})
	}
	if len(b.Keys) > 0 {
		list = append(list, section{sectionKeys, append(binary.BigEndian.AppendUint64(nil, uint64(b.KeysNeeded)), b.Keys...)})
	}
	if len(b.Transactions) > 0 {
		list = append(list, section{sectionTransactions, b.Transactions})
	}
	return list
}

func appendSections(dst []byte, list []section) []byte {
	dst = binary.BigEndian.AppendUint16(dst, uint16(len(list)))
	for _, s := range list {
		dst = binary.BigEndian.AppendUint16(dst, s.tag)
		dst = binary.BigEndian.AppendUint32(dst, uint32(len(s.data)))
		dst = append(dst, s.data...)
	}
	return dst
}

// readSections decodes the sections at the start of data into b, and returns what follows them. An
// unknown tag is an unknownSectionError: every section changes what the snapshot means.
func (b *Snapshot) readSections(data []byte) (rest []byte, _ error) {
	be := binary.BigEndian
	if len(data) < 2 || be.Uint16(data) == 0 {
		return nil, errors.New("format 2 without sections")
	}
	count, rest, previous := int(be.Uint16(data)), data[2:], uint16(0)
	for range count {
		if len(rest) < sectionHeaderBytes || int64(be.Uint32(rest[2:])) > int64(len(rest)-sectionHeaderBytes) {
			return nil, errors.New("truncated section")
		}
		end := sectionHeaderBytes + int(be.Uint32(rest[2:]))
		s := section{be.Uint16(rest), rest[sectionHeaderBytes:end]}
		if s.tag <= previous {
			return nil, fmt.Errorf("section %d follows section %d", s.tag, previous)
		}
		if err := b.readSection(s); err != nil {
			return nil, err
		}
		rest, previous = rest[end:], s.tag
	}
	if len(b.sections()) != count {
		return nil, errors.New("empty section")
	}
	return rest, nil
}

func (b *Snapshot) readSection(s section) (err error) {
	switch s.tag {
	case sectionCompaction:
		b.Compaction, err = ParseCompaction(s.data)
	case sectionManifest:
		b.Manifest = s.data
	case sectionKeys:
		if len(s.data) < 8 {
			return fmt.Errorf("key section has only %d bytes", len(s.data))
		}
		b.KeysNeeded, b.Keys = batch.Offset(binary.BigEndian.Uint64(s.data)), s.data[8:]
	case sectionTransactions:
		b.Transactions = s.data
	default:
		return unknownSectionError(s.tag)
	}
	return err
}

// unknownSectionError is the tag of a section that a later version has written.
type unknownSectionError uint16

func (e unknownSectionError) Error() string {
	return fmt.Sprintf("snapshot has the unknown section %d", uint16(e))
}
