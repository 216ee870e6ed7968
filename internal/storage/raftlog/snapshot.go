package raftlog

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"path/filepath"
	"strconv"
	"strings"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Snapshot file layout, big-endian:
//
//	 0+8   "OMQBASE1"
//	 8+4   total length - 12
//	12+4   CRC-32C of everything else
//	16+2   format
//	18+1   1 partition, 2 metadata group
//	19+1   auto_leave
//	20+16  cluster
//	36+8   group
//	44+8   index
//	52+4   term
//	56     voters, learners, outgoing, learners_next: each a u16 count and ascending u64 replica IDs
//	then   log start i64, next offset i64, in format 2 sections (snapshot_sections.go), body
const (
	snapshotMagic      = "OMQBASE1"
	snapshotFormat     = 1
	sectionsFormat     = 2
	snapshotHeaderSize = 56
	snapshotSuffix     = ".base"
	// maxSnapshotBytes is the largest snapshot size, far above the state of a partition's 100,000
	// producers or of the largest cluster.
	maxSnapshotBytes      = 1 << 30
	snapshotKindPartition = 1
	snapshotKindMetadata  = 2
)

// Members is the membership of a Raft group, as strictly ascending replica IDs. Voters is never
// empty; the other lists are empty except during a membership change.
type Members struct {
	Voters, Learners, Outgoing, LearnersNext []uint64
	// AutoLeave makes the leader leave the joint configuration automatically.
	AutoLeave bool
}

func (m Members) lists() [4][]uint64 {
	return [4][]uint64{m.Voters, m.Learners, m.Outgoing, m.LearnersNext}
}

// confState returns the membership as a ConfState that shares the lists.
func (m Members) confState() *pb.ConfState {
	return &pb.ConfState{
		Voters:         m.Voters,
		Learners:       m.Learners,
		VotersOutgoing: m.Outgoing,
		LearnersNext:   m.LearnersNext,
		AutoLeave:      new(m.AutoLeave),
	}
}

// Snapshot is the state of a Raft group after applying entry Index, which may no longer be in the
// log.
type Snapshot struct {
	Cluster [16]byte
	Group   seglog.GroupID
	Index   seglog.Index // at least 1
	Term    batch.Term   // term of entry Index
	Members Members
	// LogStart is the log start offset, and NextOffset the offset of the first record after Index.
	// Both are 0 for the metadata group.
	LogStart, NextOffset batch.Offset
	// Compaction needs cluster version 2 unless it is the zero value.
	Compaction Compaction
	// Keys is a partition's encoded state for idempotency keys, if it has any. It needs cluster
	// version 2.
	Keys []byte
	// KeysNeeded is the offset below which the manifest's key runs must hold all keys (invariant 18).
	// It is at most NextOffset, and 0 if no key counts or Keys is empty.
	KeysNeeded batch.Offset
	// Manifest is the encoded manifest of the sender's compacted prefix and key runs, if the snapshot
	// needs them. It is set only in a MsgSnap: on disk the manifest is a file of its own.
	Manifest []byte
	// Body is the canonical encoding of the state machine: a partition's producer state, or the
	// cluster metadata.
	Body []byte
}

// SnapshotCorruptionError reports a snapshot that is invalid, unreadable or missing.
type SnapshotCorruptionError struct {
	Path   string
	Detail string
}

func (e *SnapshotCorruptionError) Error() string {
	return fmt.Sprintf("snapshot %s is corrupt: %s", e.Path, e.Detail)
}

// validate returns an error if a field has an invalid value.
func (b Snapshot) validate() error {
	if b.Index == 0 || b.Index+1 == 0 || b.LogStart < 0 || b.NextOffset < b.LogStart {
		return fmt.Errorf("invalid index %d, log start %d or next offset %d", b.Index, b.LogStart, b.NextOffset)
	}
	if c := b.Compaction; min(c.Floor, c.Mark, c.Target) < 0 {
		return fmt.Errorf("invalid floor %d, mark %d or target %d", c.Floor, c.Mark, c.Target)
	}
	if b.KeysNeeded < 0 || b.KeysNeeded > b.NextOffset || b.KeysNeeded > 0 && len(b.Keys) == 0 {
		return fmt.Errorf("invalid need for keys below offset %d, with %d bytes of key state", b.KeysNeeded, len(b.Keys))
	}
	if len(b.Members.Voters) == 0 {
		return errors.New("no voters")
	}
	for _, ids := range b.Members.lists() {
		previous := uint64(0)
		for _, id := range ids {
			if id <= previous {
				return fmt.Errorf("replica IDs are not ascending: %d after %d", id, previous)
			}
			previous = id
		}
		if len(ids) > 1<<16-1 {
			return fmt.Errorf("too many replica IDs in one list: %d", len(ids))
		}
	}
	return nil
}

