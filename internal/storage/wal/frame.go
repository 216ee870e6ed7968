package wal

import (
	"encoding/binary"
	"hash/crc32"
	"math"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Frame layout, big-endian, padded with zeros to a multiple of BlockBytes:
//
//	 0+4   "OMW1"
//	 4+4   CRC-32C of the rest, without the padding
//	 8+16  salt
//	24+8   sequence
//	32+4   length of the records
//	36+n   records
//
// Record layout:
//
//	 0+8   Raft group
//	 8+8   replica ID
//	16+8   first index of the segment
//	24+8   index of the last entry in the data
//	32+4   position in the segment after the data
//	36+4   length of the data
//	40+n   data
//
// A frame that overlaps earlier ones starts with an overlap record, which has overlapGroup, no
// data, and the count of those frames as its index.
const (
	frameMagic        = "OMW1"
	frameHeaderBytes  = 36
	recordHeaderBytes = 40
	overlapGroup      = math.MaxUint64

	// BlockBytes is the unit of frame positions and sizes.
	BlockBytes = vfs.DirectAlignment
	// MaxFrameBytes limits the size of a frame.
	MaxFrameBytes = 1 << 20
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Sequence is the number of a frame. A process starts at 1.
type Sequence uint64

// Salt is the random value that marks the frames of one process.
type Salt [16]byte

// Record is a copy of one append to a segment.
type Record struct {
	Group   raftid.Group
	Replica raftid.Replica
	End     seglog.RecoveryPoint // of the log after the append
	Data    [][]byte             // concatenated, the bytes before End
}

// DataBytes returns the total length of Data.
func (r *Record) DataBytes() (n int64) {
	for _, b := range r.Data {
		n += int64(len(b))
	}
	return n
}

// Position returns where Data starts in the segment.
func (r *Record) Position() int64 { return int64(r.End.Position) - r.DataBytes() }

// Size returns the bytes that the record takes in a frame.
func (r *Record) Size() int64 { return recordHeaderBytes + r.DataBytes() }

// FrameBytes returns the space for a frame whose records have this total Size.
func FrameBytes(records int64) int64 { return paddedBytes(recordHeaderBytes + records) }

// paddedBytes returns the size of a frame whose encoded records have a length.
func paddedBytes(length int64) int64 {
	return (frameHeaderBytes + length + BlockBytes - 1) / BlockBytes * BlockBytes
}

// appendFrame appends a padded frame to the empty buffer b.
func appendFrame(b []byte, salt Salt, slot Slot, records []*Record) []byte {
	be := binary.BigEndian
	b = be.AppendUint32(append(b, frameMagic...), 0) // CRC, set below
	b = be.AppendUint64(append(b, salt[:]...), uint64(slot.Sequence))
	b = be.AppendUint32(b, 0) // length, set below

	if slot.Overlap > 0 {
		// parseRecord accepts no position within a segment's header.
		end := seglog.RecoveryPoint{Index: raftid.Index(slot.Overlap), Position: seglog.HeaderBytes}
		b = appendRecord(b, &Record{Group: overlapGroup, End: end})
	}
	for _, r := range records {
		b = appendRecord(b, r)
	}

	length := len(b) - frameHeaderBytes
	be.PutUint32(b[32:], uint32(length))
	be.PutUint32(b[4:], crc32.Checksum(b[8:], castagnoli))

	// The padding makes the next frame start on a new block, so that its write cannot tear this
	// one.
	return append(b, make([]byte, int(paddedBytes(int64(length)))-len(b))...)
}

func appendRecord(b []byte, r *Record) []byte {
	be := binary.BigEndian
	b = be.AppendUint64(b, uint64(r.Group))
	b = be.AppendUint64(b, uint64(r.Replica))
	b = be.AppendUint64(b, uint64(r.End.Segment))
	b = be.AppendUint64(b, uint64(r.End.Index))
	b = be.AppendUint32(b, r.End.Position)
	b = be.AppendUint32(b, uint32(r.DataBytes()))
	for _, data := range r.Data {
		b = append(b, data...)
	}
	return b
}

// cutOverlap returns the number in the overlap record, or 0 without one, and the other records.
func cutOverlap(records []byte) (overlap int, rest []byte) {
	var r Record
	if rest, ok := parseRecord(records, &r); ok && r.Group == overlapGroup {
		return int(min(r.End.Index, math.MaxInt32)), rest
	}
	return 0, records
}

// parseFrame returns the sequence and the encoded records of the frame at the start of b, if it is
// valid and has the salt.
func parseFrame(b []byte, salt Salt) (sequence Sequence, records []byte, ok bool) {
	be := binary.BigEndian
	if len(b) < frameHeaderBytes || string(b[:4]) != frameMagic || Salt(b[8:24]) != salt {
		return 0, nil, false
	}

	end := frameHeaderBytes + int64(be.Uint32(b[32:]))
	if end > int64(len(b)) || crc32.Checksum(b[8:end], castagnoli) != be.Uint32(b[4:]) {
		return 0, nil, false
	}
	return Sequence(be.Uint64(b[24:])), b[frameHeaderBytes:end], true
}

// parseRecord decodes the first record of b into r, whose Data then aliases b, and returns the
// rest.
func parseRecord(b []byte, r *Record) (rest []byte, ok bool) {
	be := binary.BigEndian
	if len(b) < recordHeaderBytes {
		return nil, false
	}

	r.Group = raftid.Group(be.Uint64(b))
	r.Replica = raftid.Replica(be.Uint64(b[8:]))
	r.End = seglog.RecoveryPoint{
		Segment:  raftid.Index(be.Uint64(b[16:])),
		Index:    raftid.Index(be.Uint64(b[24:])),
		Position: be.Uint32(b[32:]),
	}

	// The data must fit between the segment's header and the record's end.
	length := int64(be.Uint32(b[36:]))
	b = b[recordHeaderBytes:]
	if length > int64(len(b)) || length > int64(r.End.Position)-seglog.HeaderBytes {
		return nil, false
	}
	r.Data = append(r.Data[:0], b[:length])
	return b[length:], true
}

// EncodeRecords returns a frame for storage outside the WAL. It may exceed MaxFrameBytes.
func EncodeRecords(records []*Record, salt Salt) []byte {
	return appendFrame(nil, salt, Slot{}, records)
}

// DecodeRecords reverses EncodeRecords, and the records' Data aliases frame. It returns nil if the
// frame is corrupt or has another salt.
func DecodeRecords(frame []byte, salt Salt) (records []*Record) {
	_, rest, ok := parseFrame(frame, salt)
	for ok && len(rest) > 0 {
		r := new(Record)
		if rest, ok = parseRecord(rest, r); !ok {
			return nil
		}
		records = append(records, r)
	}
	return records
}
