package seglog

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Frame layout, big-endian. Length, term, marker and CRC are at the same positions as in a batch,
// so one reader handles both. No batch starts with the magic, which would be a negative offset.
//
//	at  size  field
//	 0     8  FF4F4E43454D510A
//	 8     4  total length - 12
//	12     4  term; in a header frame, the term of the entry before the segment
//	16     1  81
//	17     4  CRC-32C of 0-16 and 21-end
//	21     1  kind
//	22     2  payload version
//	24     8  Raft index; in a header frame, the segment's first index
//	32     8  next offset; in a header frame, the segment's first offset
//	40     n  payload
const (
	frameMagic      = 0xFF4F4E43454D510A
	frameMarker     = 0x81
	frameHeaderSize = 40

	atLength  = 8
	atTerm    = 12
	atMarker  = 16
	atCRC     = 17
	atKind    = 21
	atVersion = 22
	atIndex   = 24
	atOffset  = 32

	// lengthOrigin is the position from which the length field counts.
	lengthOrigin = 12
	// prefixSize is the number of bytes needed to know an entry's length.
	prefixSize = 12
	// maxEntryBytes is the largest entry size: the length field is an int32, as in a batch.
	maxEntryBytes = lengthOrigin + math.MaxInt32
)

// The payload of a header frame: format u16, oldest format that can read it u16, cluster ID 16
// bytes, group u64, replica u64, topic ID 16 bytes, partition i32.
const (
	headerPayloadSize = 56
	headerSize        = frameHeaderSize + headerPayloadSize
	formatVersion     = 1
	frameVersion      = 1 // version of all current payloads
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// frame is a decoded frame.
type frame struct {
	kind    Kind
	version uint16
	term    batch.Term
	index   raftid.Index
	offset  batch.Offset
	payload []byte
}

// putHeader encodes the frame without its payload into dst.
func (f frame) putHeader(dst []byte) {
	dst = dst[:frameHeaderSize]
	binary.BigEndian.PutUint64(dst, frameMagic)
	binary.BigEndian.PutUint32(dst[atLength:], uint32(frameHeaderSize+len(f.payload)-lengthOrigin))
	binary.BigEndian.PutUint32(dst[atTerm:], uint32(f.term))
	dst[atMarker] = frameMarker
	dst[atKind] = byte(f.kind)
	binary.BigEndian.PutUint16(dst[atVersion:], f.version)
	binary.BigEndian.PutUint64(dst[atIndex:], uint64(f.index))
	binary.BigEndian.PutUint64(dst[atOffset:], uint64(f.offset))
	binary.BigEndian.PutUint32(dst[atCRC:], frameCRC(dst, f.payload))
}

func frameCRC(header, payload []byte) uint32 {
	crc := crc32.Update(0, castagnoli, header[:atCRC])
	crc = crc32.Update(crc, castagnoli, header[atKind:frameHeaderSize])
	return crc32.Update(crc, castagnoli, payload)
}

// isFrame distinguishes a frame from a batch by the first 8 bytes.
func isFrame(b []byte) bool { return binary.BigEndian.Uint64(b) == frameMagic }

// entryLength returns the declared length of the entry at the start of b, which must have at least
// prefixSize bytes.
func entryLength(b []byte) (int64, error) {
	least := int64(batch.HeaderSize)
	if isFrame(b) {
		least = frameHeaderSize
	}
	length := lengthOrigin + int64(int32(binary.BigEndian.Uint32(b[atLength:])))
	if length < least {
		return 0, invalidEntryError(fmt.Sprintf("entry length %d is too small", length))
	}
	return length, nil
}

// parseFrame decodes b, which must be exactly one frame. The payload aliases b.
func parseFrame(b []byte) (frame, error) {
	if len(b) < frameHeaderSize || !isFrame(b) || b[atMarker] != frameMarker {
		return frame{}, invalidEntryError("not a frame")
	}
	if length, err := entryLength(b); err != nil || length != int64(len(b)) {
		return frame{}, invalidEntryError("frame length mismatch")
	}
	if binary.BigEndian.Uint32(b[atCRC:]) != frameCRC(b, b[frameHeaderSize:]) {
		return frame{}, invalidEntryError("frame checksum mismatch")
	}

	f := frame{
		kind:    Kind(b[atKind]),
		version: binary.BigEndian.Uint16(b[atVersion:]),
		term:    batch.Term(binary.BigEndian.Uint32(b[atTerm:])),
		index:   raftid.Index(binary.BigEndian.Uint64(b[atIndex:])),
		offset:  batch.Offset(binary.BigEndian.Uint64(b[atOffset:])),
		payload: b[frameHeaderSize:],
	}
	if f.term > math.MaxInt32 || f.offset < 0 {
		return frame{}, invalidEntryError("frame has an invalid term or offset")
	}
	return f, nil
}

// logPosition is the place in the log at which an entry is expected.
type logPosition struct {
	index  raftid.Index
	offset batch.Offset
	term   batch.Term // of the previous entry
}

// parseEntry decodes b, which must be exactly one entry. It verifies the checksum, that the index
// and offset are those of at, and that the term rises only at an empty entry. The header is set
// only for a batch. Data aliases b. The error is an invalidEntryError, or a *FormatError without a
// file if b is valid but its kind is unknown.
func parseEntry(b []byte, at logPosition) (Entry, batch.Header, error) {
	if len(b) >= prefixSize && isFrame(b) {
		e, err := parseFrameEntry(b, at)
		return e, batch.Header{}, err
	}

	// A batch behind a keys frame may have fewer records than offsets, like a compacted one.
	h, err := batch.CheckCompacted(b)
	switch {
	case err != nil:
		return Entry{}, h, invalidEntryError(err.Error())
	case h.Size != len(b):
		return Entry{}, h, invalidEntryError("batch length mismatch")
	case h.BaseOffset != at.offset:
		return Entry{}, h, invalidEntryError(fmt.Sprintf("batch has offset %d, expected %d", h.BaseOffset, at.offset))
	case h.Term != at.term:
		return Entry{}, h, invalidEntryError(fmt.Sprintf("batch has term %d, expected %d", h.Term, at.term))
	}
	return Entry{Kind: KindBatch, Term: h.Term, Data: b}, h, nil
}

func parseFrameEntry(b []byte, at logPosition) (Entry, error) {
	f, err := parseFrame(b)
	switch {
	case err != nil:
		return Entry{}, err
	case f.index != at.index:
		return Entry{}, invalidEntryError(fmt.Sprintf("frame has index %d, expected %d", f.index, at.index))
	case f.offset != at.offset:
		return Entry{}, invalidEntryError(fmt.Sprintf("frame has next offset %d, expected %d", f.offset, at.offset))
	case f.term != at.term && (f.term < at.term || f.kind != KindEmpty):
		return Entry{}, invalidEntryError(fmt.Sprintf("frame of term %d and kind %d cannot follow term %d",
			f.term, f.kind, at.term))
	case f.kind == kindHeader || f.kind == KindBatch || f.version == 0:
		return Entry{}, invalidEntryError(fmt.Sprintf("frame of kind %d, version %d is not an entry",
			f.kind, f.version))
	case !f.kind.isEntry():
		return Entry{}, &FormatError{Detail: fmt.Sprintf("entry %d has unknown kind %d", f.index, f.kind)}
	}
	return Entry{Kind: f.kind, Version: f.version, Term: f.term, Data: f.payload}, nil
}

// appendHeader appends the header frame of a segment that starts at the given position.
func appendHeader(dst []byte, id Identity, at logPosition) []byte {
	payload := make([]byte, 0, headerPayloadSize)
	payload = binary.BigEndian.AppendUint16(payload, formatVersion)
	payload = binary.BigEndian.AppendUint16(payload, formatVersion)
	payload = append(payload, id.Cluster[:]...)
	payload = binary.BigEndian.AppendUint64(payload, uint64(id.Group))
	payload = binary.BigEndian.AppendUint64(payload, uint64(id.Replica))
	payload = append(payload, id.Topic[:]...)
	payload = binary.BigEndian.AppendUint32(payload, uint32(id.Partition))

	f := frame{
		kind:    kindHeader,
		version: frameVersion,
		term:    at.term,
		index:   at.index,
		offset:  at.offset,
		payload: payload,
	}
	n := len(dst)
	dst = append(dst, make([]byte, frameHeaderSize)...)
	f.putHeader(dst[n:])
	return append(dst, payload...)
}

// parseHeader decodes the header frame at the start of b. The error is an invalidEntryError, or a
// *FormatError without a file.
func parseHeader(b []byte) (Identity, logPosition, error) {
	if len(b) < prefixSize || !isFrame(b) {
		return Identity{}, logPosition{}, invalidEntryError("missing header frame")
	}
	length, err := entryLength(b)
	if err != nil || length > int64(len(b)) {
		return Identity{}, logPosition{}, invalidEntryError("truncated header frame")
	}

	f, err := parseFrame(b[:length])
	switch {
	case err != nil:
		return Identity{}, logPosition{}, err
	case f.kind != kindHeader || len(f.payload) < 4:
		return Identity{}, logPosition{}, invalidEntryError("first frame is not a header")
	}

	// The format comes before the size, because a newer header may have another size.
	format := binary.BigEndian.Uint16(f.payload)
	oldest := binary.BigEndian.Uint16(f.payload[2:])
	switch {
	case oldest > formatVersion:
		return Identity{}, logPosition{}, &FormatError{Detail: fmt.Sprintf(
			"format %d needs a reader of format %d or later, this version reads up to %d",
			format, oldest, formatVersion)}
	case oldest < 1 || format < oldest || len(f.payload) != headerPayloadSize:
		return Identity{}, logPosition{}, invalidEntryError("invalid header frame")
	}

	p := f.payload[4:]
	var id Identity
	copy(id.Cluster[:], p)
	id.Group = raftid.Group(binary.BigEndian.Uint64(p[16:]))
	id.Replica = raftid.Replica(binary.BigEndian.Uint64(p[24:]))
	copy(id.Topic[:], p[32:])
	id.Partition = int32(binary.BigEndian.Uint32(p[48:]))
	return id, logPosition{index: f.index, offset: f.offset, term: f.term}, nil
}
