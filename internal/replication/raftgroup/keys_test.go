package raftgroup

import (
	"encoding/binary"
	"errors"
	"log/slog"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// appendOf returns a MsgApp after entry 1 with an entry for each letter: s, k and d are the frames of
// idempotency keys and c a clock entry. A digit is a batch with that many records for two offsets.
func appendOf(letters string) *pb.Message {
	kinds := map[rune]seglog.Kind{'s': seglog.KindKeySettings, 'k': seglog.KindKeys, 'd': seglog.KindDuplicates, 'c': seglog.KindClock}
	m := &pb.Message{Type: pb.MsgApp.Enum(), Index: new(uint64(1)), LogTerm: new(uint64(1)), Term: new(uint64(1))}
	var next batch.Offset
	for i, letter := range letters {
		data := raftlog.EncodeCommand(kinds[letter], []byte("payload"))
		if letter <= '9' {
			data = make([]byte, batch.HeaderSize+20)
			batch.PutHeader(data, 2, 0)
			batch.SetOffsetAndTerm(data, next, 1)
			binary.BigEndian.PutUint32(data[57:], uint32(letter-'0'))
			next += 2
		}
		m.Entries = append(m.Entries, &pb.Entry{Index: new(uint64(i + 2)), Term: m.Term, Data: data})
	}
	return m
}

func TestFollowerAcceptsBatchesWithGaps(t *testing.T) {
	for letters, valid := range map[string]bool{
		"sk1dk2k": true, "12": true, "21": true, "k0": false, "k3": false,
	} {
		if err := validateEntries(appendOf(letters)); (err == nil) != valid {
			t.Errorf("%s: error = %v, want valid = %v", letters, err, valid)
		}
	}
}

func TestFullFollowerRefusesKeysFrameWithItsBatch(t *testing.T) {
	for _, c := range []struct {
		letters     string
		room, taken int // entries until the disk is full, and those that Raft gets
	}{{"csk1", 0, 2}, {"cd", 0, 1}, {"k1k1", 1, 0}, {"k1k1", 2, 2}, {"k1k1", 3, 2}, {"k1k1", 4, 4}} {
		r, room := newSoloRig(t, true), c.room
		r.core.lastIndex, r.core.space.spend = 1, func(int) bool { room--; return room == 0 }
		r.core.AddConditions(func() Conditions {
			if room <= 0 {
				return DiskFull
			}
			return 0
		})
		m := appendOf(c.letters)
		if r.core.admitAppend(time.Time{}, m); len(m.GetEntries()) != c.taken {
			t.Errorf("%+v: took %d entries", c, len(m.GetEntries()))
		}
	}
}

func TestCommitsOfKeyedBatchesMayBeLate(t *testing.T) {
	var late lateCommits
	if late.stage(appendOf("sk1d").GetEntries()); late.urgent != 2 {
		t.Errorf("last urgent entry = %d, want the settings at 2", late.urgent)
	}
}

// Recovery can take corruption at the end of a log for a torn write. The runs then still have the keys
// of the lost records.
func TestLeaderWithKeysBeyondItsLogDoesNotServe(t *testing.T) {
	log, state := newLogAndState(t)
	r := &soloRig{t: t, flushers: raftlog.NewFlushers(0, state, raftlog.Events{})}
	r.check(log.Prefix().Keys().Publish(prefix.KeyChange{End: 1}))
	r.writer = r.flushers.NewWriter(log, r)
	core, err := NewCore(soloSelf, Config{Log: log, Logger: slog.New(slog.DiscardHandler)}, r)
	r.check(err)
	core.open(time.Time{}, false)
	for range 10 {
		var store []*pb.Message
		if store, err = core.advance(time.Time{}); err != nil {
			break
		}
		for _, m := range store {
			r.writer.Submit(m)
		}
		r.flushers.Step()
		r.check(core.step(time.Time{}, r.responses))
		r.responses = nil
	}
	if !raftlog.IsCorruption(err) || r.elections > 0 {
		t.Fatalf("error = %v after %d elections, want corruption before the first", err, r.elections)
	}
}

// inlineHost runs background jobs at once.
type inlineHost struct{ recordingHost }

func (*inlineHost) Background(job func()) { job() }

func TestSnapshotIsWrittenOnlyAfterPrepare(t *testing.T) {
	corruption := &seglog.CorruptionError{Detail: "run"}
	for _, c := range []struct {
		failure              error
		install, full, retry bool
	}{
		{failure: syscall.ENOSPC, full: true, retry: true},
		{failure: corruption, retry: true},
		{failure: prefix.ErrSuperseded},
		{failure: errors.New("index is closed"), install: true},
	} {
		log, state := newLogAndState(t)
		segments, host, full := log.Segments(), &inlineHost{}, false
		err := errors.Join(segments.Append([]seglog.Entry{{Kind: seglog.KindEmpty, Version: 1, Term: 1}}), segments.Roll())
		if err != nil {
			t.Fatal(err)
		}
		flushers := raftlog.NewFlushers(0, state, raftlog.Events{Full: func(error) { full = true }})
		k := newSnapshotWriter(Config{Log: log, Host: host, Flushers: flushers, Logger: slog.New(slog.DiscardHandler)},
			newPendingSnapshots(log.LoadedSnapshot()), func(f task) bool { f(time.Time{}); return true }, nil)
		failure := c.failure
		keys := snapshot.Sections{snapshot.KeyRunsTag: []byte("k")}
		k.pending.add(2, 1, Snapshot{Sections: keys, Body: prefix.Manifest{}, Prepare: func() error {
			if c.install {
				k.pending.reset(snapshot.Snapshot{Index: 9})
			}
			return failure
		}})
		k.startNext(0, 0)
		if log.HasSnapshot(3) || full != c.full || (len(host.reported) > 0) != (c.failure == corruption) {
			t.Fatalf("%+v: written = %v, full = %v, reported %v", c, log.HasSnapshot(3), full, host.reported)
		}
		failure = nil
		k.retry()
		if k.startNext(0, 0); log.HasSnapshot(3) != c.retry || k.pending.newest() != 0 {
			t.Fatalf("%+v: after the retry, written = %v and %d is pending", c, log.HasSnapshot(3), k.pending.newest())
		}
	}
}
