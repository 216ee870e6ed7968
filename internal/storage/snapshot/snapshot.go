package snapshot

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/fields"
	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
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
//	then   log start i64, next offset i64, in format 2 sections (sections.go), body
const (
	snapshotMagic      = "OMQBASE1"
	snapshotFormat     = 1
	sectionsFormat     = 2
	snapshotHeaderSize = 56
	// MaxBytes is the largest snapshot size, far above the state of a partition's 100,000
	// producers or of the largest cluster.
	MaxBytes              = 1 << 30
	snapshotKindPartition = 1
	snapshotKindMetadata  = 2
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Snapshot is the state of a Raft group after applying entry Index, which may no longer be in the
// log.
type Snapshot struct {
	Cluster [16]byte
	Group   raftid.Group
	Index   raftid.Index // at least 1
	Term    batch.Term   // term of entry Index
	Members Members
	// LogStart is the log start offset, and NextOffset the offset of the first record after Index.
	// Both are 0 for the metadata group.
	LogStart, NextOffset batch.Offset
	// Sections and Body together are the state machine's state.
	Sections Sections
	// KeysNeeded is the offset below which the manifest's key runs must hold all keys. It is at most
	// NextOffset, and 0 if no key counts or there is no section with KeyRunsTag.
	KeysNeeded batch.Offset
	// Manifest is the encoded manifest of the sender's compacted prefix and key runs, if the snapshot
	// needs them. It is set only in a MsgSnap: on disk the manifest is a file of its own.
	Manifest []byte
	// Body is the canonical encoding of the state machine: a partition's producer state, or the
	// cluster metadata.
	Body []byte
}

// CorruptionError reports a snapshot that is invalid, unreadable or missing.
type CorruptionError struct {
	Path   string
	Detail string
	cause  error // of a failed call, or nil
}

// Unwrap returns the error of the file system if the snapshot is unreadable, and otherwise nil.
func (e *CorruptionError) Unwrap() error { return e.cause }

func (e *CorruptionError) Error() string {
	return fmt.Sprintf("snapshot %s is corrupt: %s", e.Path, e.Detail)
}

// validate returns an error if a field has an invalid value.
func (b Snapshot) validate() error {
	if b.Index == 0 || b.Index+1 == 0 || b.LogStart < 0 || b.NextOffset < b.LogStart {
		return fmt.Errorf("invalid index %d, log start %d or next offset %d", b.Index, b.LogStart, b.NextOffset)
	}

	if err := b.Sections.validate(); err != nil {
		return err
	}
	keyBytes := len(b.Sections[KeyRunsTag])
	if b.KeysNeeded < 0 || b.KeysNeeded > b.NextOffset || b.KeysNeeded > 0 && keyBytes == 0 {
		return fmt.Errorf("invalid need for keys below offset %d, with %d bytes of key state", b.KeysNeeded, keyBytes)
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

// AppendTo appends the encoded snapshot to dst. It panics if Decode would reject it with every
// Schema.
func (b Snapshot) AppendTo(dst []byte) []byte {
	if err := b.validate(); err != nil {
		invariant.Bug("invalid snapshot of group %d: %v", b.Group, err)
	}
	be := binary.BigEndian
	start := len(dst)
	dst = append(dst, snapshotMagic...)
	dst = be.AppendUint64(dst, 0) // length and CRC, set below
	format := uint16(snapshotFormat)
	if len(b.Sections) > 0 || len(b.Manifest) > 0 {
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
		dst = b.appendSections(dst)
	}
	dst = append(dst, b.Body...)
	made := dst[start:]
	invariant.Check(len(made) <= MaxBytes, "snapshot of group %d is too large: %d bytes", b.Group, len(made))
	be.PutUint32(made[8:], uint32(len(made)-12))
	be.PutUint32(made[12:], snapshotCRC(made))
	return dst
}

func snapshotCRC(b []byte) uint32 {
	return crc32.Update(crc32.Update(0, castagnoli, b[:12]), castagnoli, b[16:])
}

// Decode decodes the output of AppendTo. The byte slices alias b. path is used only
// in the errors, which are *CorruptionError and *seglog.NewerFormatError. A section that is not in
// schema counts as a newer format.
func Decode(path string, b []byte, schema Schema) (Snapshot, error) {
	be := binary.BigEndian
	corruptf := func(format string, args ...any) (Snapshot, error) {
		return Snapshot{}, &CorruptionError{Path: path, Detail: fmt.Sprintf(format, args...)}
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
		return Snapshot{}, &seglog.NewerFormatError{File: path, Position: 16, Detail: detail}
	}
	snap := Snapshot{
		Group: raftid.Group(be.Uint64(b[36:])),
		Index: raftid.Index(be.Uint64(b[44:])),
		Term:  batch.Term(be.Uint32(b[52:])),
	}
	copy(snap.Cluster[:], b[20:])
	if b[18] != snap.kind() || b[19] > 1 {
		return corruptf("invalid kind %d or auto_leave %d for group %d", b[18], b[19], snap.Group)
	}
	snap.Members.AutoLeave = b[19] == 1

	r := fields.NewReader(b[snapshotHeaderSize:])
	for _, ids := range []*[]uint64{
		&snap.Members.Voters, &snap.Members.Learners, &snap.Members.Outgoing, &snap.Members.LearnersNext,
	} {
		for n := r.Uint16(); n > 0 && r.Ok(); n-- {
			*ids = append(*ids, r.Uint64())
		}
	}
	snap.LogStart = batch.Offset(r.Int64())
	snap.NextOffset = batch.Offset(r.Int64())
	if !r.Ok() {
		return corruptf("truncated membership or offsets")
	}

	var err error
	snap.Body = r.Src
	if format == sectionsFormat {
		snap.Body, err = snap.readSections(snap.Body, schema)
	}
	if newer, ok := errors.AsType[unknownSectionError](err); ok {
		return Snapshot{}, &seglog.NewerFormatError{File: path, Position: int64(len(b) - len(r.Src)), Detail: newer.Error()}
	}
	if err = cmp.Or(err, snap.validate()); err != nil {
		return corruptf("%v", err)
	}
	return snap, nil
}

// WithoutState returns the snapshot without the parts that can be large.
func (b Snapshot) WithoutState() Snapshot {
	b.Sections = nil
	b.Manifest = nil
	b.Body = nil
	return b
}

// AsReceived returns the snapshot for a log that starts with it. Without a prefix, nothing earlier
// is readable.
func (b Snapshot) AsReceived() Snapshot {
	if len(b.Manifest) == 0 {
		b.LogStart = b.NextOffset
	}
	return b
}

// ToRaft returns the encoded snapshot with the metadata that Raft needs. It panics like AppendTo.
func (b Snapshot) ToRaft() *pb.Snapshot {
	return &pb.Snapshot{
		Data: b.AppendTo(nil),
		Metadata: &pb.SnapshotMetadata{
			Index:     new(uint64(b.Index)),
			Term:      new(uint64(b.Term)),
			ConfState: b.Members.ConfState(),
		},
	}
}

// MatchesSegment reports whether s starts directly after the snapshot.
func (b Snapshot) MatchesSegment(s seglog.SegmentInfo) bool {
	return s.First == b.Index+1 && s.FirstOffset == b.NextOffset && s.PreviousTerm == b.Term
}

// CheckKeys returns an error if key runs that end at offset keysEnd do not suffice for the
// snapshot.
func (b Snapshot) CheckKeys(keysEnd batch.Offset) error {
	if keysEnd < b.KeysNeeded {
		return fmt.Errorf("snapshot at index %d needs the idempotency keys below offset %d, but the key runs end at %d",
			b.Index, b.KeysNeeded, keysEnd)
	}
	return nil
}

// Assemble returns as much of an encoded snapshot as read supplies, unverified. read returns some
// of the bytes that follow the first skip bytes.
func Assemble(read func(skip int) ([]byte, error)) (b []byte) {
	for size := snapshotHeaderSize; len(b) < size && size <= MaxBytes; {
		part, err := read(len(b))
		if err != nil || len(part) == 0 {
			break
		}
		if b = append(b, part...); len(b) >= snapshotHeaderSize {
			size = 12 + int(binary.BigEndian.Uint32(b[8:]))
		}
	}
	return b
}
