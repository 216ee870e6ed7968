package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// The loss file is in a partition's directory while it gives up records. A repaired log no longer
// shows what was lost, so a repeated command reads that here. Its layout, big-endian:
//
//	 0+8   "OMQLOSS1"
//	 8+8   the replica's term during the repair
//	16+1   1 if the end of the log is removed
//	17+1   1 if the snapshots are replaced
//	18+1   1 if accept-loss wrote it
//	19+4   number of gaps
//	23     first and next offset, each i64, of head, tail, the gaps and the ranges of forgotten keys
//	last 4 CRC-32C of everything before
const (
	lossFileName = "loss"
	// lossFileBytesMax allows for a million ranges.
	lossFileBytesMax = 16 << 20
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

var lossMagic = [8]byte([]byte("OMQLOSS1"))

// ErrLossUnfinished accompanies the *seglog.CorruptionError for which OpenGroup fails after an
// interrupted DiscardCorrupt or Settle.
var ErrLossUnfinished = errors.New("a repair was interrupted")

type lossHeader struct {
	Magic                        [8]byte
	Term                         uint64
	Truncates, Rewinds, Discards bool
	Gaps                         uint32
	Head, Tail                   OffsetRange
}

// lossFile is the content of the loss file.
type lossFile struct {
	loss *Loss // nil if the file is corrupt
	term uint64
	// rewinds and discards are those of the discardPlan.
	rewinds, discards bool
}

// sum returns the whole loss, given what is left of it.
func (f *lossFile) sum(left Loss) Loss {
	if f.loss == nil {
		return left
	}
	return f.loss.and(left)
}

func lossPath(cfg Config) string { return filepath.Join(cfg.Dir, lossFileName) }

func errLossUnfinished(cfg Config) error {
	return fmt.Errorf("%w: %w", ErrLossUnfinished, &seglog.CorruptionError{File: lossPath(cfg), Detail: "run `oncemq accept-loss` again"})
}

func writeLossFile(cfg Config, f lossFile) error {
	l := f.loss
	b, err := binary.Append(nil, binary.BigEndian, lossHeader{lossMagic, f.term, l.Truncates, f.rewinds, f.discards, uint32(len(l.Gaps)), l.Head, l.Tail})
	if err != nil {
		return err
	}
	for _, r := range slices.Concat(l.Gaps, l.Keys) {
		b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, uint64(r.First)), uint64(r.Next))
	}
	file, err := vfs.CreateDurable(cfg.FS, cfg.Dir, lossPath(cfg), binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli)))
	if err != nil {
		return fmt.Errorf("record the loss: %w", err)
	}
	return file.Close()
}

func removeLossFile(cfg Config) error {
	if err := cfg.FS.Remove(lossPath(cfg)); err != nil {
		return err
	}
	return syncDir(cfg)
}

// readLossFile returns nil if no loss is unfinished. A file of an earlier term does not count: a
// release that ignores the file has run the replica since, and may have reused the offsets.
func readLossFile(cfg Config) (*lossFile, error) {
	file, err := cfg.FS.Open(lossPath(cfg))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil //nolint:nilnil // there is no file
	} else if err != nil {
		return nil, err
	}
	b, err := io.ReadAll(io.NewSectionReader(file, 0, lossFileBytesMax))
	if err = errors.Join(err, file.Close()); err != nil && !vfs.IsUnreadable(err) {
		return nil, fmt.Errorf("read the unfinished loss: %w", err)
	}
	f := decodeLossFile(b)
	if recorded, _ := cfg.State.Group(cfg.Identity.Group); f.loss != nil && f.term < recorded.Term {
		return nil, nil //nolint:nilnil // the file is outdated
	}
	return &f, nil
}

func decodeLossFile(b []byte) lossFile {
	var h lossHeader
	end := max(len(b)-4, 0)
	at, err := binary.Decode(b[:end], binary.BigEndian, &h)
	if err != nil || h.Magic != lossMagic || crc32.Checksum(b[:end], castagnoli) != binary.BigEndian.Uint32(b[end:]) {
		return lossFile{}
	}
	l := &Loss{Head: h.Head, Tail: h.Tail, Truncates: h.Truncates}
	for ; at+16 <= end; at += 16 {
		r := OffsetRange{batch.Offset(binary.BigEndian.Uint64(b[at:])), batch.Offset(binary.BigEndian.Uint64(b[at+8:]))}
		if len(l.Gaps) < int(h.Gaps) {
			l.Gaps = append(l.Gaps, r)
		} else {
			l.Keys = append(l.Keys, r)
		}
	}
	return lossFile{loss: l, term: h.Term, rewinds: h.Rewinds, discards: h.Discards}
}
