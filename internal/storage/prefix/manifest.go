package prefix

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"sort"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

const (
	manifestMagic      = "OMQPFXMF"
	manifestVersion    = 1
	manifestHeaderSize = 8 + 2 + 16 + 8 // magic, version, cluster, Raft group
	manifestFixedSize  = 5*8 + 4
	manifestFileSize   = 1 + 6*8 + 2*4 + sha256.Size
	fileTypeBatches    = 1
	fileTypeKeyRun     = 2

	// MaxFiles is the most files that a manifest lists, including key runs.
	MaxFiles = 1 << 16
	// MaxManifestBytes is the largest result of Manifest.AppendTo.
	MaxManifestBytes = manifestFixedSize + MaxFiles*manifestFileSize
)

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	be         = binary.BigEndian
)

func checksum(b []byte) uint32 { return crc32.Checksum(b, castagnoli) }

// Generation numbers the manifests of one replica in the order of their writing. 0 means none.
type Generation uint64

// Manifest describes a prefix and the key runs. The zero value is that of a partition that was
// never compacted and never had idempotency keys.
type Manifest struct {
	Generation Generation
	// Start is the log start offset. The first file may hold batches below it, which are hidden.
	Start batch.Offset
	// CleanPoint is the offset at which the prefix ends and the Raft log takes over. It is at least
	// Start.
	CleanPoint batch.Offset
	// Floor is the tombstone floor: tombstones below it may have been removed.
	Floor batch.Offset
	// Files is in offset order. It is shared and must not be modified.
	Files []File

	// KeysEnd is the offset below which Runs hold all idempotency keys that still count.
	KeysEnd batch.Offset
	// Runs are the key runs, in offset order. They are shared and must not be modified.
	Runs []File
}

// File describes a prefix file, which holds at least one batch, or a key run. Files with the same
// SHA256 have the same content.
//
// The rows of a key run have offsets from First up to Next, and Records counts them.
type File struct {
	First batch.Offset // base offset of the first batch
	Next  batch.Offset // offset after the last batch
	Bytes int64        // file size
	// Records is the number of records, including any that Manifest.Start hides.
	Records int64
	// MaxTimestamp is the largest batch timestamp in Unix milliseconds, or -1 if no batch has one.
	MaxTimestamp int64
	// OldestTombstone is the lowest offset passed to Writer.NoteTombstone, or -1.
	OldestTombstone batch.Offset
	SHA256          [sha256.Size]byte

	blocks   uint32
	indexCRC uint32 // of the index and the trailer
	keyRun   bool
}

// IsKeyRun reports whether the file is a key run, and so holds no batches.
func (f File) IsKeyRun() bool { return f.keyRun }

// Name returns the file's name in the partition's directory.
func (f File) Name() string {
	if f.keyRun { // its content need not determine Next, and different files must not share a name
		return fmt.Sprintf("%020d-%020d-%x%s", f.First, f.Next, f.SHA256[:16], runSuffix)
	}
	return fmt.Sprintf("%020d-%x%s", f.First, f.SHA256[:16], fileSuffix)
}

// BatchBytes returns the total size of the file's batches.
func (f File) BatchBytes() int64 {
	return f.Bytes - fileHeaderSize - int64(f.blocks)*(blockHeaderSize+indexEntrySize) - trailerSize
}

func (f File) valid() bool {
	if f.keyRun {
		return 0 <= f.First && f.First < f.Next && f.Records > 0 && f.Bytes > 0 &&
			f == KeyRunFile(f.First, f.Next, f.Records, f.Bytes, f.SHA256)
	}
	return 0 <= f.First && f.First < f.Next && 0 < f.Records && f.Records <= int64(f.Next-f.First) &&
		0 < f.blocks && f.blocks <= maxBlocks && f.Bytes > 0 && f.BatchBytes() >= int64(f.blocks)*batch.HeaderSize &&
		f.MaxTimestamp >= -1 && (f.OldestTombstone == -1 || f.First <= f.OldestTombstone && f.OldestTombstone < f.Next)
}

// Compacted reports whether the manifest describes a prefix. One that has only key runs says
// nothing about the offsets at which records start.
func (m Manifest) Compacted() bool { return m.CleanPoint > 0 }

