package prefix

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"sync"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// The layout of a prefix file; docs/design/formats.md has the fields. A block's header repeats the
// size and the CRC from the index, so that the blocks can be salvaged without it.
const (
	fileMagic       = "OMQPFXDT"
	fileVersion     = 1
	fileHeaderSize  = 8 + 2 + 16 + 4 + 4 // magic, version, topic, partition, CRC
	blockHeaderSize = 4 + 4              // size, CRC
	indexEntrySize  = 3*8 + 3*4
	trailerSize     = 2*8 + 4 // records, oldest tombstone, blocks

	// maxBlockBytes limits a block of several batches. A larger batch is a block by itself.
	maxBlockBytes = 64 << 10
	// maxBlocks limits the index, which every read loads, to 2.25 MiB. A file of 64 MiB has 1,024 to
	// 2,048 blocks.
	maxBlocks = 1 << 16
)

// block is an entry of a file's index.
type block struct {
	first, next  batch.Offset
	maxTimestamp int64
	size         int // of the batches
	batches      int
	crc          uint32
	position     int64 // of the block's header; not stored
}

func (b block) end() int64 { return b.position + blockHeaderSize + int64(b.size) }

// within reports whether all of the block's batches are in the offset range [from, limit).
func (b block) within(from, limit batch.Offset) bool {
	return (from <= b.first || b.batches == 1 && from < b.next) && b.next <= limit
}

func (b block) appendTo(dst []byte) []byte {
	dst = appendInts(dst, int64(b.first), int64(b.next), b.maxTimestamp)
	return be.AppendUint32(be.AppendUint32(be.AppendUint32(dst, uint32(b.size)), uint32(b.batches)), b.crc)
}

// add extends the block by a batch, except for its CRC.
func (b *block) add(h batch.Header) {
	if b.batches == 0 {
		b.first, b.maxTimestamp = h.BaseOffset, -1
	}
	b.next, b.maxTimestamp = h.NextOffset(), max(b.maxTimestamp, h.MaxTimestamp)
	b.size += h.Size
	b.batches++
}

func encodeFileHeader(id seglog.Identity) []byte {
	b := be.AppendUint16([]byte(fileMagic), fileVersion)
	b = be.AppendUint32(append(b, id.Topic[:]...), uint32(id.Partition))
	return be.AppendUint32(b, checksum(b))
}

// parseBatch returns the header of the batch at the start of b, if it is well-formed and starts at
// or above offset next. It does not check the batch's CRC.
func parseBatch(b []byte, next batch.Offset) (batch.Header, bool) {
	h, ok := batch.ParseHeader(b)
	return h, ok && h.Magic == 2 && batch.HeaderSize <= h.Size && h.Size <= len(b) &&
		next <= h.BaseOffset && h.BaseOffset <= batch.MaxBaseOffset-1 && 1 <= h.Count && h.Count-1 <= h.LastOffsetDelta
}

// describeBlock returns the index entry of a block's batches, without its position.
func describeBlock(data []byte) (b block, ok bool) {
	for b.size < len(data) {
		h, ok := parseBatch(data[b.size:], b.next)
		if !ok {
			return b, false
		}
		b.add(h)
	}
	b.crc = checksum(data)
	return b, b.batches > 0
}

// eachIn calls yield with the batches of a verified block that are in the offset range
// [from, limit), and reports whether it always returned true.
func eachIn(data []byte, from, limit batch.Offset, yield func(batch.Header, []byte) bool) bool {
	for len(data) > 0 {
		h, _ := batch.ParseHeader(data)
		if from < h.NextOffset() && h.NextOffset() <= limit && !yield(h, data[:h.Size:h.Size]) {
			return false
		}
		data = data[h.Size:]
	}
	return true
}

// reader reads one prefix file. Its buffers are reused, so a read of any size allocates nothing
// that depends on the file.
type reader struct {
	file    vfs.File
	path    string
	blocks  []block
	scratch []byte
}

