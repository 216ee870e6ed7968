package adminapi

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"hash/crc32"
)

// The operations with which `oncemq backup` reads a cluster. They work at every cluster version,
// and return only what is committed.
const (
	// ReadMetadata returns the body of a metadata snapshot that includes everything committed before
	// the call. Any node serves it.
	ReadMetadata Operation[ReadMetadataArguments, Chunk] = "read_metadata"
	// DescribeLog returns the committed range of a partition's Raft log, or the node to ask for it.
	DescribeLog Operation[DescribeLogArguments, LogRange] = "describe_log"
	// ReadLog returns entries or a snapshot of a partition's Raft log, or a part of its compacted
	// prefix. Only the node that has described the log serves it.
	ReadLog Operation[ReadLogArguments, Chunk] = "read_log"
)

// The operations with which a backup keeps transactions whole. They need __transaction_state.
const (
	// PauseCommits returns once every committed transaction has all its markers. The coordinators
	// hold back further commits until ResumeCommits, but for at most 2 s. Any node serves both.
	PauseCommits Operation[struct{}, Pause] = "pause_commits"
	// ResumeCommits fails unless no transaction was committed since PauseCommits returned.
	ResumeCommits Operation[Pause, struct{}] = "resume_commits"
	// DescribeEnds returns the last committed entry of those partitions that the node leads.
	DescribeEnds Operation[DescribeEndsArguments, Ends] = "describe_ends"
)

// Pause identifies a pause of commits.
type Pause struct {
	// Tokens has one element for each partition of __transaction_state.
	Tokens []uint64 `json:"tokens"`
}

// DescribeEndsArguments are the arguments of DescribeEnds.
type DescribeEndsArguments struct {
	Groups []uint64 `json:"groups"` // the Raft groups of the partitions
}

// Ends has the index of the last committed entry by Raft group, as of a time after the call.
type Ends map[uint64]uint64

// ReadMetadataArguments are the arguments of ReadMetadata.
type ReadMetadataArguments struct {
	Skip int `json:"skip,omitempty"` // see NewChunk
}

// LogID names a partition. It includes the cluster, since a restored one has the same topic IDs.
type LogID struct {
	Cluster   [16]byte `json:"cluster"`
	Topic     [16]byte `json:"topic"`
	Partition int32    `json:"partition"`
}

// DescribeLogArguments are the arguments of DescribeLog.
type DescribeLogArguments struct {
	LogID
	// Last is the index of the last entry that the caller has, or 0.
	Last uint64 `json:"last,omitempty"`
	// CleanPoint and TombstoneFloor are those of the compacted prefix that the caller has, or 0.
	CleanPoint     int64 `json:"clean_point,omitempty"`
	TombstoneFloor int64 `json:"floor,omitempty"`
	// SharesAfter asks for LogRange.Shares instead of the range. It is the last state ID that the caller
	// has, or 16 zero bytes. It needs cluster version 6.
	SharesAfter []byte `json:"shares_after,omitempty"`
}

// LogRange describes a partition's log as of a time after the call.
type LogRange struct {
	// Deleted means that the topic no longer exists, and Redirect, unless 0, is the other node that
	// leads the partition. With either, nothing else is set.
	Deleted  bool  `json:"deleted,omitempty"`
	Redirect int32 `json:"redirect,omitempty"`
	// Start is the last entry that has a snapshot just before it and no record before it that is at
	// or above both LogStart and the leader's clean point, or 0 if there is none. End is the last
	// committed entry.
	Start uint64 `json:"start"`
	End   uint64 `json:"end"`
	// LogStart and HighWatermark are the offsets as of End.
	LogStart      int64 `json:"log_start"`
	HighWatermark int64 `json:"high_watermark"`
	// LastChecksum is the Checksum of entry Last as ReadLog encodes it, or nil if the log does not
	// have that entry.
	LastChecksum *uint32 `json:"last_checksum,omitempty"`
	// Prefix is the encoded manifest of the leader's compacted prefix, if that is cleaned further than
	// the caller's. It depends on no entry after End. The node keeps its files while the caller reads
	// the log, until it returns another manifest.
	Prefix []byte `json:"prefix,omitempty"`
	// Keys is the encoded manifest of the leader's key runs, if it has written any. The node keeps them
	// like the files of Prefix. A snapshot that is written after the call may need later ones.
	Keys []byte `json:"keys,omitempty"`
	// Shares has the next share groups after SharesAfter, ascending by state ID. It is empty only if there
	// are no more.
	Shares []SharePosition `json:"shares,omitempty"`
}

