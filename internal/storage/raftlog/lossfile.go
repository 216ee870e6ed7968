package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"path/filepath"

	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// The loss file keeps a partition from opening while it gives up records. Package offlinelog
// defines its content. This package knows only that the replica's term follows the magic, and that
// a CRC-32C ends the file.
const (
	lossFileName = "loss"
	lossTermAt   = 8
	// lossFileBytesMax allows for a million ranges.
	lossFileBytesMax = 16 << 20
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// ErrLossUnfinished accompanies the *seglog.CorruptionError for which OpenGroup fails after an
// interrupted offlinelog.DiscardCorrupt or offlinelog.Settle.
var ErrLossUnfinished = errors.New("a repair was interrupted")

func (c Closed) lossPath() string { return filepath.Join(c.Dir, lossFileName) }

// UnfinishedLoss returns the error of OpenGroup for a group that has a loss file.
func (c Closed) UnfinishedLoss() error {
	return fmt.Errorf("%w: %w", ErrLossUnfinished, &seglog.CorruptionError{File: c.lossPath(), Detail: "run `oncemq accept-loss` again"})
}

// WriteLossFile durably creates or replaces the loss file.
func (c Closed) WriteLossFile(content []byte) error {
	b := binary.BigEndian.AppendUint32(content, crc32.Checksum(content, castagnoli))
	file, err := vfs.CreateDurable(c.FS, c.Dir, c.lossPath(), b)
	if err != nil {
		return fmt.Errorf("record the loss: %w", err)
	}
	return file.Close()
}

// RemoveLossFile durably ends the loss, so that the group opens again.
func (c Closed) RemoveLossFile() error {
	if err := c.FS.Remove(c.lossPath()); err != nil {
		return err
	}
	return syncDir(Config(c))
}

// ReadLossFile reports whether a loss is unfinished. content is nil if the file is corrupt.
func (c Closed) ReadLossFile() (content []byte, unfinished bool, _ error) {
	file, err := c.FS.Open(c.lossPath())
	if errors.Is(err, fs.ErrNotExist) {
		return nil, false, nil
	} else if err != nil {
		return nil, false, err
	}
	b, err := io.ReadAll(io.NewSectionReader(file, 0, lossFileBytesMax))
	if err = errors.Join(err, file.Close()); err != nil && !vfs.IsUnreadable(err) {
		return nil, false, fmt.Errorf("read the unfinished loss: %w", err)
	}

	end := len(b) - 4
	if end < lossTermAt+8 || crc32.Checksum(b[:end], castagnoli) != binary.BigEndian.Uint32(b[end:]) {
		return nil, true, nil
	}

	// A file of an earlier term does not count: a release that ignores the file has run the replica
	// since, and may have reused the offsets.
	if recorded, _ := c.State.Group(c.Identity.Group); binary.BigEndian.Uint64(b[lossTermAt:]) < recorded.Term {
		return nil, false, nil
	}
	return b[:end], true, nil
}
