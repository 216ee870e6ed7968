package raftlog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// A command (a clock entry, a metadata command and so on) travels through Raft as an entry whose
// Data starts with commandTag. No batch starts with that byte, because its base offset is not
// negative.
const (
	commandTag        = 0xff
	commandHeaderSize = 4
	payloadVersion    = 1
)

// Command is the content of an entry that is not a record batch.
type Command struct {
	Kind    seglog.Kind
	Version uint16
	// Payload aliases the entry's data.
	Payload []byte
}

// EncodeCommand returns the Entry.Data of a command: 0xFF, kind, payload version, payload.
func EncodeCommand(kind seglog.Kind, payload []byte) []byte {
	return appendCommand(make([]byte, 0, commandHeaderSize+len(payload)), kind, payloadVersion, payload)
}

func appendCommand(dst []byte, kind seglog.Kind, version uint16, payload []byte) []byte {
	dst = append(dst, commandTag, byte(kind))
	dst = binary.BigEndian.AppendUint16(dst, version)
	return append(dst, payload...)
}

// DecodeCommand decodes the output of EncodeCommand. ok is false for a batch or an empty entry.
func DecodeCommand(data []byte) (c Command, ok bool) {
	if len(data) < commandHeaderSize || data[0] != commandTag {
		return Command{}, false
	}
	return Command{
		Kind:    seglog.Kind(data[1]),
		Version: binary.BigEndian.Uint16(data[2:]),
		Payload: data[commandHeaderSize:],
	}, true
}

// toLog converts a Raft entry to its stored form. The result aliases e.Data.
func toLog(e *pb.Entry) seglog.Entry {
	entry := seglog.Entry{Term: batch.Term(e.GetTerm()), Version: payloadVersion, Data: e.GetData()}
	switch e.GetType() {
	case pb.EntryConfChange:
		entry.Kind = seglog.KindConfChange
		return entry
	case pb.EntryConfChangeV2:
		entry.Kind = seglog.KindConfChangeV2
		return entry
	}

	// To Raft, all other kinds are normal entries. Only their data tells them apart.
	if len(entry.Data) == 0 {
		entry.Kind = seglog.KindEmpty
		return entry
	}
	if c, ok := DecodeCommand(entry.Data); ok {
		entry.Kind = c.Kind
		entry.Version = c.Version
		entry.Data = c.Payload
		return entry
	}

	isBatch := len(entry.Data) >= batch.HeaderSize && entry.Data[0] < 0x80
	invariant.Check(isBatch, "entry is neither a command nor a batch")
	entry.Kind = seglog.KindBatch
	entry.Version = 0
	return entry
}

// KindOf returns the kind of an entry that has passed CheckEntry.
func KindOf(e *pb.Entry) seglog.Kind { return toLog(e).Kind }

// CheckEntry returns an error if the Writer would panic on storing e, received from another
// replica, after an entry of term previous. The caller must check the index, and a batch's offset
// and checksum.
func CheckEntry(e *pb.Entry, previous uint64) error {
	data := e.GetData()
	c, isCommand := DecodeCommand(data)
	switch {
	case previous > math.MaxInt32 || e.GetTerm() > math.MaxInt32:
		return fmt.Errorf("term out of range: entry of term %d after term %d", e.GetTerm(), previous)
	case e.GetType() == pb.EntryConfChange || e.GetType() == pb.EntryConfChangeV2:
	case e.GetType() != pb.EntryNormal:
		return fmt.Errorf("unknown entry type %d", e.GetType())
	case isCommand && c.Kind <= seglog.KindConfChangeV2:
		return fmt.Errorf("invalid command kind %d", c.Kind)
	case !isCommand && len(data) > 0 && (len(data) < batch.HeaderSize || data[0] >= 0x80):
		return errors.New("entry is neither a command nor a batch")
	}

	logged := toLog(e)
	return logged.Check(batch.Term(previous))
}

// fromLog converts a stored entry to a Raft entry. A batch aliases entry.Data; a command is copied.
func fromLog(index raftid.Index, entry seglog.Entry) *pb.Entry {
	e := &pb.Entry{
		Type:  pb.EntryNormal.Enum(),
		Index: new(uint64(index)),
		Term:  new(uint64(entry.Term)),
	}

	switch entry.Kind {
	case seglog.KindEmpty:
	case seglog.KindConfChange:
		e.Type = pb.EntryConfChange.Enum()
		e.Data = entry.Data
	case seglog.KindConfChangeV2:
		e.Type = pb.EntryConfChangeV2.Enum()
		e.Data = entry.Data
	case seglog.KindBatch:
		e.Data = entry.Data
	default:
		dst := make([]byte, 0, commandHeaderSize+len(entry.Data))
		e.Data = appendCommand(dst, entry.Kind, entry.Version, entry.Data)
	}
	return e
}

// stub returns the entry as it is applied: the header of a batch, or all of a transaction marker or
// any other entry. The header is a copy, so that a written batch does not stay in memory until its
// commit is known.
func stub(e *pb.Entry) *pb.Entry {
	data := e.GetData()
	if e.GetType() != pb.EntryNormal || len(data) <= batch.HeaderSize || data[0] == commandTag {
		return e
	}

	// Only a marker's record tells a commit from an abort.
	if h, _ := batch.ParseHeader(data); h.Control() {
		return &pb.Entry{Index: new(e.GetIndex()), Term: new(e.GetTerm()), Data: bytes.Clone(data)}
	}

	// One allocation holds the entry and all that it points to.
	s := &struct {
		pb.Entry
		index, term uint64
		header      [batch.HeaderSize]byte
	}{index: e.GetIndex(), term: e.GetTerm(), header: [batch.HeaderSize]byte(data)}
	s.Index = &s.index
	s.Term = &s.term
	s.Data = s.header[:]
	return &s.Entry
}