func (b Snapshot) kind() byte {
	if b.Group == 0 {
		return snapshotKindMetadata
	}
	return snapshotKindPartition
}

// AppendTo appends the encoded snapshot to dst. It panics if DecodeSnapshot would reject it.
func (b Snapshot) AppendTo(dst []byte) []byte {
	if err := b.validate(); err != nil {
		invariant.Bug("invalid snapshot of group %d: %v", b.Group, err)
	}
	be := binary.BigEndian
	start := len(dst)
	dst = append(dst, snapshotMagic...)
	dst = be.AppendUint64(dst, 0) // length and CRC, set below
	sections, format := b.sections(), uint16(snapshotFormat)
	if len(sections) > 0 {
		format = sectionsFormat
	}
	dst = be.AppendUint16(dst, format)
	dst = append(dst, b.kind(), 0)
	if b.Members.AutoLeave {
		dst[len(dst)-1] = 1
	}
	dst = append(dst, b.Cluster[:]...)
	dst = be.AppendUint64(dst, uint64(b.Group))
	dst = be.AppendUint64(dst, uint64(b.Index))
	dst = be.AppendUint32(dst, uint32(b.Term))
	for _, ids := range b.Members.lists() {
		dst = be.AppendUint16(dst, uint16(len(ids)))
		for _, id := range ids {
			dst = be.AppendUint64(dst, id)
		}
	}
	dst = be.AppendUint64(dst, uint64(b.LogStart))
	dst = be.AppendUint64(dst, uint64(b.NextOffset))
	if format == sectionsFormat {
		dst = appendSections(dst, sections)
	}
	dst = append(dst, b.Body...)
	made := dst[start:]
	invariant.Check(len(made) <= maxSnapshotBytes, "snapshot of group %d is too large: %d bytes", b.Group, len(made))
	be.PutUint32(made[8:], uint32(len(made)-12))
	be.PutUint32(made[12:], snapshotCRC(made))
	return dst
}

func snapshotCRC(b []byte) uint32 {
	return crc32.Update(crc32.Update(0, castagnoli, b[:12]), castagnoli, b[16:])
}

// DecodeSnapshot decodes the output of AppendTo. The byte slices alias b. path is used only
// in the errors, which are *SnapshotCorruptionError and *NewerFormatError.
func DecodeSnapshot(path string, b []byte) (Snapshot, error) {
	be := binary.BigEndian
	corruptf := func(format string, args ...any) (Snapshot, error) {
		return Snapshot{}, &SnapshotCorruptionError{Path: path, Detail: fmt.Sprintf(format, args...)}
	}
	if len(b) < snapshotHeaderSize || string(b[:8]) != snapshotMagic {
		return corruptf("does not start with %q", snapshotMagic)
	}
	if length := be.Uint32(b[8:]); int64(length) != int64(len(b))-12 {
		return corruptf("size is %d bytes, expected %d", len(b), int64(length)+12)
	}
	if have, want := snapshotCRC(b), be.Uint32(b[12:]); have != want {
		return corruptf("CRC is %08x, expected %08x", have, want)
	}
	format := be.Uint16(b[16:])
	if format != snapshotFormat && format != sectionsFormat {
		detail := fmt.Sprintf("snapshot has format %d, this version reads up to %d", format, sectionsFormat)
		return Snapshot{}, &NewerFormatError{File: path, Position: 16, Detail: detail}
	}
	snap := Snapshot{
		Group: seglog.GroupID(be.Uint64(b[36:])),
		Index: seglog.Index(be.Uint64(b[44:])),
		Term:  batch.Term(be.Uint32(b[52:])),
	}
	copy(snap.Cluster[:], b[20:])
	if b[18] != snap.kind() || b[19] > 1 {
		return corruptf("invalid kind %d or auto_leave %d for group %d", b[18], b[19], snap.Group)
	}
	snap.Members.AutoLeave = b[19] == 1
	rest := b[snapshotHeaderSize:]
	for _, ids := range []*[]uint64{
		&snap.Members.Voters, &snap.Members.Learners, &snap.Members.Outgoing, &snap.Members.LearnersNext,
	} {
		var ok bool
		if *ids, rest, ok = readIDs(rest); !ok {
			return corruptf("truncated membership")
		}
	}
	if len(rest) < 16 {
		return corruptf("truncated offsets")
	}
	snap.LogStart, snap.NextOffset = batch.Offset(be.Uint64(rest)), batch.Offset(be.Uint64(rest[8:]))
	var err error
	snap.Body = rest[16:]
	if format == sectionsFormat {
		snap.Body, err = snap.readSections(snap.Body)
	}
	if newer, ok := errors.AsType[*newerError](err); ok {
		return Snapshot{}, &NewerFormatError{File: path, Position: int64(len(b) - len(rest) + 16), Detail: newer.detail}
	}
	if err = cmp.Or(err, snap.validate()); err != nil {
		return corruptf("%v", err)
	}
	return snap, nil
}

