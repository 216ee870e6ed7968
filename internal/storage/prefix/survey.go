package prefix

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// UnreadableRange is the offsets from First up to, but not including, Next, whose batches cannot be
// read.
type UnreadableRange struct{ First, Next batch.Offset }

// survey is what can be read of one file.
type survey struct {
	name string
	// file has only First, Next and OldestTombstone if the file is corrupt and no manifest lists it.
	file File
	// from is the offset below which an earlier file has the batches. Files overlap only if their
	// manifest is lost.
	from batch.Offset

	done       bool
	blocks     []block // the intact ones
	unreadable []UnreadableRange
	findings   []*seglog.CorruptionError
}

// note adds err to the findings if it is corruption, and otherwise returns it.
func (v *survey) note(err error) error {
	corruption, ok := errors.AsType[*seglog.CorruptionError](err)
	if !ok {
		return err
	}
	v.findings = append(v.findings, corruption)
	return nil
}

// addUnreadable adds an unreadable range, or extends the last one if no intact block lies between
// them.
func (v *survey) addUnreadable(first, next batch.Offset) {
	n := len(v.unreadable) - 1
	if n >= 0 && (len(v.blocks) == 0 || v.blocks[len(v.blocks)-1].next <= v.unreadable[n].First) {
		v.unreadable[n].Next = next
	} else if first < next {
		v.unreadable = append(v.unreadable, UnreadableRange{first, next})
	}
}

// surveyListed reads all of a file that a manifest lists.
func (c *Config) surveyListed(f File) (survey, error) {
	v := survey{name: f.Name(), file: f, done: true}
	r, err := openReader(c.FS, c.path(v.name))
	if err != nil {
		v.addUnreadable(f.First, f.Next)
		return v, v.note(err)
	}
	defer r.close()
	sum, whole := r.hash(f.Bytes, func(int) bool { return true })
	if whole == nil && sum != f.SHA256 {
		whole = corruptf(r.path, 0, "SHA-256 mismatch outside the batches")
	}
	if whole != nil && !isCorruption(whole) {
		return v, whole
	}
	if err = r.loadIndex(f); err == nil {
		err = v.checkBlocks(r, whole == nil)
	} else if err = v.note(err); err == nil {
		err = v.scanBlocks(r, f.Bytes-int64(f.blocks)*indexEntrySize-trailerSize)
	}
	if err == nil && len(v.findings) == 0 {
		err = v.note(whole)
	}
	return v, err
}

// checkBlocks sorts the blocks of an intact index into intact and unreadable ones. It reads none if
// the file is known to be intact.
func (v *survey) checkBlocks(r *reader, intact bool) error {
	afterBadBlock := false
	for _, b := range r.blocks {
		var err error
		if !intact {
			_, err = r.readBlock(b)
		}
		switch {
		case err == nil:
			v.blocks = append(v.blocks, b)
		case !isCorruption(err):
			return err
		case !afterBadBlock: // one finding for a run of bad blocks
			_ = v.note(err)
		}
		if afterBadBlock = err != nil; afterBadBlock {
			v.addUnreadable(b.first, b.next)
		}
	}
	return nil
}

// scanBlocks finds the intact blocks before position end by their headers. It steps over a bad
// block only if an intact one follows at once: a search could take a record's content for a block.
func (v *survey) scanBlocks(r *reader, end int64) error {
	next, skipped := v.file.First, false
	position := int64(fileHeaderSize)
	for position < end {
		b, err := r.scanBlock(position, end)
		if err != nil && !isCorruption(err) {
			return err
		}
		intact := err == nil && next <= b.first && b.next <= v.file.Next
		if !intact && (skipped || b.size == 0) {
			break
		}
		if intact {
			if skipped {
				v.addUnreadable(next, b.first)
			}
			v.blocks, next = append(v.blocks, b), b.next
		}
		position, skipped = b.end(), !intact
	}
	if position < end || skipped || len(v.blocks) == 0 {
		v.addUnreadable(next, v.file.Next)
	}
	return nil
}

