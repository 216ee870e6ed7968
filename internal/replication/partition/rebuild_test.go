package partition

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"path/filepath"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// rebuilt is the state that a naive replay of a log produces.
type rebuilt struct {
	table          *dedupe.Table
	logStart, next batch.Offset
	index          raftid.Index
	term           batch.Term
}

// rebuildFrom starts a replay at a snapshot.
func rebuildFrom(t testing.TB, b snapshot.Snapshot) *rebuilt {
	t.Helper()
	table, err := dedupe.Parse(b.Body)
	must(t, err)
	return &rebuilt{table: table, logStart: b.LogStart, next: b.NextOffset, index: b.Index, term: b.Term}
}

func (r *rebuilt) visit(index raftid.Index, e seglog.Entry, h batch.Header) error {
	if index != r.index+1 {
		return fmt.Errorf("entry %d after %d", index, r.index)
	}
	r.index, r.term = index, e.Term
	var number uint64
	if len(e.Data) >= 8 {
		number = binary.BigEndian.Uint64(e.Data)
	}
	switch e.Kind {
	case seglog.KindBatch:
		if h.BaseOffset != r.next {
			return fmt.Errorf("batch at offset %d, expected %d", h.BaseOffset, r.next)
		}
		if d := r.table.Decide(h.Identity()); d.Outcome != dedupe.Append {
			return fmt.Errorf("batch at offset %d: %v, %v", h.BaseOffset, d.Outcome, d.Reason)
		}
		r.table.Record(h.Identity(), h.BaseOffset, 0)
		r.next = h.NextOffset()
	case seglog.KindClock:
		r.table.SetClock(int64(number))
	case seglog.KindExpire, seglog.KindEvict:
		var list []dedupe.ExpiredProducer
		for at := 4; at < len(e.Data); at += 14 {
			list = append(list, dedupe.ExpiredProducer{
				ID:           batch.ProducerID(binary.BigEndian.Uint64(e.Data[at:])),
				Epoch:        batch.Epoch(binary.BigEndian.Uint16(e.Data[at+8:])),
				NextSequence: batch.Sequence(binary.BigEndian.Uint32(e.Data[at+10:])),
			})
		}
		r.table.Expire(list)
	case seglog.KindDigests:
		list, err := dedupe.ParseDigests(e.Data)
		if err != nil {
			return err
		}
		r.table.KeepDigests(list)
	case seglog.KindLogStart:
		r.logStart = max(r.logStart, batch.Offset(number))
	case seglog.KindEmpty, seglog.KindAppendTime:
	default:
		return fmt.Errorf("entry %d of kind %d", index, e.Kind)
	}
	return r.table.Check()
}

// differs describes how the state differs from the snapshot b, or returns "".
func (r *rebuilt) differs(b snapshot.Snapshot) string {
	if r.index != b.Index || r.term != b.Term || r.logStart != b.LogStart || r.next != b.NextOffset {
		return fmt.Sprintf("snapshot has index %d term %d log start %d next offset %d, replay has %d %d %d %d",
			b.Index, b.Term, b.LogStart, b.NextOffset, r.index, r.term, r.logStart, r.next)
	}
	if want := r.table.AppendTo(nil); !bytes.Equal(want, b.Body) {
		return fmt.Sprintf("snapshot at index %d has table\n%x, replay has\n%x", b.Index, b.Body, want)
	}
	return ""
}

// rebuild replays a closed partition's log from its oldest snapshot, and compares each later
// snapshot with the replay.
func rebuild(t testing.TB, fsys vfs.FS) *rebuilt {
	t.Helper()
	cfg := stackConfig(fsys, nil, true)
	snapshots := map[raftid.Index]snapshot.Snapshot{}
	indexes, err := snapshot.List(fsys, cfg.Dir)
	must(t, err)
	for _, index := range indexes {
		b, err := snapshot.Read(fsys, filepath.Join(cfg.Dir, fmt.Sprintf("%020d.base", index+1)), sections.Schema)
		must(t, err)
		snapshots[index] = b
	}
	r := rebuildFrom(t, snapshots[indexes[0]])
	compared := 1
	log, _, err := seglog.Open(seglog.Config{FS: fsys, Dir: cfg.Dir, Identity: cfg.Identity}, seglog.OpenOptions{
		SameBoot: true,
		Visit: func(index raftid.Index, e seglog.Entry, h batch.Header) error {
			if b, is := snapshots[index-1]; is && index-1 != indexes[0] {
				compared++
				if d := r.differs(b); d != "" {
					t.Error(d)
				}
			}
			return r.visit(index, e, h)
		},
	})
	must(t, err)
	must(t, log.Close())
	if last := indexes[len(indexes)-1]; last == r.index && last != indexes[0] {
		compared++
		if d := r.differs(snapshots[last]); d != "" {
			t.Error(d)
		}
	}
	if compared != len(indexes) {
		t.Errorf("only %d of the snapshots %v are inside the log, which ends at %d", compared, indexes, r.index)
	}
	return r
}

// snapshot returns the state of a closed partition as a snapshot.
func (s *stack) snapshot() snapshot.Snapshot {
	p := s.partition.sm
	return snapshot.Snapshot{
		Index:      p.raft.Applied(),
		Term:       p.raft.Term(), // a ready leader has applied an entry of its own term
		LogStart:   p.logStart,
		NextOffset: p.highWatermark,
		Body:       p.table.AppendTo(nil),
	}
}

// checkRebuilt checks that a closed partition's state equals a replay of its log.
func checkRebuilt(t testing.TB, s *stack) {
	t.Helper()
	if d := rebuild(t, s.fs).differs(s.snapshot()); d != "" {
		t.Error(d)
	}
}