// Bytes returns the total size of the prefix files, without the key runs.
func (m Manifest) Bytes() int64 { return totalBytes(m.Files) }

// KeyBytes returns the total size of the key runs.
func (m Manifest) KeyBytes() int64 { return totalBytes(m.Runs) }

func totalBytes(files []File) (total int64) {
	for _, f := range files {
		total += f.Bytes
	}
	return total
}

// AllFiles returns the prefix files and then the key runs, in a new slice.
func (m Manifest) AllFiles() []File { return slices.Concat(m.Files, m.Runs) }

// KeysBelow returns m with only the key runs that start below offset needed, which must not exceed
// KeysEnd. The last of them may reach further.
func (m Manifest) KeysBelow(needed batch.Offset) Manifest {
	n := sort.Search(len(m.Runs), func(i int) bool { return m.Runs[i].First >= needed })
	m.Runs, m.KeysEnd = m.Runs[:n:n], needed
	if n > 0 {
		m.KeysEnd = max(needed, m.Runs[n-1].Next)
	}
	return m
}

// filesFrom returns the prefix files that end above offset from.
func (m Manifest) filesFrom(from batch.Offset) []File { return endingAbove(m.Files, from) }

func endingAbove(files []File, from batch.Offset) []File {
	return files[sort.Search(len(files), func(i int) bool { return files[i].Next > from }):]
}

// trimmed returns m with a start of at least start.
func (m Manifest) trimmed(start batch.Offset) Manifest {
	m.Start = max(m.Start, start)
	m.CleanPoint = max(m.CleanPoint, m.Start)
	m.Files = m.filesFrom(m.Start)
	return m
}

// validate checks that the files and the key runs are each in offset order, do not overlap, and end
// within the bounds of the manifest.
func (m Manifest) validate() error {
	if m.Start < 0 || m.CleanPoint < m.Start || m.Floor < 0 || m.KeysEnd < 0 {
		return fmt.Errorf("invalid start %d, clean point %d, floor %d or end of keys %d", m.Start, m.CleanPoint, m.Floor, m.KeysEnd)
	}
	if n := len(m.Files) + len(m.Runs); n > MaxFiles {
		return fmt.Errorf("%d files exceed the limit of %d", n, MaxFiles)
	}
	return cmp.Or(validateFiles(m.Files, false, m.Start, m.CleanPoint), validateFiles(m.Runs, true, 0, m.KeysEnd))
}

// validateFiles checks files of one type, which must end above start and at or below end.
func validateFiles(files []File, keyRuns bool, start, end batch.Offset) error {
	var next batch.Offset
	for _, f := range files {
		switch {
		case !f.valid() || f.keyRun != keyRuns:
			return fmt.Errorf("invalid description of file %s", f.Name())
		case f.First < next:
			return fmt.Errorf("file %s overlaps the previous one, which ends at offset %d", f.Name(), next)
		case f.Next <= start || f.Next > end:
			return fmt.Errorf("file %s ends at offset %d, outside the manifest's range from %d to %d", f.Name(), f.Next, start, end)
		}
		next = f.Next
	}
	return nil
}

// AppendTo appends the encoding of m to dst. The encoding has no checksum, and names no partition.
func (m Manifest) AppendTo(dst []byte) []byte {
	files := m.AllFiles()
	dst = slices.Grow(dst, manifestFixedSize+len(files)*manifestFileSize)
	dst = appendInts(dst, int64(m.Generation), int64(m.Start), int64(m.CleanPoint), int64(m.Floor), int64(m.KeysEnd))
	dst = be.AppendUint32(dst, uint32(len(files)))
	for _, f := range files {
		fileType := byte(fileTypeBatches)
		if f.keyRun {
			fileType = fileTypeKeyRun
		}
		dst = appendInts(append(dst, fileType), int64(f.First), int64(f.Next), f.Bytes, f.Records, f.MaxTimestamp, int64(f.OldestTombstone))
		dst = be.AppendUint32(be.AppendUint32(dst, f.blocks), f.indexCRC)
		dst = append(dst, f.SHA256[:]...)
	}
	return dst
}

