package metadata

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"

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

// Command is a change of the metadata: a pointer to one of the structs that commands lists. It is
// encoded as its number, a big-endian u16, followed by the struct in JSON.
type Command interface {
	// apply executes the command on every node, after it has committed. The cluster exists and has
	// the version that the command's row requires. The outcome must depend only on the command and
	// the state, and a rejected command must leave the state as it was.
	apply(s *State) Result
}

// commands lists every command, in the order of their numbers. To add one:
//
//  1. Define its struct, with JSON tags and an apply method. AlterQuotas is a short example.
//  2. Append its row here, with the next number.
//  3. Describe it under "Metadata commands" in docs/design/formats.md.
//
// The tests in command_test.go fail until all three are done. State that the command adds to the
// View also needs a place in the snapshot (snapshot.go).
//
// A node stops at a command or field that it does not know, so since must be a version that is not
// released yet. A new field of a released command needs a case in MinVersion.
var commands = []commandInfo{
	{number: 1, since: Version1, retry: safeToRepeat, of: &CreateCluster{}},
	{number: 2, since: Version1, retry: safeToRepeat, of: &RegisterNode{}},
	{number: 3, since: Version1, retry: safeToRepeat, of: &CreateTopic{}},
	{number: 4, since: Version1, retry: safeToRepeat, of: &DeleteTopic{}},
	{number: 5, since: Version1, retry: atMostOnce, of: &AlterTopic{}},
	{number: 6, since: Version1, retry: atMostOnce, of: &AlterNodes{}},
	{number: 7, since: Version1, retry: safeToRepeat, of: &AddPartitions{}},
	{number: 8, since: Version1, retry: safeToRepeat, of: &Finalize{}},
	{number: 9, since: Version2, retry: safeToRepeat, of: &JoinNode{}},
	{number: 10, since: Version2, retry: safeToRepeat, of: &ReplaceDisk{}},
	{number: 11, since: Version2, retry: safeToRepeat, of: &SetAddress{}},
	{number: 12, since: Version2, retry: atMostOnce, of: &SetNodeState{}},
	{number: 13, since: Version2, retry: atMostOnce, of: &Reassign{}},
	{number: 14, since: Version2, retry: safeToRepeat, of: &Rebuild{}},
	{number: 15, since: Version2, retry: safeToRepeat, of: &ReportMembers{}},
	{number: 16, since: Version2, retry: safeToRepeat, of: &RetireDisks{}},
	{number: 17, since: Version2, retry: safeToRepeat, of: &Force{}},
	{number: 18, since: Version2, retry: safeToRepeat, of: &ResetMetadata{}},
	{number: 20, since: Version2, retry: atMostOnce, of: &AlterUser{}},
	{number: 21, since: Version2, retry: atMostOnce, of: &CreateFirstAdmin{}},
	{number: 22, since: Version2, retry: atMostOnce, of: &CreateACLs{}},
	{number: 23, since: Version2, retry: atMostOnce, of: &DeleteACLs{}},
	{number: 24, since: Version2, retry: atMostOnce, of: &SetACLMode{}},
	{number: 25, since: Version2, retry: safeToRepeat, of: &AllocateBlocks{}},
	{number: 26, since: Version2, retry: atMostOnce, of: &AlterQuotas{}},
	{number: 28, since: Version2, retry: atMostOnce, of: &AlterGroup{}},
}

// commandInfo is a row of commands. Every field must be set.
type commandInfo struct {
	// number identifies the command in the log, so it never changes and is never reused.
	number uint16
	// since is the first cluster version at which every node can read the command. A node stops at
	// a command that it does not know, so a released version cannot get further commands.
	since Version
	retry retryRule
	// of is an empty command. Only its type matters.
	of Command
}

// retryRule says what a proposer does if it cannot find out whether its command was applied.
//
// Suppose that a node proposes retention.ms=1000 and gets no response, and that another client then
// sets retention.ms=-1. A repeat of the first command would undo the second, so AlterTopic is
// atMostOnce. A repeated CreateTopic finds the topic with its own random ID and changes nothing, so
// it is safeToRepeat.
type retryRule int

const (
	// safeToRepeat means that the proposer sends the command again.
	safeToRepeat retryRule = iota + 1
	// atMostOnce means that the proposer reports an unknown outcome, because a repeat could undo a
	// later change or be rejected as a conflict with the first attempt.
	atMostOnce
)

// infoOf returns the row of a command.
func infoOf(c Command) commandInfo {
	i := slices.IndexFunc(commands, func(row commandInfo) bool { return reflect.TypeOf(row.of) == reflect.TypeOf(c) })
	if i < 0 {
		invariant.Bug("metadata command %T has no row in commands", c)
	}
	return commands[i]
}

// Repeatable reports whether a command may be proposed again although it may have been applied.
func Repeatable(c Command) bool { return infoOf(c).retry == safeToRepeat }

// MinVersion returns the cluster version below which a command must not enter the log, because some
// node may be unable to read it. For Finalize its proposer must ensure that.
func MinVersion(c Command) Version {
	switch c := c.(type) {
	case *RegisterNode:
		if len(c.Listeners) > 0 {
			return Version2
		}
	case *CreateTopic:
		if c.Provisional {
			return Version6
		}
		if c.Predecessor != nil {
			return Version3
		}
	case *RetireDisks:
		if len(c.Disks) > 0 {
			return Version3
		}
	case *Reassign:
		return c.minVersion()
	case *AlterQuotas:
		return c.minVersion()
	}
	return infoOf(c).since
}

// Encode returns the encoding of a command, which Decode reads.
func Encode(c Command) []byte {
	text, err := json.Marshal(c)
	if err != nil {
		invariant.Bug("encode metadata command %T: %v", c, err)
	}
	return append(binary.BigEndian.AppendUint16(nil, infoOf(c).number), text...)
}

// AltersUser reports whether an encoded command is an AlterUser, without decoding it.
func AltersUser(b []byte) bool {
	return len(b) >= 2 && binary.BigEndian.Uint16(b) == infoOf((*AlterUser)(nil)).number
}

// Decode decodes the result of Encode. Every error is an ErrNewerVersion: the log's CRC protects
// the bytes, so only another version can have written what this one cannot read.
func Decode(b []byte) (Command, error) {
	if len(b) < 2 {
		return nil, fmt.Errorf("%w: command of %d bytes", ErrNewerVersion, len(b))
	}
	number := binary.BigEndian.Uint16(b)
	i := slices.IndexFunc(commands, func(row commandInfo) bool { return row.number == number })
	if i < 0 {
		return nil, fmt.Errorf("%w: unknown command type %d", ErrNewerVersion, number)
	}
	c := reflect.New(reflect.TypeOf(commands[i].of).Elem()).Interface().(Command)
	if err := decodeStrictly(b[2:], c); err != nil {
		return nil, fmt.Errorf("%w: command type %d: %w", ErrNewerVersion, number, err)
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
