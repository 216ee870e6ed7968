package prefix

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// batchCRCStart is the position from which a batch's own CRC covers it.
const batchCRCStart = 21

// Writer writes one prefix file. It buffers the index and a block of 64 KiB, and creates the file
// when the first block is full. From 512 KiB on it buffers as much again. After an error it has
// removed the file, and all calls fail. It is not safe for concurrent use.
type Writer struct {
	pass  *Pass
	out   *output // nil until the first write
	file  File    // so far
	block block   // so far
	data  []byte  // of block
	index []byte
	size  int64
	err   error
}

// Append adds a copy of one batch, which must have a valid CRC and at least one record, and must
// start after the previous batch. A file holds at least 2 GiB of batches.
func (w *Writer) Append(b []byte) error {
	if w.err != nil {
		return w.err
	}
	h, ok := parseBatch(b, w.file.Next)
	if !ok || h.Size != len(b) || checksum(b[batchCRCStart:]) != h.CRC {
		return w.fail(fmt.Errorf("%d bytes at offset %d are not one valid batch at or above offset %d", len(b), h.BaseOffset, w.file.Next))
	}
	limit := min(cmp.Or(w.pass.store.cfg.BlockBytes, maxBlockBytes), maxBlockBytes)
	if len(w.data)+len(b) > limit {
		if err := w.flush(w.data); err != nil {
			return w.fail(err)
		}
	}
	if w.file.Records == 0 {
		w.file.First = h.BaseOffset
	}
	w.file.Next, w.file.MaxTimestamp = h.NextOffset(), max(w.file.MaxTimestamp, h.MaxTimestamp)
	w.file.Records += int64(h.Count)
	w.size += int64(len(b))
	w.block.add(h)
	if len(b) < limit {
		w.data = append(w.data, b...)
	} else if err := w.flush(b); err != nil {
		return w.fail(err)
	}
	return nil
}

// NoteTombstone records that the file has a tombstone at an offset, for File.OldestTombstone.
func (w *Writer) NoteTombstone(offset batch.Offset) {
	if w.file.OldestTombstone < 0 || offset < w.file.OldestTombstone {
		w.file.OldestTombstone = offset
	}
}

// BatchBytes returns the total size of the batches appended so far.
func (w *Writer) BatchBytes() int64 { return w.size }

// flush writes the current block, whose batches are data.
func (w *Writer) flush(data []byte) (err error) {
	if len(data) == 0 {
		return nil
	}
	if w.file.blocks == maxBlocks {
		return fmt.Errorf("file exceeds %d blocks", maxBlocks)
	}
	var header []byte
	if s := w.pass.store; w.out == nil {
		if w.out, err = s.lockAndCreate(); err != nil {
			return err
		}
		header = encodeFileHeader(s.cfg.Identity)
	}
	if o := w.out; o.uncached == nil && o.size >= chunkBytes { // a small file needs no chunk
		o.uncached = newUncachedWriter(o.file, o.size)
	}
	w.block.crc = checksum(data)
	header = be.AppendUint32(be.AppendUint32(header, uint32(len(data))), w.block.crc)
	w.index = w.block.appendTo(w.index)
	w.file.blocks++
	w.block, w.data = block{}, w.data[:0]
	return w.out.write(header, data)
}

// Finish makes the file durable and returns its description. At least one batch must have been
// appended. The file stays until its Pass is closed, and beyond that if the Pass publishes it.
func (w *Writer) Finish() (File, error) {
	if w.err != nil {
		return File{}, w.err
	}
	if err := w.finish(); err != nil {
		return File{}, w.fail(err)
	}
	w.end(fs.ErrClosed)
	return w.file, nil
}

func (w *Writer) finish() error {
	f := &w.file
	if f.Records == 0 {
		return errors.New("file has no batch")
	}
	if err := w.flush(w.data); err != nil {
		return err
	}
	w.index = be.AppendUint32(appendInts(w.index, f.Records, int64(f.OldestTombstone)), f.blocks)
	if err := w.out.write(w.index); err != nil {
		return err
	}
	f.Bytes, f.indexCRC, f.SHA256 = w.out.size, checksum(w.index), w.out.sum()
	if !f.valid() {
		return fmt.Errorf("tombstone at offset %d is outside offsets %d to %d", f.OldestTombstone, f.First, f.Next-1)
	}
	return w.out.keep(*f, func() { w.pass.held = append(w.pass.held, *f) })
}

// Abort removes the file. It does nothing after Finish or an error.
func (w *Writer) Abort() {
	if w.err == nil {
		_ = w.fail(fs.ErrClosed)
	}
}

func (w *Writer) fail(err error) error {
	if w.out != nil {
		w.out.abort(err)
	}
	w.end(err)
	return w.err
}

func (w *Writer) end(err error) {
	w.err = fmt.Errorf("write prefix file: %w", err)
	w.data, w.index = nil, nil
	delete(w.pass.writers, w)
}