func appendInts(dst []byte, values ...int64) []byte {
	for _, v := range values {
		dst = be.AppendUint64(dst, uint64(v))
	}
	return dst
}

func intAt(b []byte, at int) int64           { return int64(be.Uint64(b[at:])) }
func offsetAt(b []byte, at int) batch.Offset { return batch.Offset(intAt(b, at)) }

// DecodeManifest decodes and validates the result of Manifest.AppendTo, and does not retain b. Its
// error is a *seglog.CorruptionError or a *seglog.FormatError for the file or sender named source.
func DecodeManifest(source string, b []byte) (Manifest, error) {
	if len(b) < manifestFixedSize || int64(len(b)) != manifestFixedSize+int64(be.Uint32(b[40:]))*manifestFileSize {
		return Manifest{}, corruptf(source, 0, "manifest of %d bytes does not match its number of files", len(b))
	}
	m := Manifest{
		Generation: Generation(be.Uint64(b)), Start: offsetAt(b, 8), CleanPoint: offsetAt(b, 16), Floor: offsetAt(b, 24),
		KeysEnd: offsetAt(b, 32),
	}
	for e := range slices.Chunk(b[manifestFixedSize:], manifestFileSize) {
		if e[0] != fileTypeBatches && e[0] != fileTypeKeyRun {
			return Manifest{}, &seglog.FormatError{File: source, Detail: fmt.Sprintf("prefix file type %d", e[0])}
		}
		f := File{
			First: offsetAt(e, 1), Next: offsetAt(e, 9), Bytes: intAt(e, 17), Records: intAt(e, 25),
			MaxTimestamp: intAt(e, 33), OldestTombstone: offsetAt(e, 41),
			blocks: be.Uint32(e[49:]), indexCRC: be.Uint32(e[53:]), SHA256: [sha256.Size]byte(e[57:]),
			keyRun: e[0] == fileTypeKeyRun,
		}
		if f.keyRun || len(m.Runs) > 0 { // validate rejects a prefix file after a key run
			m.Runs = append(m.Runs, f)
		} else {
			m.Files = append(m.Files, f)
		}
	}
	if err := m.validate(); err != nil {
		return Manifest{}, corruptf(source, 0, "%v", err)
	}
	return m, nil
}

// encodeManifestFile returns the content of a manifest file. Every version starts with the magic
// and the version and ends with the CRC, so that a newer format differs from corruption.
func encodeManifestFile(id seglog.Identity, m Manifest) []byte {
	b := be.AppendUint16([]byte(manifestMagic), manifestVersion)
	b = be.AppendUint64(append(b, id.Cluster[:]...), uint64(id.Group))
	b = m.AppendTo(b)
	return be.AppendUint32(b, checksum(b))
}

func decodeManifestFile(path string, id seglog.Identity, b []byte) (Manifest, error) {
	end := len(b) - 4
	switch {
	case end < manifestHeaderSize || !bytes.HasPrefix(b, []byte(manifestMagic)):
		return Manifest{}, corruptf(path, 0, "not a manifest")
	case checksum(b[:end]) != be.Uint32(b[end:]):
		return Manifest{}, corruptf(path, 0, "checksum mismatch")
	case be.Uint16(b[8:]) != manifestVersion:
		return Manifest{}, &seglog.FormatError{File: path, Position: 8, Detail: fmt.Sprintf("manifest version %d", be.Uint16(b[8:]))}
	case [16]byte(b[10:]) != id.Cluster || raftid.Group(be.Uint64(b[26:])) != id.Group:
		return Manifest{}, corruptf(path, 10, "belongs to cluster %x group %d", b[10:26], be.Uint64(b[26:]))
	}
	m, err := DecodeManifest(path, b[manifestHeaderSize:end])
	if err == nil && m.Generation == 0 {
		return Manifest{}, corruptf(path, manifestHeaderSize, "generation 0")
	}
	return m, err
}

func corruptf(path string, position int64, format string, args ...any) error {
	return &seglog.CorruptionError{File: path, Position: position, Detail: fmt.Sprintf(format, args...)}
}

func isCorruption(err error) bool {
	_, ok := errors.AsType[*seglog.CorruptionError](err)
	return ok
}