// readIDs reads one list of replica IDs from the start of b.
func readIDs(b []byte) (ids []uint64, rest []byte, ok bool) {
	if len(b) < 2 {
		return nil, nil, false
	}
	n := int(binary.BigEndian.Uint16(b))
	if b = b[2:]; len(b) < 8*n {
		return nil, nil, false
	}
	for i := range n {
		ids = append(ids, binary.BigEndian.Uint64(b[8*i:]))
	}
	return ids, b[8*n:], true
}

// snapshotPath returns the path of the snapshot at index. The file is named after the next entry.
func snapshotPath(dir string, index seglog.Index) string {
	return filepath.Join(dir, fmt.Sprintf("%020d%s", uint64(index)+1, snapshotSuffix))
}

// WriteSnapshot atomically and durably writes a snapshot into its Raft group's directory, replacing
// any at the same index.
func WriteSnapshot(fsys vfs.FS, dir string, snap Snapshot) error {
	path := snapshotPath(dir, snap.Index)
	file, err := writeDurable(fsys, dir, path, snap.AppendTo(nil))
	if err == nil {
		err = file.Close()
	}
	if err != nil {
		return fmt.Errorf("write snapshot %s: %w", path, err)
	}
	return nil
}

// ReadSnapshot reads a snapshot and checks that its index matches the file name. The errors are
// *SnapshotCorruptionError, *NewerFormatError and those of the file system.
func ReadSnapshot(fsys vfs.FS, path string) (Snapshot, error) {
	file, err := fsys.Open(path)
	if err != nil {
		return Snapshot{}, fmt.Errorf("read snapshot: %w", err)
	}
	b, err := readSnapshotBytes(file, path)
	if err = errors.Join(err, file.Close()); err != nil {
		return Snapshot{}, fmt.Errorf("read snapshot %s: %w", path, err)
	}
	snap, err := DecodeSnapshot(path, b)
	if err != nil {
		return Snapshot{}, err
	}
	if index, ok := parseSnapshotName(filepath.Base(path)); !ok || index != snap.Index {
		return Snapshot{}, &SnapshotCorruptionError{Path: path, Detail: fmt.Sprintf("index %d does not match the file name", snap.Index)}
	}
	return snap, nil
}

func readSnapshotBytes(file vfs.File, path string) ([]byte, error) {
	size, err := file.Size()
	if err != nil {
		return nil, err
	}
	if size > maxSnapshotBytes {
		return nil, &SnapshotCorruptionError{Path: path, Detail: fmt.Sprintf("too large: %d bytes", size)}
	}
	b := make([]byte, size)
	if n, err := file.ReadAt(b, 0); n < len(b) {
		return nil, &SnapshotCorruptionError{Path: path, Detail: fmt.Sprintf("unreadable: %v", err)}
	}
	return b, nil
}

// ListSnapshots returns the indexes of the snapshots in a Raft group's directory in ascending
// order.
func ListSnapshots(fsys vfs.FS, dir string) ([]seglog.Index, error) {
	names, err := fsys.List(dir)
	if err != nil {
		return nil, fmt.Errorf("list snapshots: %w", err)
	}
	return snapshotIndexes(names), nil
}

func snapshotIndexes(names []string) (indexes []seglog.Index) {
	for _, name := range names { // names have equal length, so they are sorted by index
		if index, ok := parseSnapshotName(name); ok {
			indexes = append(indexes, index)
		}
	}
	return indexes
}

func parseSnapshotName(name string) (seglog.Index, bool) {
	digits, ok := strings.CutSuffix(name, snapshotSuffix)
	first, err := strconv.ParseUint(digits, 10, 64)
	if !ok || err != nil || len(digits) != 20 || first < 2 {
		return 0, false
	}
	return seglog.Index(first - 1), true
}
