package statefile

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/wal"
)

// State file record layout, big-endian, padded with zeros to a multiple of 8 bytes:
//
//	 0+4  "OMS1"
//	 4+4  payload length
//	 8+8  sequence: the previous record's plus one, across generations
//	16+8  durable: all records up to this sequence were durable (once the file has its final name)
//	24+4  CRC of the previous record, 0 for the first in a file
//	28+4  CRC-32C of 0-27 and the payload
//	32+n  payload: type u8, version u8, group u64, body
const (
	stateMagic      = "OMS1"
	stateHeaderSize = 32
	stateAlign      = 8
	statePrefixSize = 10   // type, version and group
	maxStatePayload = 1024 // far above every type; limits the cost of a corrupt length
	stateVersion    = 1    // of every type's body
	stateFormat     = 1    // of the file
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// recordType is the type of a state record.
type recordType uint8

const (
	recordNode          recordType = 1 // the first record of a file, and only that
	recordBoot          recordType = 2
	recordReplica       recordType = 3
	recordVote          recordType = 4
	recordCommit        recordType = 5
	recordRecoveryPoint recordType = 6
	recordIntent        recordType = 7
	recordDone          recordType = 8
	recordManifest      recordType = 9
	recordWAL           recordType = 10
	recordVoid          recordType = 11
	recordDoubt         recordType = 12
)

// The states in the body of a recordReplica.
const (
	replicaLive    uint8 = 1
	replicaDeleted uint8 = 2
)

// stateRecord is a decoded record. The comments name the record types that use each field.
type stateRecord struct {
	recordType recordType
	group      raftid.Group

	format, oldestReader uint16         // node
	identity             NodeIdentity   // node
	boot                 [16]byte       // boot
	replica              raftid.Replica // replica, manifest, doubt
	generation           uint64         // manifest
	life                 uint8          // replica: replicaLive or replicaDeleted
	term, vote           uint64         // vote; intent uses term
	index                raftid.Index   // commit, recovery point, intent
	segment              raftid.Index   // recovery point
	position             uint32         // recovery point
	intent               IntentKind     // intent
	intentSequence       uint64         // done
	wal                  wal.Layout     // WAL
	voidUpTo             wal.Sequence   // void
	doubt                Doubt          // doubt
}

// link ties a record to its predecessors in the file.
type link struct {
	sequence uint64
	durable  uint64
	previous uint32 // CRC of the previous record
}

// appendRecord appends the encoded record and returns its CRC, which the next record repeats.
func appendRecord(dst []byte, at link, r stateRecord) ([]byte, uint32) {
	start := len(dst)
	dst = append(dst, stateMagic...)
	dst = binary.BigEndian.AppendUint32(dst, 0) // length, set below
	dst = binary.BigEndian.AppendUint64(dst, at.sequence)
	dst = binary.BigEndian.AppendUint64(dst, at.durable)
	dst = binary.BigEndian.AppendUint32(dst, at.previous)
	dst = binary.BigEndian.AppendUint32(dst, 0) // CRC, set below
	dst = appendPayload(dst, r)

	record := dst[start:]
	binary.BigEndian.PutUint32(record[4:], uint32(len(record)-stateHeaderSize))
	sum := recordCRC(record)
	binary.BigEndian.PutUint32(record[28:], sum)

	for len(dst)%stateAlign != start%stateAlign {
		dst = append(dst, 0)
	}
	return dst, sum
}

func recordCRC(record []byte) uint32 {
	sum := crc32.Update(0, castagnoli, record[:28])
	return crc32.Update(sum, castagnoli, record[stateHeaderSize:])
}

func appendPayload(dst []byte, r stateRecord) []byte {
	be := binary.BigEndian
	dst = append(dst, byte(r.recordType), stateVersion)
	dst = be.AppendUint64(dst, uint64(r.group))

	switch r.recordType {
	case recordNode:
		dst = be.AppendUint16(dst, r.format)
		dst = be.AppendUint16(dst, r.oldestReader)
		dst = append(dst, r.identity.Cluster[:]...)
		dst = be.AppendUint32(dst, r.identity.Node)
	case recordBoot:
		dst = append(dst, r.boot[:]...)
	case recordReplica:
		dst = be.AppendUint64(dst, uint64(r.replica))
		dst = append(dst, r.life)
	case recordVote:
		dst = be.AppendUint64(dst, r.term)
		dst = be.AppendUint64(dst, r.vote)
	case recordCommit:
		dst = be.AppendUint64(dst, uint64(r.index))
	case recordRecoveryPoint:
		dst = be.AppendUint64(dst, uint64(r.index))
		dst = be.AppendUint64(dst, uint64(r.segment))
		dst = be.AppendUint32(dst, r.position)
	case recordIntent:
		dst = append(dst, byte(r.intent))
		dst = be.AppendUint64(dst, uint64(r.index))
		dst = be.AppendUint64(dst, r.term)
	case recordDone:
		dst = be.AppendUint64(dst, r.intentSequence)
	case recordManifest:
		dst = be.AppendUint64(dst, uint64(r.replica))
		dst = be.AppendUint64(dst, r.generation)
	case recordWAL:
		dst = append(dst, r.wal.Salt[:]...)
		dst = be.AppendUint64(dst, uint64(r.wal.Start))
		dst = be.AppendUint32(dst, r.wal.Files)
		dst = be.AppendUint32(dst, r.wal.FileBytes)
	case recordVoid:
		dst = be.AppendUint64(dst, uint64(r.voidUpTo))
	case recordDoubt:
		dst = be.AppendUint64(dst, uint64(r.replica))
		dst = be.AppendUint64(dst, uint64(r.doubt.Missing))
		dst = be.AppendUint32(dst, uint32(r.doubt.Term))
		dst = append(dst, 0)
		if r.doubt.Unproven {
			dst[len(dst)-1] = 1
		}
	}
	return dst
}

// aligned rounds size up to the start of the next record.
func aligned(size int) int { return (size + stateAlign - 1) / stateAlign * stateAlign }

// recordSize returns the padded size in bytes of a record of a known type.
func recordSize(t recordType) int64 {
	return int64(aligned(stateHeaderSize + statePrefixSize + bodySizes[t]))
}

// readRecord parses the record at the start of b if its CRC is valid, and returns its link, its
// payload (aliasing b), its CRC and its padded size. It ignores the padding. len(b) must be a
// multiple of 8.
func readRecord(b []byte) (at link, payload []byte, sum uint32, size int, ok bool) {
	if len(b) < stateHeaderSize+statePrefixSize || string(b[:4]) != stateMagic {
		return link{}, nil, 0, 0, false
	}
	length := binary.BigEndian.Uint32(b[4:])
	if length < statePrefixSize || length > maxStatePayload || int(length) > len(b)-stateHeaderSize {
		return link{}, nil, 0, 0, false
	}

	end := stateHeaderSize + int(length)
	sum = binary.BigEndian.Uint32(b[28:])
	if recordCRC(b[:end]) != sum {
		return link{}, nil, 0, 0, false
	}

	at = link{
		sequence: binary.BigEndian.Uint64(b[8:]),
		durable:  binary.BigEndian.Uint64(b[16:]),
		previous: binary.BigEndian.Uint32(b[24:]),
	}
	return at, b[stateHeaderSize:end], sum, aligned(end), true
}

// newerError explains why this version cannot read a record. The caller adds the file and position.
type newerError struct{ detail string }

func (e *newerError) Error() string { return e.detail }

// parsePayload decodes the output of appendPayload. A *newerError means that a later version wrote
// the record; any other error means that it is invalid despite its CRC.
func parsePayload(p []byte) (stateRecord, error) {
	be := binary.BigEndian
	r := stateRecord{recordType: recordType(p[0]), group: raftid.Group(be.Uint64(p[2:]))}
	size, known := bodySizes[r.recordType]
	if !known {
		return r, &newerError{fmt.Sprintf("unknown record type %d", r.recordType)}
	}
	if p[1] != stateVersion {
		return r, &newerError{fmt.Sprintf("record type %d has version %d, this version reads %d",
			r.recordType, p[1], stateVersion)}
	}
	b := p[statePrefixSize:]
	if len(b) != size {
		return r, fmt.Errorf("record type %d has a body of %d bytes, expected %d", r.recordType, len(b), size)
	}

	switch r.recordType {
	case recordNode:
		r.format = be.Uint16(b)
		r.oldestReader = be.Uint16(b[2:])
		copy(r.identity.Cluster[:], b[4:])
		r.identity.Node = be.Uint32(b[20:])
	case recordBoot:
		copy(r.boot[:], b)
	case recordReplica:
		r.replica = raftid.Replica(be.Uint64(b))
		r.life = b[8]
	case recordVote:
		r.term = be.Uint64(b)
		r.vote = be.Uint64(b[8:])
	case recordCommit:
		r.index = raftid.Index(be.Uint64(b))
	case recordRecoveryPoint:
		r.index = raftid.Index(be.Uint64(b))
		r.segment = raftid.Index(be.Uint64(b[8:]))
		r.position = be.Uint32(b[16:])
	case recordIntent:
		r.intent = IntentKind(b[0])
		r.index = raftid.Index(be.Uint64(b[1:]))
		r.term = be.Uint64(b[9:])
	case recordDone:
		r.intentSequence = be.Uint64(b)
	case recordManifest:
		r.replica = raftid.Replica(be.Uint64(b))
		r.generation = be.Uint64(b[8:])
	case recordWAL:
		r.wal = wal.Layout{
			Salt:      wal.Salt(b),
			Start:     wal.Sequence(be.Uint64(b[16:])),
			Files:     be.Uint32(b[24:]),
			FileBytes: be.Uint32(b[28:]),
		}
	case recordVoid:
		r.voidUpTo = wal.Sequence(be.Uint64(b))
	case recordDoubt:
		r.replica = raftid.Replica(be.Uint64(b))
		r.doubt = Doubt{
			Missing:  raftid.Index(be.Uint64(b[8:])),
			Term:     batch.Term(be.Uint32(b[16:])),
			Unproven: b[20] != 0,
		}
	}
	return r, nil
}

// bodySizes holds the body length of each record type in bytes.
var bodySizes = map[recordType]int{
	recordNode:          24,
	recordBoot:          16,
	recordReplica:       9,
	recordVote:          16,
	recordCommit:        8,
	recordRecoveryPoint: 20,
	recordIntent:        17,
	recordDone:          8,
	recordManifest:      16,
	recordWAL:           32,
	recordVoid:          8,
	recordDoubt:         21,
}
