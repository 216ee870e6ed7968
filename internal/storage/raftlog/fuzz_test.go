package raftlog

import (
	"bytes"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// FuzzEntry checks that an entry is a command, a batch or neither, that it survives a round trip
// through the stored form, and that its stub is a prefix of it.
func FuzzEntry(f *testing.F) {
	f.Add(uint8(pb.EntryNormal), []byte{})
	f.Add(uint8(pb.EntryNormal), EncodeCommand(seglog.KindClock, make([]byte, 8)))
	f.Add(uint8(pb.EntryNormal), EncodeCommand(seglog.KindCommand, []byte("\x00\x01{}")))
	f.Add(uint8(pb.EntryNormal), EncodeCommand(seglog.KindRaiseWatermarks, nil))
	f.Add(uint8(pb.EntryNormal), []byte{commandMark, 17, 0})
	f.Add(uint8(pb.EntryNormal), make([]byte, batch.HeaderSize+30))
	f.Add(uint8(pb.EntryConfChange), []byte{8, 1})
	f.Add(uint8(pb.EntryConfChangeV2), []byte{})
	f.Fuzz(func(t *testing.T, kind uint8, data []byte) {
		e := &pb.Entry{Type: pb.EntryType(kind % 3).Enum(), Index: new(uint64(9)), Term: new(uint64(3)), Data: data}
		c, isCommand := DecodeCommand(data)
		if again := appendCommand(nil, c.Kind, c.Version, c.Payload); isCommand && !bytes.Equal(again, data) {
			t.Fatalf("decoded %x, encoded as %x", data, again)
		}
		isBatch := len(data) >= batch.HeaderSize && data[0] < 0x80
		if e.GetType() == pb.EntryNormal && len(data) > 0 && !isCommand && !isBatch {
			return // no leader proposes it, and no log holds it
		}
		switch c.Kind {
		case seglog.KindBatch, seglog.KindEmpty, seglog.KindConfChange, seglog.KindConfChangeV2:
			if isCommand {
				return // likewise: these kinds have their own encodings
			}
		}
		again := fromLog(9, toLog(e))
		if again.GetType() != e.GetType() || again.GetIndex() != 9 || again.GetTerm() != 3 || !bytes.Equal(again.GetData(), data) {
			t.Fatalf("%v came back from the log as %v", e, again)
		}
		applied := stub(e).GetData()
		if !bytes.HasPrefix(data, applied) || len(applied) != len(data) && len(applied) != batch.HeaderSize {
			t.Fatalf("data %x has stub %x, want all of it or a batch header", data, applied)
		}
		if isCommand && len(applied) != len(data) {
			t.Fatalf("command of %d bytes has a stub of %d", len(data), len(applied))
		}
	})
}
