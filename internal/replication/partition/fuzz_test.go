package partition

import (
	"encoding/binary"
	"errors"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// FuzzApply checks that a committed entry is applied, or fails with ErrNewerLog or a MismatchError.
// A snapshot of the result must be readable. Batches have valid headers, since the log has
// validated them.
func FuzzApply(f *testing.F) {
	f.Add(raftlog.EncodeCommand(seglog.KindClock, binary.BigEndian.AppendUint64(nil, 1_790_000_000_000)), []byte{})
	f.Add(raftlog.EncodeCommand(seglog.KindClock, nil), make([]byte, batch.HeaderSize))
	f.Add(raftlog.EncodeCommand(seglog.KindExpire, make([]byte, 18)), []byte{})
	removed := dedupe.AppendExpired(nil, []dedupe.ExpiredProducer{{ID: 7, NextSequence: 3}})
	f.Add(batchOf(7, 0, 0, 3, []byte("first")), raftlog.EncodeCommand(seglog.KindEvict, removed))
	f.Add(batchOf(7, 0, 0, 3, []byte("first")), raftlog.EncodeCommand(seglog.KindLogStart, binary.BigEndian.AppendUint64(nil, 2)))
	f.Add(raftlog.EncodeCommand(seglog.KindRaiseWatermarks, nil), raftlog.EncodeCommand(seglog.KindRules, []byte{0, 1}))
	f.Add(batchOf(7, 0, 0, 3, []byte("first")), batchOf(7, 0, 3, 1, []byte("next")))
	f.Add(batchOf(7, 0, 0, 3, []byte("first")), batchOf(7, 0, 4, 1, []byte("gap")))
	f.Add(batchOf(-1, -1, -1, 2, nil), batchOf(8, 1, 0, 1, nil))
	enable, _ := keyrules.NewState().Reconfigure(keyrules.Settings{By: keyrules.ByKey, Window: time.Hour, KeysMax: 1}, 1, 0, new(testHost).NewKeySecret)
	keyed := recordsOf(7, 0, "a=1")
	h, _ := batch.ParseHeader(keyed)
	f.Add(keyrules.AppendKeys(raftlog.EncodeCommand(seglog.KindKeys, nil), h, make([]keyrules.Key, 1), keyrules.Counts{Stored: 1}, keyrules.Digest{}), keyed)
	f.Add(keyed, keyrules.Duplicates{Identity: batch.Identity{ID: 8}}.AppendTo(raftlog.EncodeCommand(seglog.KindDuplicates, nil)))
	f.Add(keyed, raftlog.EncodeCommand(seglog.KindKeySettings, enable.AppendTo(nil)))
	duplicates := keyrules.Duplicates{Identity: batch.Identity{ID: 8}, Response: keydedup.NoOffset, Counts: keyrules.Counts{Duplicate: 1}}
	f.Add(duplicates.AppendTo(raftlog.EncodeCommand(seglog.KindDuplicates, nil)), keyed)
	f.Fuzz(func(t *testing.T, first, second []byte) {
		table := dedupe.New(dedupe.RulesVersion, 0)
		p := &stateMachine{raft: &raftgroup.Core{}, table: table, pending: dedupe.NewPendingState(table), settings: testSettings()}
		runs := prefix.New(prefix.Config{FS: memfs.New()}).Keys()
		open := func() *keyindex.Index { return keyindex.Open(runs, keyindex.NewBudget(1<<20), keyindex.Options{}) }
		p.keys = keydedup.New(keydedup.Config{Raft: p.raft, OpenIndex: open}, nil)
		p.keys.ApplyChange(enable)
		defer p.keys.Close()
		for k, data := range [][]byte{first, second} {
			if _, isCommand := raftlog.DecodeCommand(data); !isCommand {
				if data = storedHeader(data, p.highWatermark); data == nil {
					return
				}
			}
			index := uint64(k + 2)
			before := p.highWatermark
			err := p.Apply(time.Time{}, &pb.Entry{Type: pb.EntryNormal.Enum(), Index: &index, Data: data})
			_, mismatch := errors.AsType[*MismatchError](err)
			if err != nil && !mismatch && !errors.Is(err, raftgroup.ErrNewerLog) {
				t.Fatalf("unexpected error %v", err)
			}
			if err != nil && p.highWatermark != before {
				t.Fatalf("%v, but the high watermark moved from %d to %d", err, before, p.highWatermark)
			}
			if p.logStart < 0 || p.logStart > p.highWatermark {
				t.Fatalf("log start %d, high watermark %d", p.logStart, p.highWatermark)
			}
			_, tableErr := dedupe.Parse(table.AppendTo(nil))
			_, keysErr := keyrules.ParseState(p.keys.Applied().AppendTo(nil))
			if err := errors.Join(table.Check(), tableErr, keysErr); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// storedHeader returns data's header as stored at an offset, or nil if no stored batch could have
// it. The log has already verified the checksum.
func storedHeader(data []byte, at batch.Offset) []byte {
	h, ok := batch.ParseHeader(data)
	none := h.ProducerID == -1 && h.ProducerEpoch == -1 && h.BaseSequence == -1
	some := h.ProducerID >= 0 && h.ProducerEpoch >= 0 && h.BaseSequence >= 0
	if !ok || h.LastOffsetDelta < 0 || h.Count < 1 || int64(h.Count) != int64(h.LastOffsetDelta)+1 || !none && !some || at > batch.MaxBaseOffset {
		return nil
	}
	header := append([]byte{}, data[:batch.HeaderSize]...)
	batch.SetOffsetAndTerm(header, at, 1)
	return header
}
