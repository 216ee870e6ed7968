package keyindex

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// A run is a header and a body. The body is stored in blocks, each followed by its CRC:
//
//	rows | directory | high bytes of the tags | low bytes of the tags
//
// The directory has the number of the first row of each bucket, and then the number of rows.
const (
	runMagic   = "OMQKEYRN"
	runVersion = 1
	headerSize = 8 + 2 + 2 + 4 + 8 + 8 + 4 // magic, version, tag mask, buckets, first, next, CRC

	blockSize       = 64 * rowSize
	storedBlockSize = blockSize + 4

	// streamBytes is how much of a body is read or written at once in a sequential pass.
	streamBytes = 64 * blockSize

	// rowsMax keeps the size of a run's tags within 31 bits.
	rowsMax = math.MaxInt32 / 4

	fullTagMask uint16 = 0xffff
)

// A new key matches a tag of a run with a probability of the bucket size in 65,536. Large runs have
// nearly all rows and so decide the memory, but most runs are small.
const (
	largeRunRows    = 2 << 20
	largeBucketRows = 16
	smallBucketRows = 4
)

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	be         = binary.BigEndian
)

// layout describes a run.
type layout struct {
	first, next   batch.Offset
	rows, buckets int
	tagMask       uint16
	seed          uint32 // the CRC of the header
}

// newLayout returns the layout of a run with at most rows rows.
func newLayout(first, next batch.Offset, rows int, tagMask uint16) layout {
	bucketRows := smallBucketRows
	if rows >= largeRunRows {
		bucketRows = largeBucketRows
	}
	l := layout{first: first, next: next, rows: rows, buckets: rows/bucketRows + 1, tagMask: tagMask}
	l.seed = be.Uint32(l.header()[headerSize-4:])
	return l
}

func (l *layout) tag(fp *Fingerprint) (high, low byte) {
	tag := be.Uint16(fp[8:]) & l.tagMask
	return byte(tag >> 8), byte(tag)
}

// The positions of the parts in the body.
func (l *layout) directoryAt() int64 { return int64(l.rows) * rowSize }
func (l *layout) highAt() int64      { return l.directoryAt() + 4*int64(l.buckets+1) }
func (l *layout) lowAt() int64       { return l.highAt() + int64(l.rows) }
func (l *layout) bodyBytes() int64   { return l.lowAt() + int64(l.rows) }

// tagBytes returns the size of the directory and the tags.
func (l *layout) tagBytes() int { return int(l.bodyBytes() - l.directoryAt()) }

func (l *layout) fileBytes() int64 {
	body := l.bodyBytes()
	return headerSize + body + 4*((body+blockSize-1)/blockSize)
}

// blockCRC depends on the header and the block's number, so that a misplaced block is corrupt.
func (l *layout) blockCRC(number int64, block []byte) uint32 {
	return crc32.Update(l.seed+uint32(number), castagnoli, block)
}

// header returns the start of the file. Every version has the magic, the version and the CRC in
// these places, so that a newer format differs from corruption.
func (l *layout) header() []byte {
	b := be.AppendUint16(append(make([]byte, 0, headerSize), runMagic...), runVersion)
	b = be.AppendUint32(be.AppendUint16(b, l.tagMask), uint32(l.buckets))
	b = be.AppendUint64(be.AppendUint64(b, uint64(l.first)), uint64(l.next))
	return be.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// parseHeader checks the header of a run against the manifest's description.
func parseHeader(run *prefix.Run, b []byte) (*layout, error) {
	l := &layout{
		tagMask: be.Uint16(b[10:]), buckets: int(be.Uint32(b[12:])), rows: int(run.Records),
		first: batch.Offset(be.Uint64(b[16:])), next: batch.Offset(be.Uint64(b[24:])), seed: be.Uint32(b[32:]),
	}
	switch {
	case string(b[:8]) != runMagic:
		return nil, run.Corruptf(0, "not a key run")
	case crc32.Checksum(b[:headerSize-4], castagnoli) != l.seed:
		return nil, run.Corruptf(0, "header checksum mismatch")
	case be.Uint16(b[8:]) != runVersion:
		return nil, &seglog.FormatError{File: run.Name(), Position: 8, Detail: fmt.Sprintf("key run version %d", be.Uint16(b[8:]))}
	case l.first != run.First || l.next != run.Next || run.Records > rowsMax || l.buckets < 1 || l.buckets > rowsMax || l.fileBytes() != run.Bytes:
		return nil, run.Corruptf(0, "header does not match the manifest")
	}
	return l, nil
}
