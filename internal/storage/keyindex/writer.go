package keyindex

import (
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/oncemq/oncemq/internal/storage/prefix"
)

// writer writes a run. The tags follow the rows in the file, so it collects them in memory or in a
// spill.
type writer struct {
	layout layout // with the limit of rows, until finish
	out    *prefix.RunWriter
	tags   *tags // only the directory if spill is set
	spill  *spill
	rows   int
	bucket int // the first whose directory entry is not set

	buf    []byte
	block  int   // where the current block starts in buf
	blocks int64 // the number of finished blocks
}

// newWriter starts a run of at most l.rows rows in a file from create. The caller must call close.
func newWriter(create func() *prefix.RunWriter, budget *Budget, l layout, spillTags bool) (*writer, error) {
	if l.rows > rowsMax {
		return nil, fmt.Errorf("%d rows exceed the limit of %d for a key run", l.rows, rowsMax)
	}
	w := &writer{layout: l}
	if spillTags {
		w.spill = &spill{out: create(), buf: make([]byte, 0, min(2*l.rows, streamBytes))}
		l.rows = 0
	}
	var err error
	if w.tags, err = newTags(&l, budget); err != nil {
		return nil, err
	}
	w.out = create()
	w.buf = append(make([]byte, 0, min(w.layout.fileBytes(), streamBytes+2*storedBlockSize)), w.layout.header()...)
	w.block = headerSize
	return w, nil
}

// add appends a row, whose fingerprint must be above all earlier ones.
func (w *writer) add(row *encodedRow) error {
	fp := row.fingerprint()
	w.startBuckets(fp.bucket(w.layout.buckets))
	if high, low := w.layout.tag(fp); w.spill == nil {
		w.tags.high[w.rows], w.tags.low[w.rows] = high, low
	} else if err := w.spill.add(high, low); err != nil {
		return err
	}
	w.rows++
	w.buf = w.buf[:len(w.buf)+rowSize]
	*(*encodedRow)(w.buf[len(w.buf)-rowSize:]) = *row
	if len(w.buf)-w.block < blockSize {
		return nil
	}
	return w.endBlock()
}

// startBuckets lets the buckets up to and including last start at the next row.
func (w *writer) startBuckets(last int) {
	for ; w.bucket <= last; w.bucket++ {
		be.PutUint32(w.tags.directory[4*w.bucket:], uint32(w.rows))
	}
}

func (w *writer) endBlock() (err error) {
	w.buf = be.AppendUint32(w.buf, w.layout.blockCRC(w.blocks, w.buf[w.block:]))
	w.blocks++
	if len(w.buf) >= streamBytes {
		err = w.flush()
	}
	w.block = len(w.buf)
	return err
}

func (w *writer) flush() error {
	_, err := w.out.Write(w.buf)
	w.buf = w.buf[:0]
	return err
}

func (w *writer) append(b []byte) error {
	for len(b) > 0 {
		room := blockSize - (len(w.buf) - w.block)
		if len(b) < room {
			w.buf = append(w.buf, b...)
			break
		}
		w.buf, b = append(w.buf, b[:room]...), b[room:]
		if err := w.endBlock(); err != nil {
			return err
		}
	}
	return nil
}

// finish makes the run durable. It returns nil if the run has no rows.
func (w *writer) finish() (*prefix.Run, error) {
	if w.rows == 0 {
		return nil, nil
	}
	w.startBuckets(w.layout.buckets)
	w.layout.rows = w.rows
	if err := w.appendTags(); err != nil {
		return nil, err
	}
	if len(w.buf) > w.block {
		if err := w.endBlock(); err != nil {
			return nil, err
		}
	}
	if len(w.buf) > 0 {
		if err := w.flush(); err != nil {
			return nil, err
		}
	}
	return w.out.Finish(w.layout.first, w.layout.next, int64(w.rows))
}

func (w *writer) appendTags() error {
	if w.spill == nil {
		w.tags.shrink(w.rows)
	}
	if err := w.append(w.tags.memory.Bytes); err != nil || w.spill == nil {
		return err
	}
	return w.spill.replay(&w.layout, w.append)
}

// close discards an unfinished run, and releases the tags.
func (w *writer) close() {
	w.out.Abort()
	w.tags.release()
	if w.spill != nil {
		w.spill.close()
	}
}

func (w *writer) addAll(sorted []Row) error {
	for i := range sorted {
		row := sorted[i].encode()
		if err := w.add(&row); err != nil {
			return err
		}
	}
	return nil
}

// spill is a temporary file for the tags of a large run, which follow its rows. In memory they
// would double the tags of the merged runs.
type spill struct {
	out  *prefix.RunWriter
	file *prefix.Run // nil until replay
	buf  []byte      // the high and the low byte of each tag
	crc  uint32
}

func (s *spill) add(high, low byte) error {
	s.buf = append(s.buf, high, low)
	if len(s.buf) < streamBytes {
		return nil
	}
	return s.flush()
}

func (s *spill) flush() error {
	if len(s.buf) == 0 {
		return nil
	}
	s.crc = crc32.Update(s.crc, castagnoli, s.buf)
	_, err := s.out.Write(s.buf)
	s.buf = s.buf[:0]
	return err
}

// replay passes the high bytes and then the low bytes of all tags to write. After an error they may
// have been wrong.
func (s *spill) replay(l *layout, write func([]byte) error) (err error) {
	if err := s.flush(); err != nil {
		return err
	}
	// No manifest lists the file, so a restart removes it.
	if s.file, err = s.out.Finish(l.first, l.next, int64(l.rows)); err != nil {
		return err
	}
	reader, err := s.file.Open()
	if err != nil {
		return err
	}
	defer reader.Close()
	for half := range 2 {
		var crc uint32
		for at := int64(0); at < s.file.Bytes; at += streamBytes {
			b := s.buf[:min(streamBytes, s.file.Bytes-at)]
			if err := reader.ReadAt(b, at); err != nil {
				return err
			}
			crc = crc32.Update(crc, castagnoli, b)
			for i := range len(b) / 2 {
				b[i] = b[2*i+half]
			}
			if err := write(b[:len(b)/2]); err != nil {
				return err
			}
		}
		if crc != s.crc {
			return errors.New("checksum mismatch in the temporary file of tags")
		}
	}
	return nil
}

// close removes the file.
func (s *spill) close() {
	s.out.Abort()
	if s.file != nil {
		s.file.Release()
	}
}