var readers = sync.Pool{New: func() any { return new(reader) }}

// openReader opens a file without reading it.
func openReader(fsys vfs.FS, path string) (*reader, error) {
	file, err := fsys.Open(path)
	if err != nil {
		return nil, readFailure(path, 0, err)
	}
	return newReader(file, path), nil
}

// newReader returns a reader that owns an open file.
func newReader(file vfs.File, path string) *reader {
	r := readers.Get().(*reader)
	r.file, r.path, r.blocks = file, path, r.blocks[:0]
	return r
}

func (r *reader) close() {
	_ = r.file.Close() // nothing was written
	r.file = nil
	if cap(r.scratch) > 4*maxBlockBytes {
		r.scratch = nil
	}
	readers.Put(r)
}

const fileMissing = "file is missing"

// readFailure returns the error for a failed read. It is a *seglog.CorruptionError if the data is
// lost, and not if the process lacks a resource.
func readFailure(path string, position int64, err error) error {
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return corruptf(path, 0, fileMissing)
	case errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF):
		return corruptf(path, position, "file is too short")
	case vfs.IsUnreadable(err):
		return seglog.UnreadableAt(path, position, err)
	}
	return fmt.Errorf("read %s: %w", path, err)
}

func (r *reader) readAt(p []byte, position int64) error {
	if n, err := r.file.ReadAt(p, position); n < len(p) {
		return readFailure(r.path, position, err)
	}
	return nil
}

// buffer returns n bytes that are valid until its next call.
func (r *reader) buffer(n int) []byte {
	r.scratch = slices.Grow(r.scratch[:0], n)
	return r.scratch[:n]
}

// loadIndex reads the index of f into r.blocks and verifies it.
func (r *reader) loadIndex(f File) error {
	b := r.buffer(int(f.blocks)*indexEntrySize + trailerSize)
	start := f.Bytes - int64(len(b))
	if err := r.readAt(b, start); err != nil {
		return err
	}
	if checksum(b) != f.indexCRC {
		return corruptf(r.path, start, "index checksum mismatch")
	}
	var ok bool
	r.blocks, ok = decodeIndex(r.blocks[:0], b[:len(b)-trailerSize])
	if !ok || r.blocks[0].first != f.First || r.blocks[len(r.blocks)-1].next != f.Next || r.blocks[len(r.blocks)-1].end() != start {
		return corruptf(r.path, start, "index does not match the manifest")
	}
	return nil
}

// decodeIndex appends the entries of an index to dst, and reports whether they are in order.
func decodeIndex(dst []block, index []byte) ([]block, bool) {
	position, next := int64(fileHeaderSize), batch.Offset(0)
	for e := range slices.Chunk(index, indexEntrySize) {
		b := block{
			first: offsetAt(e, 0), next: offsetAt(e, 8), maxTimestamp: intAt(e, 16),
			size: int(be.Uint32(e[24:])), batches: int(be.Uint32(e[28:])), crc: be.Uint32(e[32:]), position: position,
		}
		if b.first < next || b.next <= b.first || b.batches < 1 || b.size < batch.HeaderSize || b.batches > 1 && b.size > maxBlockBytes {
			return dst, false
		}
		dst, position, next = append(dst, b), b.end(), b.next
	}
	return dst, true
}

// readBlockInto reads the batches of block b into data, which has their size, and verifies them.
func (r *reader) readBlockInto(data []byte, b block) error {
	if err := r.readAt(data, b.position+blockHeaderSize); err != nil {
		return err
	}
	found, ok := describeBlock(data)
	found.position = b.position
	if !ok || found != b {
		return corruptf(r.path, b.position, "checksum mismatch in the block of offsets %d to %d", b.first, b.next-1)
	}
	return nil
}

// readBlock returns the verified batches of block b, which are valid until the reader's next call.
func (r *reader) readBlock(b block) ([]byte, error) {
	data := r.buffer(b.size)
	return data, r.readBlockInto(data, b)
}
