package metadata

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/oncemq/oncemq/internal/base/invariant"
)

// ErrNewerVersion means that a command or snapshot contains something that this version does not
// know. The node must stop, or its state would diverge from the other nodes'.
var ErrNewerVersion = errors.New("cluster metadata was written by a newer version of oncemq")

// ID is 16 random bytes that identify a cluster, topic, disk or nonce. In JSON it is 32 hex digits.
type ID [16]byte

// MarshalText implements encoding.TextMarshaler.
func (id ID) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, id[:]), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (id *ID) UnmarshalText(text []byte) error {
	if len(text) != hex.EncodedLen(len(id)) {
		return fmt.Errorf("id of %d digits, expected %d", len(text), hex.EncodedLen(len(id)))
	}
	_, err := hex.Decode(id[:], text)
	return err
}

// Command is a metadata change: a pointer to one of the structs below, or in version.go, nodes.go,
// moves.go or recovery.go. It is encoded as its type, a big-endian u16, followed by JSON.
type Command interface {
	commandType() uint16
}

const (
	typeCreateCluster = 1
	typeRegisterNode  = 2
	typeCreateTopic   = 3
	typeDeleteTopic   = 4
	typeAlterTopic    = 5
	typeAlterNodes    = 6
	typeAddPartitions = 7

	// Version2 adds the following.
	typeFinalize      = 8
	typeJoinNode      = 9
	typeReplaceDisk   = 10
	typeSetAddress    = 11
	typeSetNodeState  = 12
	typeReassign      = 13
	typeRebuild       = 14
	typeReportMembers = 15
	typeRetireDisks   = 16
	typeForce         = 17
	typeResetMetadata = 18
)

// CreateCluster is the first command of a cluster. Later ones are rejected with ErrClusterExists,
// so several nodes can propose it concurrently.
type CreateCluster struct {
	ID ID `json:"id"`
	// FirstProducerIDBlock is the block of the first RegisterNode. The proposer picks it at random
	// from 1 to FirstProducerIDBlockMax: clients may outlive a cluster, so one recreated at the
	// same address must not reuse its producer IDs.
	FirstProducerIDBlock uint32 `json:"first_start_number"`
}

// RegisterNode records a node's address and allocates a new producer ID block to it.
type RegisterNode struct {
	Node int32 `json:"node"` // at least 1
	// Nonce is random for each block requested. A proposal with an unknown outcome is retried with
	// the same nonce, and gets the same block until the node uses another nonce.
	Nonce ID `json:"nonce"`
	// Host and Port are the address advertised to Kafka clients.
	Host string `json:"host"`
	Port int32  `json:"port"`
	// Rack is the node's broker.rack: at most 255 bytes of printable ASCII, or empty.
	Rack string `json:"rack,omitempty"`
	// Listeners is Broker.Listeners. Any needs Version2.
	Listeners []Listener `json:"listeners,omitempty"`
}

// CreateTopic creates a topic. It is safe to retry: an existing topic with the same name and ID
// counts as success, and a topic deleted in the meantime is not recreated (ErrInvalidTopicID).
type CreateTopic struct {
	Name string `json:"name"`
	ID   ID     `json:"id"`
	// Partitions lists the nodes of each partition, preferred leader first.
	Partitions [][]int32 `json:"partitions"`
	// Rules is the version of the deduplication rules with which the partitions start.
	Rules uint16 `json:"rules"`
	// ExpiryFloor makes the partitions treat producers from lower ID blocks as possibly expired.
	ExpiryFloor uint32 `json:"floor"`
	// AfterDeletion means that a topic of this name was deleted recently, and producers may have
	// survived it. It raises ExpiryFloor above all blocks allocated before this command.
	AfterDeletion bool `json:"after_deletion"`
	// DeletedSince, if not 0, acts like AfterDeletion if View.DeletedAt is at or after this time
	// when the command is applied. It is in milliseconds by the proposer's clock.
	DeletedSince int64 `json:"deleted_since,omitempty"`
	// Settings are the topic's overrides.
	Settings Settings `json:"settings,omitempty"`
}

// DeleteTopic permanently deletes the topic with this name and ID, and its Raft groups. It is safe
// to retry: once the topic is deleted, it is rejected with ErrUnknownTopic.
type DeleteTopic struct {
	Name string `json:"name"`
	ID   ID     `json:"id"`
	// Time is the proposer's wall clock in milliseconds. It affects only View.DeletedAt.
	Time int64 `json:"time"`
}

// AlterTopic changes the settings of the topic with this name and ID. It is rejected with
// ErrUnknownTopic if there is none.
type AlterTopic struct {
	Name   string `json:"name"`
	ID     ID     `json:"id"`
	Change Change `json:"change"`
}

// AlterNodes changes the broker settings of a registered node, or of AllNodes.
type AlterNodes struct {
	Node   int32  `json:"node"`
	Change Change `json:"change"`
}

