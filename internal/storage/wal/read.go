package wal

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"path/filepath"
	"slices"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// CorruptionError reports that the WAL lacks frames that were durable. They may have held the only
// copy of acknowledged entries of any Raft group.
type CorruptionError struct {
	File   string
	Detail string
}

func (e *CorruptionError) Error() string {
	return fmt.Sprintf("write-ahead log is corrupt: %s: %s", e.File, e.Detail)
}

// Discarding is the Layout.Start of a corrupt WAL whose loss is being accepted. It makes every
// frame obsolete, and the WAL stays corrupt whatever its files hold.
const Discarding Sequence = math.MaxUint64

// Contents describes the frames of a WAL from its start on.
type Contents struct {
	// Corruption is the first sign of a lost frame, or nil. Visit then skips the lost frames.
	Corruption *CorruptionError
	// FirstLost is the first frame that is not valid. If the WAL is corrupt, no frame after LastLost
	// is known to be lost.
	FirstLost, LastLost Sequence

	fs      vfs.FS
	dataDir string
	layout  Layout
	frames  []Slot // valid, by sequence
	buf     []byte // one file
}

// Scan reads all files of the WAL in dataDir. It changes nothing. A file that is missing or
// unreadable counts as corruption, not as an error.
func Scan(fsys vfs.FS, dataDir string, layout Layout) (*Contents, error) {
	c := &Contents{
		fs:       fsys,
		dataDir:  dataDir,
		layout:   layout,
		LastLost: math.MaxUint64,
		buf:      make([]byte, layout.FileBytes),
	}
	if layout.Start == Discarding {
		c.Corruption = &CorruptionError{File: filepath.Join(dataDir, DirName), Detail: "accept-loss was interrupted"}
		return c, nil
	}

	for file := range int(layout.Files) {
		if err := c.load(file); err != nil {
			return nil, err
		}

		// After an invalid frame the search goes on with the next block, because a later frame may
		// prove that the invalid one was durable.
		for at := int64(0); at < int64(len(c.buf)); {
			sequence, records, ok := parseFrame(c.buf[at:], layout.Salt)
			if ok && sequence >= layout.Start {
				overlap, _ := cutOverlap(records)
				c.frames = append(c.frames, Slot{Sequence: sequence, File: file, Position: at, Overlap: overlap})
			}
			at += paddedBytes(int64(len(records)))
		}
	}

	// Files are reused in any order.
	slices.SortFunc(c.frames, func(a, b Slot) int { return cmp.Compare(a.Sequence, b.Sequence) })
	c.findEnd()
	return c, nil
}

// findEnd finds the first invalid frame, which ends the WAL unless it is proved to have been
// durable.
func (c *Contents) findEnd() {
	whole := 0
	for whole < len(c.frames) && c.frames[whole].Sequence == c.layout.Start+Sequence(whole) {
		whole++
	}
	invalid := c.layout.Start + Sequence(whole)
	c.FirstLost = invalid
	if c.Corruption == nil { // or else a file is lost, which may have had the newest frames
		c.findLastLost()
	}

	// One proof is a frame that began after the invalid one was durable.
	for _, frame := range c.frames[whole:] {
		if frame.durable() >= invalid || frame.Sequence < invalid { // a frame is never written twice
			c.corrupt(frame.File, "frame %d is invalid, but frame %d at byte %d shows that it was durable",
				invalid, frame.Sequence, frame.Position)
		}
	}

	// The last frames have no such successor, so the end mark takes its place.
	if c.Corruption == nil && c.layout.Files > 0 && invalid <= readEndMark(c.fs, c.dataDir, c.layout.Salt) {
		c.Corruption = &CorruptionError{
			File:   filepath.Join(c.dataDir, DirName),
			Detail: fmt.Sprintf("frame %d is invalid, but the end mark shows that it was durable", invalid),
		}
	}

	// Without proof, the frames after the invalid one were never acknowledged. They are dropped,
	// because their records would leave a gap in a log.
	if c.Corruption == nil {
		c.frames = c.frames[:whole]
	}
}

// findLastLost sets LastLost if the newest durable frame is valid, and a frame before it is not.
func (c *Contents) findLastLost() {
	n := len(c.frames) - 1
	if n < 0 || c.frames[n].Sequence < c.FirstLost {
		return
	}
	if c.frames[n].Sequence < readEndMark(c.fs, c.dataDir, c.layout.Salt) {
		return
	}

	for n > 0 && c.frames[n-1].Sequence+1 == c.frames[n].Sequence {
		n--
	}
	c.LastLost = c.frames[n].Sequence - 1
}

func (c *Contents) corrupt(file int, format string, args ...any) {
	if c.Corruption == nil {
		c.Corruption = &CorruptionError{File: fileName(c.dataDir, file), Detail: fmt.Sprintf(format, args...)}
	}
}

// load reads a file into buf, with zeros in place of what is lost.
func (c *Contents) load(number int) error {
	n := 0
	file, err := c.fs.Open(fileName(c.dataDir, number))
	if err == nil {
		tolerant := vfs.Tolerate(file) // the frames after an unreadable page are still valid
		n, err = tolerant.ReadAt(c.buf, 0)
		if fault := tolerant.Unreadable(0, int64(n)); fault != nil {
			c.corrupt(number, "%v", fault)
		}
		_ = file.Close() // it was only read
	}
	clear(c.buf[n:])

	switch {
	case n == len(c.buf):
	case errors.Is(err, fs.ErrNotExist):
		c.corrupt(number, "file is missing")
	case err == io.EOF:
		c.corrupt(number, "file has %d bytes, expected %d", n, len(c.buf))
	case vfs.IsUnreadable(err):
		c.corrupt(number, "unreadable from byte %d: %v", n, err)
	default:
		return fmt.Errorf("read WAL: %w", err)
	}
	return nil
}

// Visit reads the valid frames again, and calls visit with their records in order. A record has one
// Data slice, and is valid only during the call. An error from visit ends the read.
func (c *Contents) Visit(visit func(Sequence, *Record) error) error {
	var r Record
	for i, frame := range c.frames {
		if i == 0 || frame.File != c.frames[i-1].File {
			if err := c.load(frame.File); err != nil {
				return err
			}
		}

		sequence, records, ok := parseFrame(c.buf[frame.Position:], c.layout.Salt)
		if !ok || sequence != frame.Sequence {
			// After a failed sync the frame may have been only in the page cache.
			return fmt.Errorf("read WAL: frame %d changed during recovery; retry", frame.Sequence)
		}

		_, records = cutOverlap(records)
		for len(records) > 0 {
			if records, ok = parseRecord(records, &r); !ok {
				detail := fmt.Sprintf("frame %d has an invalid record", sequence)
				return &CorruptionError{File: fileName(c.dataDir, frame.File), Detail: detail}
			}
			if err := visit(sequence, &r); err != nil {
				return err
			}
		}
	}
	return nil
}