// SharePosition is the share.Position of a group in a partition's committed state. The manifest of a
// backup stores it in this form.
type SharePosition struct {
	ID         []byte `json:"state_id"`
	Start      int64  `json:"start"`
	Deliveries []byte `json:"deliveries,omitempty"`
}

// ReadLogArguments are the arguments of ReadLog.
type ReadLogArguments struct {
	LogID
	// From and To select entries, inclusive. The result has the first and about 1 MiB of the others,
	// as raftlog.AppendExported encodes them.
	From uint64 `json:"from"`
	To   uint64 `json:"to,omitempty"`
	// Snapshot selects the snapshot just before From instead.
	Snapshot bool `json:"snapshot,omitempty"`
	// File selects about 1 MiB of a file of LogRange.Prefix or LogRange.Keys instead.
	File *FilePart `json:"file,omitempty"`
	Skip int       `json:"skip,omitempty"` // see NewChunk
}

// FilePart is a position in a file of a compacted prefix, or in a key run.
type FilePart struct {
	SHA256   [sha256.Size]byte `json:"sha256"`
	Position int64             `json:"position"`
	// Verify makes the node check the whole file first. Otherwise the bytes are not verified.
	Verify bool `json:"verify,omitempty"`
}

// ChunkBytesMax limits the data of a Chunk.
const ChunkBytesMax = 4 << 20

// Chunk is a part of a result that may be too large for one response.
type Chunk struct {
	// Gone means that the log no longer has the entry or file, or has no usable snapshot there.
	Gone bool
	// HasSnapshot means that there is a snapshot just before the first entry.
	HasSnapshot bool
	// Total and Checksum describe the whole result. They change if the result does.
	Total, Checksum uint32
	Data            []byte
}

// NewChunk returns the part of whole that follows the first skip bytes. It aliases whole.
func NewChunk(whole []byte, skip int) Chunk {
	rest := whole[min(max(skip, 0), len(whole)):]
	return Chunk{Total: uint32(len(whole)), Checksum: Checksum(whole), Data: rest[:min(len(rest), ChunkBytesMax)]}
}

// Checksum returns the CRC-32C of b.
func Checksum(b []byte) uint32 { return crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) }

// A Chunk is encoded as flags u8, total u32, checksum u32 and the data.
const (
	chunkHeaderBytes = 9
	chunkGone        = 1
	chunkHasSnapshot = 2
)

// MarshalBinary implements encoding.BinaryMarshaler.
func (c *Chunk) MarshalBinary() ([]byte, error) {
	b := make([]byte, chunkHeaderBytes, chunkHeaderBytes+len(c.Data))
	if c.Gone {
		b[0] |= chunkGone
	}
	if c.HasSnapshot {
		b[0] |= chunkHasSnapshot
	}
	binary.BigEndian.PutUint32(b[1:], c.Total)
	binary.BigEndian.PutUint32(b[5:], c.Checksum)
	return append(b, c.Data...), nil
}

// UnmarshalBinary implements encoding.BinaryUnmarshaler. Data aliases b.
func (c *Chunk) UnmarshalBinary(b []byte) error {
	if len(b) < chunkHeaderBytes {
		return errors.New("truncated chunk")
	}
	*c = Chunk{
		Gone: b[0]&chunkGone != 0, HasSnapshot: b[0]&chunkHasSnapshot != 0,
		Total: binary.BigEndian.Uint32(b[1:]), Checksum: binary.BigEndian.Uint32(b[5:]), Data: b[chunkHeaderBytes:],
	}
	return nil
}
