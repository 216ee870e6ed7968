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
		err = checkZstd(compressed)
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
		tag := b[at]
		length, extra := uint64(tag>>2)+1, [4]int{max(int(tag>>2)-59, 0), 1, 2, 4}[tag&3]
		if at++; extra > len(b)-at {
			return errTruncated
		}
		var operand uint64
		for i, c := range b[at : at+extra] {
			operand |= uint64(c) << (8 * i)
		}
		at += extra
		switch tag & 3 {
		case 0: // literal
			if extra > 0 {
				length = operand + 1
			}
			if length > uint64(len(b)-at) {
				return errTruncated
			}
			at += int(length)
		case 1: // copy with three bits of the offset in the tag
			length, operand = uint64(tag>>2&7)+4, operand|uint64(tag>>5)<<8
			fallthrough
		default:
			if operand == 0 || operand > size {
				return errSnappyOffset
			}
		}
		size += length
	}
	if size != declared {
		return errSnappyLength
	}
	return nil
}

// checkZstd validates the frames and block sizes. Both clients read several frames and skippable
// ones.
func checkZstd(b []byte) error {
	for first := true; first || len(b) > 0; first = false {
		var h zstd.Header
		rest, err := h.DecodeAndStrip(b)
		switch {
		case err != nil:
			return fmt.Errorf("frame header: %w", err)
		case h.Skippable && int64(h.SkippableSize) > int64(len(rest)):
			return errTruncated
		case h.Skippable:
			b = rest[h.SkippableSize:]
		case h.DictionaryID != 0:
			return errors.New("the frame needs a dictionary")
		case h.WindowSize > WindowMax:
			return fmt.Errorf("expected a window of at most %d bytes, got %d", WindowMax, h.WindowSize)
		default:
			if b, err = skipZstdBlocks(rest, &h); err != nil {
				return err
			}
		}
	}
	return nil
}

// skipZstdBlocks returns what follows the blocks and checksum of a frame. The Java client's
// streaming decoder limits each block to the window, which for a single segment is the content size.
func skipZstdBlocks(b []byte, h *zstd.Header) ([]byte, error) {
	const headerBytes, checksumBytes, typeRLE = 3, 4, 1
	limit := min(h.WindowSize, 128<<10)
	if h.SingleSegment {
		limit = min(h.FrameContentSize, 128<<10)
	}
	for last := false; !last; {
		if len(b) < headerBytes {
			return nil, errTruncated
		}
		header := int(b[0]) | int(b[1])<<8 | int(b[2])<<16
		size := header >> 3
		if uint64(size) > limit {
			return nil, errBlockSize
		}
		if header>>1&3 == typeRLE {
			size = 1
		}
		if last = header&1 != 0; last && h.HasCheckSum {
			size += checksumBytes
		}
		if size > len(b)-headerBytes {
			return nil, errTruncated
		}
		b = b[headerBytes+size:]
	}
	return b, nil
}