// AddPartitions extends the topic with this name and ID. The new partitions get the topic's Rules
// and ExpiryFloor, since a producer that survived an earlier topic of this name may write to them
// too. It is safe to retry: partitions that already exist on the same nodes count as success.
type AddPartitions struct {
	Name string `json:"name"`
	ID   ID     `json:"id"`
	// From is the index of the first new partition, which must be the current partition count.
	From int `json:"from"`
	// Partitions lists the nodes of each new partition, preferred leader first.
	Partitions [][]int32 `json:"partitions"`
}

func (*CreateCluster) commandType() uint16 { return typeCreateCluster }
func (*RegisterNode) commandType() uint16  { return typeRegisterNode }
func (*CreateTopic) commandType() uint16   { return typeCreateTopic }
func (*DeleteTopic) commandType() uint16   { return typeDeleteTopic }
func (*AlterTopic) commandType() uint16    { return typeAlterTopic }
func (*AlterNodes) commandType() uint16    { return typeAlterNodes }
func (*AddPartitions) commandType() uint16 { return typeAddPartitions }
func (*Finalize) commandType() uint16      { return typeFinalize }
func (*JoinNode) commandType() uint16      { return typeJoinNode }
func (*ReplaceDisk) commandType() uint16   { return typeReplaceDisk }
func (*SetAddress) commandType() uint16    { return typeSetAddress }
func (*SetNodeState) commandType() uint16  { return typeSetNodeState }
func (*Reassign) commandType() uint16      { return typeReassign }
func (*Rebuild) commandType() uint16       { return typeRebuild }
func (*ReportMembers) commandType() uint16 { return typeReportMembers }

// MinVersion returns the cluster version below which a command must not enter the log, because some
// node may be unable to read it. For Finalize its proposer must ensure that.
func MinVersion(c Command) Version {
	if r, ok := c.(*RegisterNode); ok && len(r.Listeners) > 0 || c.commandType() > typeFinalize {
		return Version2
	}
	return Version1
}

// Encode returns the encoding of a command, which Decode reads.
func Encode(c Command) []byte {
	text, err := json.Marshal(c)
	if err != nil {
		invariant.Bug("encode metadata command %T: %v", c, err)
	}
	return append(binary.BigEndian.AppendUint16(nil, c.commandType()), text...)
}

// Decode decodes the result of Encode. Every error is an ErrNewerVersion: the log's CRC protects
// the bytes, so only another version can have written what this one cannot read.
func Decode(b []byte) (Command, error) {
	if len(b) < 2 {
		return nil, fmt.Errorf("%w: command of %d bytes", ErrNewerVersion, len(b))
	}
	var c Command
	switch t := binary.BigEndian.Uint16(b); t {
	case typeCreateCluster:
		c = &CreateCluster{}
	case typeRegisterNode:
		c = &RegisterNode{}
	case typeCreateTopic:
		c = &CreateTopic{}
	case typeDeleteTopic:
		c = &DeleteTopic{}
	case typeAlterTopic:
		c = &AlterTopic{}
	case typeAlterNodes:
		c = &AlterNodes{}
	case typeAddPartitions:
		c = &AddPartitions{}
	case typeFinalize:
		c = &Finalize{}
	case typeJoinNode:
		c = &JoinNode{}
	case typeReplaceDisk:
		c = &ReplaceDisk{}
	case typeSetAddress:
		c = &SetAddress{}
	case typeSetNodeState:
		c = &SetNodeState{}
	case typeReassign:
		c = &Reassign{}
	case typeRebuild:
		c = &Rebuild{}
	case typeReportMembers:
		c = &ReportMembers{}
	case typeRetireDisks:
		c = &RetireDisks{}
	case typeForce:
		c = &Force{}
	case typeResetMetadata:
		c = &ResetMetadata{}
	case typeAlterUser:
		c = &AlterUser{}
	case typeCreateFirstAdmin:
		c = &CreateFirstAdmin{}
	case typeCreateACLs:
		c = &CreateACLs{}
	case typeDeleteACLs:
		c = &DeleteACLs{}
	case typeSetACLMode:
		c = &SetACLMode{}
	case typeAllocateBlocks:
		c = &AllocateBlocks{}
	case typeAlterQuotas:
		c = &AlterQuotas{}
	case typeAlterGroup:
		c = &AlterGroup{}
	default:
		return nil, fmt.Errorf("%w: unknown command type %d", ErrNewerVersion, t)
	}
	if err := decodeStrictly(b[2:], c); err != nil {
		return nil, fmt.Errorf("%w: command type %d: %w", ErrNewerVersion, c.commandType(), err)
	}
	if f, ok := c.(*Finalize); ok && f.Version > VersionMax {
		return nil, fmt.Errorf("%w: cluster version %d", ErrNewerVersion, f.Version)
	}
	return c, nil
}

// decodeStrictly decodes one JSON object, and rejects unknown fields and trailing data.
func decodeStrictly(b []byte, v any) error {
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	if err := d.Decode(v); err != nil {
		return err
	}
	if _, err := d.Token(); err != io.EOF {
		return errors.New("trailing bytes")
	}
	return nil
}
