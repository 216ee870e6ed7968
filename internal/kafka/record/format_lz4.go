package record

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
)

// Bits of an lz4 frame's flag byte.
const (
	lz4Dictionary      = 0x01
	lz4Reserved        = 0x02
	lz4ContentChecksum = 0x04
	lz4ContentSize     = 0x08
	lz4BlockChecksum   = 0x10
	lz4Independent     = 0x20
)

// lz4Stored marks an uncompressed block in its length prefix.
const lz4Stored = 1 << 31

// checkLZ4 accepts exactly one frame of the current format, with independent blocks.
func checkLZ4(b []byte) error {
	flags, blockMax, b, err := cutLZ4Header(b)
	if err != nil {
		return err
	}
	checksum := 0
	if flags&lz4BlockChecksum != 0 {
		checksum = 4
	}
	for sawEmpty := false; ; {
		if len(b) < 4 {
			return errTruncated
		}
		prefix := binary.LittleEndian.Uint32(b)
		if b = b[4:]; prefix == 0 { // end mark
			break
		}
		size := int(prefix &^ lz4Stored)
		if size > blockMax {
			return errBlockSize
		}
		if size+checksum > len(b) {
			return errTruncated
		}
		content := size
		if prefix&lz4Stored == 0 {
			if content, err = checkLZ4Block(b[:size], blockMax); err != nil {
				return err
			}
		}
		if sawEmpty && content > 0 { // the Java client takes an empty block for the end
			return errors.New("data follows an empty block")
		}
		sawEmpty, b = content == 0, b[size+checksum:]
	}
	if flags&lz4ContentChecksum != 0 {
		if len(b) < 4 {
			return errTruncated
		}
		b = b[4:]
	}
	if len(b) > 0 {
		return fmt.Errorf("%d bytes follow the frame: send exactly one frame", len(b))
	}
	return nil
}

// cutLZ4Header returns a frame's flags, its block size limit in bytes, and what follows the header.
func cutLZ4Header(b []byte) (flags byte, blockMax int, rest []byte, err error) {
	size := 7 // magic, flags, block size, checksum
	if len(b) < size {
		return 0, 0, nil, errTruncated
	}
	flags, sizeID := b[4], b[5]>>4
	if flags&lz4ContentSize != 0 {
		size += 8
	}
	switch {
	case !bytes.HasPrefix(b, []byte("\x04\x22\x4d\x18")):
		err = fmt.Errorf("%w: send one standard frame, not a legacy or skippable one", errMagic)
	case flags>>6 != 1:
		err = fmt.Errorf("expected frame version 1, got %d", flags>>6)
	case flags&lz4Independent == 0:
		err = errors.New("blocks are linked: use independent blocks")
	case flags&lz4Dictionary != 0:
		err = errors.New("the frame has a dictionary ID")
	case flags&lz4Reserved != 0 || b[5]&0x8f != 0:
		err = errReserved
	case sizeID < 4:
		err = fmt.Errorf("expected a block size ID of 4 to 7, got %d", sizeID)
	case len(b) < size:
		err = errTruncated
	default:
		blockMax, rest = 1<<(8+2*sizeID), b[size:]
	}
	return flags, blockMax, rest, err
}

var (
	errLZ4Ending = errors.New("a match is too close to the end of its block")
	errLZ4Offset = errors.New("a match has offset 0 or starts before its block")
)

// checkLZ4Block validates every sequence of a block and returns its uncompressed size.
//
// The clients' decoder, liblz4, copies in whole words. Unlike the Go decoder it therefore needs 5
// literals after the last match, and 12 bytes from the start of any match to the end of its buffer.
func checkLZ4Block(b []byte, blockMax int) (size int, err error) {
	const matchMin, lastLiterals, lastMatch = 4, 5, 12
	for at := 0; at < len(b); {
		token := b[at]
		var literals, match int
		if literals, at = lz4Length(b, at+1, token>>4); literals > len(b)-at {
			return 0, errTruncated
		}
		matched := size > 0
		at, size = at+literals, size+literals
		switch {
		case size > blockMax:
			return 0, errBlockSize
		case at == len(b) && (matched && literals < lastLiterals || size == 0 && token != 0):
			return 0, errLZ4Ending
		case at == len(b):
			return size, nil
		case size > blockMax-lastMatch:
			return 0, errLZ4Ending
		case len(b)-at < 2:
			return 0, errTruncated
		}
		if offset := int(binary.LittleEndian.Uint16(b[at:])); offset == 0 || offset > size {
			return 0, errLZ4Offset
		}
		match, at = lz4Length(b, at+2, token&15)
		size += match + matchMin
	}
	return 0, errLZ4Ending
}

// lz4Length decodes a length that starts in a token's four bits and may continue at b[at]. It
// returns the position after it, which exceeds len(b) if b is truncated.
func lz4Length(b []byte, at int, bits byte) (length, next int) {
	length = int(bits)
	for more := bits == 15; more; at++ {
		if at >= len(b) {
			return length, at + 1
		}
		length, more = length+int(b[at]), b[at] == 255
	}
	return length, at
}