// scanBlock reads the block at a position without the index. If only its batches are bad, the
// result has the position and the size.
func (r *reader) scanBlock(position, end int64) (block, error) {
	var header [blockHeaderSize]byte
	if err := r.readAt(header[:], position); err != nil {
		return block{}, err
	}
	b := block{position: position, size: int(be.Uint32(header[:]))}
	if b.size < batch.HeaderSize || b.end() > end {
		return block{}, corruptf(r.path, position, "invalid block size %d", b.size)
	}
	data := r.buffer(b.size)
	if err := r.readAt(data, position+blockHeaderSize); err != nil {
		return b, err
	}
	found, ok := describeBlock(data)
	if !ok || found.crc != be.Uint32(header[4:]) {
		return b, corruptf(r.path, position, "block checksum mismatch")
	}
	found.position = position
	return found, nil
}

// surveyUnlisted reads all of a file whose manifest is lost. The SHA-256 in its name proves an
// intact one. The result has no blocks if the file belongs to another partition.
func (c *Config) surveyUnlisted(name string) (survey, error) {
	v := survey{name: name, done: true}
	r, err := openReader(c.FS, c.path(name))
	if err != nil {
		return v, v.note(err)
	}
	defer r.close()
	size, err := r.file.Size()
	if err != nil {
		return v, v.note(readFailure(r.path, 0, err))
	}
	if foreign, err := r.checkHeader(c.Identity); foreign {
		return v, v.note(err)
	} else if err != nil && !isCorruption(err) {
		return v, err
	}
	f, err := r.describe(size)
	if err == nil && f.Name() == name {
		v.file = f
		return v, v.checkBlocks(r, true)
	}
	if err == nil {
		err = corruptf(r.path, 0, "content does not match the SHA-256 in the name")
	}
	if err = v.note(err); err != nil {
		return v, err
	}
	v.file = File{Next: math.MaxInt64}
	if _, err := fmt.Sscanf(name[:max(strings.IndexByte(name, '-'), 0)], "%d", &v.file.First); err != nil {
		return v, nil
	}
	v.file.OldestTombstone = v.file.First // unknown
	return v, v.scanBlocks(r, size)
}

// checkHeader checks a file's header. foreign reports an intact header of another partition.
func (r *reader) checkHeader(id seglog.Identity) (foreign bool, _ error) {
	b := r.buffer(fileHeaderSize)
	if err := r.readAt(b, 0); err != nil {
		return false, err
	}
	switch end := fileHeaderSize - 4; {
	case !bytes.HasPrefix(b, []byte(fileMagic)) || checksum(b[:end]) != be.Uint32(b[end:]):
		return false, corruptf(r.path, 0, "invalid header")
	case be.Uint16(b[8:]) != fileVersion:
		return false, &seglog.FormatError{File: r.path, Position: 8, Detail: fmt.Sprintf("prefix file version %d", be.Uint16(b[8:]))}
	case !bytes.Equal(b, encodeFileHeader(id)):
		return true, corruptf(r.path, 10, "belongs to topic %x partition %d", b[10:26], int32(be.Uint32(b[26:])))
	}
	return false, nil
}

// describe derives the description of a file from its content, and loads its index.
func (r *reader) describe(size int64) (f File, err error) {
	if f.SHA256, err = r.hash(size, func(int) bool { return true }); err != nil {
		return f, err
	}
	trailer := r.buffer(trailerSize)
	if err := r.readAt(trailer, max(size-trailerSize, 0)); err != nil {
		return f, err
	}
	f.Bytes, f.Records, f.OldestTombstone, f.blocks = size, intAt(trailer, 0), offsetAt(trailer, 8), be.Uint32(trailer[16:])
	invalid := corruptf(r.path, max(size-trailerSize, 0), "invalid index or trailer")
	if f.blocks == 0 || f.blocks > maxBlocks || f.BatchBytes() <= 0 {
		return f, invalid
	}
	index := r.buffer(int(f.blocks)*indexEntrySize + trailerSize)
	start := size - int64(len(index))
	if err := r.readAt(index, start); err != nil {
		return f, err
	}
	var ok bool
	if r.blocks, ok = decodeIndex(r.blocks[:0], index[:len(index)-trailerSize]); !ok {
		return f, invalid
	}
	last := r.blocks[len(r.blocks)-1]
	f.First, f.Next, f.indexCRC, f.MaxTimestamp = r.blocks[0].first, last.next, checksum(index), -1
	for _, b := range r.blocks {
		f.MaxTimestamp = max(f.MaxTimestamp, b.maxTimestamp)
	}
	if !f.valid() || last.end() != start {
		return f, invalid
	}
	return f, nil
}
