package raftlog

import (
	"bytes"
	"encoding/binary"
	"math/rand/v2"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Each entry follows one of term 3.
func TestCheckEntryRejectsInvalidEntries(t *testing.T) {
	changed := func(at int, b byte) []byte {
		data := storedBatch(5, 3, "payload")
		data[at] = b
		return data
	}
	conf := entry(2, 3, []byte{1})
	conf.Type = pb.EntryConfChangeV2.Enum()
	unknown := entry(2, 3, nil)
	unknown.Type = pb.EntryType(7).Enum()
	for name, test := range map[string]struct {
		e     *pb.Entry
		right bool
	}{
		"empty":                     {entry(2, 3, nil), true},
		"a new term":                {entry(2, 9, nil), true},
		"a batch":                   {entry(2, 3, storedBatch(5, 3, "payload")), true},
		"a command":                 {entry(2, 3, EncodeCommand(seglog.KindClock, make([]byte, 8))), true},
		"a membership change":       {conf, true},
		"no entry":                  {nil, false},
		"an older term":             {entry(2, 2, nil), false},
		"a term out of range":       {entry(2, 1<<31, nil), false},
		"an unknown type":           {unknown, false},
		"a batch of a new term":     {entry(2, 4, storedBatch(5, 4, "payload")), false},
		"a batch of another term":   {entry(2, 3, storedBatch(5, 4, "payload")), false},
		"a command of a new term":   {entry(2, 4, EncodeCommand(seglog.KindClock, nil)), false},
		"an unknown command":        {entry(2, 3, EncodeCommand(99, nil)), false},
		"an empty entry as command": {entry(2, 3, EncodeCommand(seglog.KindEmpty, []byte{1})), false},
		"a header as command":       {entry(2, 3, EncodeCommand(127, make([]byte, 56))), false},
		"version 0":                 {entry(2, 3, []byte{0xff, byte(seglog.KindClock), 0, 0}), false},
		"a truncated command":       {entry(2, 3, []byte{0xff, 17, 0}), false},
		"a truncated batch":         {entry(2, 3, storedBatch(5, 3, "payload")[:60]), false},
		"a negative offset":         {entry(2, 3, changed(0, 0x80)), false},
		"a wrong length":            {entry(2, 3, changed(11, 1)), false},
		"a wrong magic":             {entry(2, 3, changed(16, 1)), false},
	} {
		if err := CheckEntry(test.e, 3); (err == nil) != test.right {
			t.Errorf("%s: %v", name, err)
		}
	}
	if CheckEntry(entry(2, 3, nil), 1<<40) == nil {
		t.Error("CheckEntry accepted a previous term out of range")
	}
}

// CheckEntry does not check the offset.
func TestEntriesAcceptedByCheckEntryCanBeAppended(t *testing.T) {
	mem := newStateFS(t)
	l := newLog(t, mem, createState(t, mem), 1)
	rng := rand.New(rand.NewPCG(3, 3))
	right := 0
	for range 20000 {
		data := storedBatch(0, 1, "payload")
		if rng.IntN(2) == 0 {
			data = EncodeCommand(seglog.Kind(rng.IntN(40)), make([]byte, rng.IntN(3)))
		}
		for range rng.IntN(3) {
			data[rng.IntN(len(data))] = byte(rng.IntN(256))
		}
		e := entry(2, uint64(1+rng.IntN(2)), data)
		if CheckEntry(e, 1) != nil {
			continue
		}
		right++
		if logged := toLog(e); logged.Kind != seglog.KindBatch || binary.BigEndian.Uint64(data) == 0 {
			must(t, l.segments.Append([]seglog.Entry{logged}))
			must(t, l.segments.TruncateSuffix(2))
		}
	}
	if right < 1000 {
		t.Fatalf("accepted entries = %d, want at least 1000", right)
	}
}

// FuzzEntry checks that an entry is a command, a batch or neither, that it survives a round trip
// through the stored form, and that its stub is a prefix of it.
func FuzzEntry(f *testing.F) {
	f.Add(uint8(pb.EntryNormal), []byte{})
	f.Add(uint8(pb.EntryNormal), EncodeCommand(seglog.KindClock, make([]byte, 8)))
	f.Add(uint8(pb.EntryNormal), EncodeCommand(seglog.KindCommand, []byte("\x00\x01{}")))
	f.Add(uint8(pb.EntryNormal), EncodeCommand(seglog.KindRaiseWatermarks, nil))
	f.Add(uint8(pb.EntryNormal), []byte{commandTag, 17, 0})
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
