package record

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/klauspost/compress/zstd"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// CheckFormat rejects compressed records that the Java client or librdkafka cannot decode, as far
// as that shows without decompressing them. The Go decoders accept much more than those two, and
// one such batch stops their consumers for good. compressed is the data after the batch header.
//
// CheckFormat reads the input at most once and allocates nothing for a valid one. Checksums and
// gzip members are left to Decompressor.DecompressProduced. The error is sent to the client.
func CheckFormat(h batch.Header, compressed []byte) error {
	var err error
	switch h.Codec() {
	case codecGzip:
		err = checkGzip(compressed)
	case codecSnappy:
		err = eachSnappyBlock(compressed, checkSnappyBlock)
	case codecLZ4:
		err = checkLZ4(compressed)
	case codecZstd:
		_, err = checkZstd(compressed)
	}
	if err != nil {
		return formatError(h.Codec(), err)
	}
	return nil
}

func formatError(codec int8, err error) error {
	return fmt.Errorf("%s data that not all Kafka clients can read: %w", codecNames[codec], err)
}

var (
	errMagic     = errors.New("wrong magic number")
	errTruncated = errors.New("truncated")
	errReserved  = errors.New("a reserved bit is set")
	errBlockSize = errors.New("a block exceeds the frame's block size limit")
)

func checkGzip(b []byte) error {
	const header, trailer = 10, 8
	switch {
	case !bytes.HasPrefix(b, []byte("\x1f\x8b\x08")):
		return errMagic
	case len(b) < header+trailer:
		return errTruncated
	case b[3]&0xe0 != 0:
		return errReserved
	}
	return nil
}

// xerial is the magic of snappy-java's framing. It is followed by two 4-byte versions, which no
// client checks, and then blocks, each with a 4-byte length prefix. Other clients send a single raw
// block, which cannot start with this magic.
var xerial = []byte("\x82SNAPPY\x00")

// eachSnappyBlock calls visit for each raw block in b, until one fails.
func eachSnappyBlock(b []byte, visit func(block []byte) error) error {
	if !bytes.HasPrefix(b, xerial) {
		return visit(b)
	}
	if len(b) < len(xerial)+8 {
		return errTruncated
	}
	for b = b[len(xerial)+8:]; len(b) > 0; {
		if len(b) < 4 || int64(binary.BigEndian.Uint32(b)) > int64(len(b)-4) {
			return errTruncated
		}
		end := 4 + int(binary.BigEndian.Uint32(b))
		if err := visit(b[4:end]); err != nil {
			return err
		}
		b = b[end:]
	}
	return nil
}

var (
	errSnappyLength = errors.New("a block's content differs from its declared length")
	errSnappyOffset = errors.New("a copy has offset 0 (an S2 repeat code) or starts before its block")
)

// checkSnappyBlock validates every element of a block. The decoder also accepts S2, an extension of
// snappy that gives offset 0 a meaning.
func checkSnappyBlock(b []byte) error {
	declared, at := uvarint(b, 0, 5)
	if at < 0 {
		return errSnappyLength
	}
	var size uint64
	for at < len(b) {
		var word uint64 // the tag and the four bytes after it
		if len(b)-at >= 8 {
			word = binary.LittleEndian.Uint64(b[at:])
		} else {
			var tail [8]byte
			copy(tail[:], b[at:])
			word = binary.LittleEndian.Uint64(tail[:])
		}
		length, operand := word>>2&63+1, word>>8
		switch word & 3 {
		case 0: // literal
			at++
			if length > 60 {
				extra := length - 60
				at, length = at+int(extra), operand&(1<<(8*extra)-1)+1
			}
			if int64(length) > int64(len(b)-at) {
				return errTruncated
			}
			at, size = at+int(length), size+length
			continue
		case 1: // copy with three bits of the offset in the tag
			at, length, operand = at+2, word>>2&7+4, word&0xe0<<3|operand&0xff
		case 2:
			at, operand = at+3, operand&0xffff
		default:
			at, operand = at+5, operand&0xffffffff
		}
		if operand == 0 || operand > size {
			return errSnappyOffset
		}
		size += length
	}
	if at > len(b) {
		return errTruncated
	}
	if size != declared {
		return errSnappyLength
	}
	return nil
}

// IsZstdWithin reports whether the records of a batch are in zstd and have too few blocks to exceed
// limit bytes, whatever window they declare.
func IsZstdWithin(h batch.Header, compressed []byte, limit int) bool {
	if h.Codec() != codecZstd {
		return false
	}
	contentMax, err := checkZstd(compressed)
	return err == nil && contentMax <= uint64(limit)
}

// checkZstd validates the frames and block sizes. Both clients read several frames and skippable
// ones. It returns an upper bound on the decompressed size.
func checkZstd(b []byte) (contentMax uint64, _ error) {
	for first := true; first || len(b) > 0; first = false {
		var h zstd.Header
		rest, err := h.DecodeAndStrip(b)
		switch {
		case err != nil:
			return 0, fmt.Errorf("frame header: %w", truncatedAtEOF(err))
		case h.Skippable && int64(h.SkippableSize) > int64(len(rest)):
			return 0, errTruncated
		case h.Skippable:
			b = rest[h.SkippableSize:]
		case h.DictionaryID != 0:
			return 0, errors.New("the frame needs a dictionary")
		case h.WindowSize > WindowMax:
			return 0, fmt.Errorf("expected a window of at most %d bytes, got %d", WindowMax, h.WindowSize)
		default:
			var frameMax uint64
			if b, frameMax, err = skipZstdBlocks(rest, &h); err != nil {
				return 0, err
			}
			contentMax += frameMax
		}
	}
	return contentMax, nil
}

// skipZstdBlocks returns what follows the blocks and checksum of a frame, and the most that the
// blocks can hold. The Java client's decoder limits each block to the window, which for a single
// segment is the content size.
//
// A content size that the blocks cannot reach is rejected here, because the decoder would allocate
// it first.
func skipZstdBlocks(b []byte, h *zstd.Header) ([]byte, uint64, error) {
	const headerBytes, checksumBytes = 3, 4
	const typeRLE, typeCompressed = 1, 2
	limit := min(h.WindowSize, 128<<10)
	if h.SingleSegment {
		limit = min(h.FrameContentSize, 128<<10)
	}
	var contentMax uint64
	for last := false; !last; {
		if len(b) < headerBytes {
			return nil, 0, errTruncated
		}
		header := int(b[0]) | int(b[1])<<8 | int(b[2])<<16
		size := header >> 3
		if uint64(size) > limit {
			return nil, 0, errBlockSize
		}
		switch header >> 1 & 3 {
		case typeCompressed:
			contentMax += limit
		case typeRLE:
			contentMax, size = contentMax+uint64(size), 1
		default:
			contentMax += uint64(size)
		}
		if last = header&1 != 0; last && h.HasCheckSum {
			size += checksumBytes
		}
		if size > len(b)-headerBytes {
			return nil, 0, errTruncated
		}
		b = b[headerBytes+size:]
	}
	if h.FrameContentSize > contentMax {
		return nil, 0, fmt.Errorf("expected a content size of at most %d bytes, got %d", contentMax, h.FrameContentSize)
	}
	return b, contentMax, nil
}
