package seglog

import (
	"encoding/binary"
	"fmt"
	"io"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Index record layout, big-endian:
//
//	at  size  field
//	 0     8  base offset of a batch, or next offset of a frame
//	 8     4  position of the entry in the segment
//	12     4  length
//	16     4  term
//	20     1  0 for a batch, otherwise the frame kind
//	21     3  0
//	24     8  largest timestamp in the segment up to and including this entry, or -1
const recordSize = 32

// recordsPerRead limits how many index records of a sealed segment are held in memory.
const recordsPerRead = 128

// indexReadBytes is the read size for sequential index reads.
const indexReadBytes = 1024 * recordSize

// record is a decoded index record. It is the same size as an encoded one.
type record struct {
	offset       batch.Offset
	maxTimestamp int64
	position     uint32
	length       uint32
	term         batch.Term
	kind         Kind
}

func (r record) appendTo(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(r.offset))
	dst = binary.BigEndian.AppendUint32(dst, r.position)
	dst = binary.BigEndian.AppendUint32(dst, r.length)
	dst = binary.BigEndian.AppendUint32(dst, uint32(r.term))
	dst = append(dst, byte(r.kind), 0, 0, 0)
	return binary.BigEndian.AppendUint64(dst, uint64(r.maxTimestamp))
}

func parseRecord(b []byte) record {
	return record{
		offset:       batch.Offset(binary.BigEndian.Uint64(b)),
		position:     binary.BigEndian.Uint32(b[8:]),
		length:       binary.BigEndian.Uint32(b[12:]),
		term:         batch.Term(binary.BigEndian.Uint32(b[16:])),
		kind:         Kind(b[20]),
		maxTimestamp: int64(binary.BigEndian.Uint64(b[24:])),
	}
}

// end returns the position after the entry.
func (r record) end() int64 { return int64(r.position) + int64(r.length) }

// checkHeader verifies that r describes the entry that starts with b. b is the whole entry or its
// first batch.HeaderSize bytes.
func (r record) checkHeader(b []byte, index raftid.Index) error {
	length, err := entryLength(b)
	switch {
	case err != nil:
		return err
	case length != int64(r.length):
		return invalidEntryError(fmt.Sprintf("entry has %d bytes, index has %d", length, r.length))
	case batch.Term(binary.BigEndian.Uint32(b[atTerm:])) != r.term:
		return invalidEntryError("entry term differs from the index")
	case isFrame(b) != (r.kind != KindBatch):
		return invalidEntryError("entry and index disagree on batch or frame")
	case !isFrame(b) && (b[atMarker] != 2 || batch.Offset(binary.BigEndian.Uint64(b)) != r.offset):
		return invalidEntryError(fmt.Sprintf("entry is not the indexed batch at offset %d", r.offset))
	case isFrame(b) && (b[atMarker] != frameMarker || Kind(b[atKind]) != r.kind ||
		raftid.Index(binary.BigEndian.Uint64(b[atIndex:])) != index):
		return invalidEntryError(fmt.Sprintf("entry is not the indexed frame %d", index))
	}
	return nil
}

// readRecords fills dst from an index file, starting at record n. The file must hold all of them.
func readRecords(idx vfs.File, n int, dst []record) error {
	buf := make([]byte, min(len(dst), recordsPerRead)*recordSize)
	for len(dst) > 0 {
		part := buf[:min(len(dst)*recordSize, len(buf))]
		if err := readFull(idx, part, int64(n)*recordSize); err != nil {
			return fmt.Errorf("read index record %d: %w", n, err)
		}

		for len(part) > 0 {
			dst[0] = parseRecord(part)
			dst = dst[1:]
			part = part[recordSize:]
			n++
		}
	}
	return nil
}

// readFull fills b, or returns io.ErrUnexpectedEOF if the file is too short.
func readFull(f vfs.File, b []byte, off int64) error {
	n, err := f.ReadAt(b, off)
	switch {
	case n == len(b):
		return nil
	case err == io.EOF:
		return io.ErrUnexpectedEOF
	default:
		return err
	}
}
