package keyindex

import (
	"slices"

	"github.com/oncemq/oncemq/internal/storage/prefix"
)

// runFile is an open run. It belongs to one job.
type runFile struct {
	*layout
	run    *prefix.Run
	reader *prefix.RunReader
}

// openRun opens a run. known is its layout, or nil to read that from the file.
func openRun(run *prefix.Run, known *layout) (*runFile, error) {
	reader, err := run.Open()
	if err != nil {
		return nil, err
	}

	if known == nil {
		header := make([]byte, headerSize)
		if err = reader.ReadAt(header, 0); err == nil {
			known, err = parseHeader(run, header)
		}
		if err != nil {
			reader.Close()
			return nil, err
		}
	}
	return &runFile{layout: known, run: run, reader: reader}, nil
}

func (f *runFile) close() { f.reader.Close() }

// corruptf reports corruption at a position in the body.
func (f *runFile) corruptf(at int64, format string, args ...any) error {
	return f.run.Corruptf(headerSize+at/blockSize*storedBlockSize+at%blockSize, format, args...)
}

// window reads verified parts of a run's body, and keeps the blocks of its last read.
type window struct {
	file  *runFile
	ahead int // the least bytes to read
	at    int64
	data  []byte
}

// read returns n bytes, which must be within the body. They are valid until the next call.
func (w *window) read(at int64, n int) ([]byte, error) {
	if at < w.at || at+int64(n) > w.at+int64(len(w.data)) {
		if err := w.fill(at, max(n, w.ahead)); err != nil {
			return nil, err
		}
	}
	return w.data[at-w.at:][:n], nil
}

// fill reads and verifies the blocks that hold n bytes of the body from position at on.
func (w *window) fill(at int64, n int) error {
	f := w.file
	block := at / blockSize
	end := (at + int64(n) + blockSize - 1) / blockSize
	position := headerSize + block*storedBlockSize
	size := int(min(headerSize+end*storedBlockSize, f.fileBytes()) - position)

	buf := slices.Grow(w.data[:0], size)[:size]
	w.at = block * blockSize
	w.data = buf[:0]
	if err := f.reader.ReadAt(buf, position); err != nil {
		return err
	}

	// In the file a CRC follows each block. The blocks are moved together in place.
	for stored := range slices.Chunk(buf, storedBlockSize) {
		content := stored[:len(stored)-4]
		if f.blockCRC(block, content) != be.Uint32(stored[len(content):]) {
			return f.corruptf(block*blockSize, "block checksum mismatch")
		}
		w.data = append(w.data, content...)
		block++
	}
	return nil
}

// row returns a row by its number. It is valid until the next call.
func (w *window) row(number int) (*encodedRow, error) {
	b, err := w.read(int64(number)*rowSize, rowSize)
	if err != nil {
		return nil, err
	}

	row := (*encodedRow)(b)
	if offset := row.offset(); offset < w.file.first || offset >= w.file.next {
		return nil, w.file.corruptf(int64(number)*rowSize, "offset %d is outside the run", offset)
	}
	return row, nil
}

// bucket returns the numbers of a bucket's first row and of the row after its last.
func (w *window) bucket(number int) (start, end int, err error) {
	at := w.file.directoryAt() + 4*int64(number)
	b, err := w.read(at, 8)
	if err != nil {
		return 0, 0, err
	}

	start = int(be.Uint32(b))
	end = int(be.Uint32(b[4:]))
	if start > end || end > w.file.rows {
		return 0, 0, w.file.corruptf(at, "invalid directory entry")
	}
	return start, end, nil
}

// cursor reads the rows of a run in order.
type cursor struct {
	window window
	rest   []byte // the current row and those read with it; empty at the end
	read   int    // the number of rows read so far
}

func newCursor(f *runFile) (*cursor, error) {
	c := &cursor{window: window{file: f}}
	return c, c.fill()
}

func (c *cursor) done() bool       { return len(c.rest) == 0 }
func (c *cursor) row() *encodedRow { return (*encodedRow)(c.rest) }

func (c *cursor) advance() error {
	c.rest = c.rest[rowSize:]
	if len(c.rest) > 0 {
		return nil
	}
	return c.fill()
}

// fill reads the next rows, and checks their order and offsets.
func (c *cursor) fill() error {
	f := c.window.file
	n := min(f.rows-c.read, streamBytes/rowSize)
	if n == 0 {
		return nil
	}
	var previous Fingerprint
	if c.read > 0 {
		previous = *(*encodedRow)(c.window.data[streamBytes-rowSize:]).fingerprint()
	}
	rows, err := c.window.read(int64(c.read)*rowSize, n*rowSize)
	if err != nil {
		return err
	}
	for rest := rows; len(rest) > 0; rest = rest[rowSize:] {
		row := (*encodedRow)(rest)
		if offset := row.offset(); offset < f.first || offset >= f.next || c.read > 0 && previous.compare(row.fingerprint()) >= 0 {
			return f.corruptf(int64(c.read)*rowSize, "row with offset %d is out of order or outside the run", offset)
		}
		previous = *row.fingerprint()
		c.read++
	}
	c.rest = rows
	return nil
}
