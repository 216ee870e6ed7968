package raftlog

import (
	"errors"
	"slices"
	"syscall"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

const corruptSegment = "groups/b/00000000000000000002.log"

// A leader overwrites the end of a log whose earlier entries are corrupt or unreadable. Only that
// group fails: nothing is acknowledged or removed, other groups continue, and the next startup
// reports the corruption.
func TestCorruptionFailsOnlyItsGroup(t *testing.T) {
	for _, unreadable := range []bool{false, true} {
		mem := newStateFS(t)
		failing := false
		fs := errfs.Wrap(mem, injectEachIf(func(op errfs.Op) error {
			if failing && op.Kind == errfs.OpRead && op.Path == corruptSegment {
				return syscall.EIO
			}
			return nil
		}))
		state := createState(t, fs)
		must(t, newLog(t, mem, state, 1).Close())
		corrupt, _, err := OpenGroup(logConfig(fs, state, 1))
		must(t, err)
		healthy := newLog(t, mem, state, 2)
		f := NewFlushers(0, state, fatalIn(t))
		results, other := &collector{}, &collector{}
		w, beside := f.NewWriter(corrupt, results), f.NewWriter(healthy, other)
		submit := func(w *Writer, messages ...*pb.Message) {
			for _, m := range messages {
				if m == nil {
					w.Roll()
					continue
				}
				w.log.Staged(m.GetEntries())
				w.Submit(m)
			}
			for f.Step() {
			}
		}
		first := entry(2, 2, nil)
		submit(beside, storageAppend(2, uint64(logReplica), 2, first))
		submit(w, storageAppend(2, uint64(logReplica), 2, first), storageAppend(0, 0, 3, entry(3, 2, storedBatch(0, 2, "a"))), nil,
			storageAppend(0, 0, 4, entry(4, 2, storedBatch(1, 2, "b"))))
		if failing = unreadable; !unreadable {
			file, err := mem.Open(corruptSegment)
			must(t, err)
			must(t, file.WriteVAt([][]byte{{0xff, 0xff}}, seglog.HeaderBytes+20))
			must(t, file.Close())
		}
		submit(w, storageAppend(3, 0, 33, entry(3, 3, nil)))
		_, corruption := errors.AsType[*seglog.CorruptionError](results.failed)
		if !corruption || !IsCorruption(results.failed) || !slices.Equal(results.acked, []uint64{2, 3, 4}) {
			t.Fatalf("unreadable %t: sink = %v, err = %v; want acks 2 to 4 and corruption", unreadable, results, results.failed)
		}
		submit(w, storageAppend(4, 0, 34))
		submit(beside, storageAppend(0, 0, 3, entry(3, 2, storedBatch(0, 2, "c"))))
		if !slices.Equal(other.acked, []uint64{2, 3}) || other.failed != nil || len(results.acked) != 3 {
			t.Fatalf("healthy group: %v; corrupt group: %v", other, results)
		}
		w.Close()
		f.Close()
		must(t, corrupt.Close())
		must(t, healthy.Close())
		failing = false
		l, _, err := OpenGroup(logConfig(mem, state, 1))
		if unreadable { // the disk is readable again, so the truncation completes
			if must(t, err); l.Segments().LastIndex() != 2 {
				t.Fatalf("LastIndex = %d, want 2", l.Segments().LastIndex())
			}
			must(t, l.Close())
		} else if _, corruption := errors.AsType[*seglog.CorruptionError](err); !corruption {
			t.Fatalf("reopen = %v, want a *seglog.CorruptionError", err)
		}
	}
}

// A failed sync or write is fatal even together with corruption, and so is an unknown error.
func TestIsCorruptionExcludesFatalErrors(t *testing.T) {
	corruption := &seglog.CorruptionError{File: "f"}
	for err, want := range map[error]bool{
		corruption: true, &seglog.FormatError{}: true, &snapshot.CorruptionError{}: true, errors.Join(errors.New("flush"), corruption): true,
		errors.Join(vfs.ErrSync, corruption): false, vfs.ErrSync: false, syscall.EIO: false, &statefile.CorruptionError{}: false,
	} {
		if IsCorruption(err) != want {
			t.Errorf("%v: %t", err, !want)
		}
	}
}
