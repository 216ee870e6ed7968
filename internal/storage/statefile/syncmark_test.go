package statefile

import (
	"bytes"
	"errors"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

var syncMarkPath = filepath.Join(stateDir, syncMarkName)

// exceptSyncMark spares the sync mark, whose errors are not reported.
type exceptSyncMark struct{ errfs.Injector }

func (i exceptSyncMark) Inject(op errfs.Op) error {
	if op.Path == syncMarkPath {
		return nil
	}
	return i.Injector.Inject(op)
}

// Two votes share the last sync, and the first is lost without a reboot. That is corruption only if
// the sync succeeded, or if the writer kept no sync mark. Read agrees with Open.
func TestLostVoteIsCorruptionOnlyIfSynced(t *testing.T) {
	failSync := func(t *testing.T, mem *memfs.FS, s *File) {
		mem.FailSync(syscall.EIO)
		if err := s.Sync(Position(s.written)); !errors.Is(err, vfs.ErrSync) {
			t.Fatalf("Sync = %v, want ErrSync", err)
		}
	}
	for _, c := range []struct {
		name    string
		end     func(t *testing.T, mem *memfs.FS, s *File)
		corrupt bool
	}{
		{name: "failed sync", end: failSync, corrupt: false},
		{name: "killed before the sync returns", end: func(*testing.T, *memfs.FS, *File) {}, corrupt: false},
		{name: "failed sync and lost mark", end: func(t *testing.T, mem *memfs.FS, s *File) {
			failSync(t, mem, s)
			vfstest.Overwrite(t, mem, syncMarkPath, 0, make([]byte, syncMarkSize))
		}, corrupt: false},
		{name: "synced", end: func(t *testing.T, _ *memfs.FS, s *File) { must(t, s.Sync(Position(s.written))) }, corrupt: true},
		{name: "synced by the next start", end: func(t *testing.T, mem *memfs.FS, s *File) {
			failSync(t, mem, s)
			openState(t, mem, boot1)
		}, corrupt: true},
		{name: "no mark", end: func(t *testing.T, mem *memfs.FS, _ *File) { must(t, mem.Remove(syncMarkPath)) }, corrupt: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			mem := vfstest.NewDisk(t, stateDir)
			s := createState(t, mem)
			must(t, errors.Join(s.CreateReplica(1, 70, 1), s.CreateReplica(2, 70, 1)))
			first := s.end
			for g := raftid.Group(1); g <= 2; g++ {
				_, err := s.SetVote(g, 2, 70)
				must(t, err)
			}
			c.end(t, mem, s)
			mem = mem.KillClone()
			vfstest.Overwrite(t, mem, s.name, first, make([]byte, recordSize(recordVote)))
			for _, open := range []func(vfs.FS, string, [16]byte) (*File, Report, error){Read, Open} {
				s, _, err := open(mem, stateDir, boot1)
				if _, corrupt := errors.AsType[*CorruptionError](err); corrupt != c.corrupt {
					t.Fatalf("err = %v, want corruption: %v", err, c.corrupt)
				}
				if !c.corrupt {
					must(t, err)
					wantGroup(t, s, 2, GroupState{Replica: 70, Live: true, Term: 1})
				}
			}
		})
	}
}

// A disk that rejects the sync mark still stores votes.
func TestSyncSucceedsWithoutMark(t *testing.T) {
	for _, failure := range []errfs.Injector{errfs.EIO, errfs.On(errfs.OpWrite, errfs.ShortWrite(7, syscall.ENOSPC))} {
		mem := vfstest.NewDisk(t, stateDir)
		s := createState(t, errfs.Wrap(mem, errfs.PathSuffix(syncMarkName, failure)))
		must(t, s.CreateReplica(1, 70, 1))
		synced(t, s)(s.SetVote(1, 2, 70))
		s, _ = openState(t, mem.KillClone(), boot1)
		wantGroup(t, s, 1, GroupState{Replica: 70, Live: true, Term: 2, Vote: 70})
	}
}

// FuzzSyncMark checks that only the encoding of a sequence is read as that sequence.
func FuzzSyncMark(f *testing.F) {
	f.Add(encodeSyncMark(9))
	f.Add(make([]byte, syncMarkSize))
	f.Fuzz(func(t *testing.T, b []byte) {
		if sequence := parseSyncMark(b); sequence != 0 && !bytes.Equal(b, encodeSyncMark(sequence)) {
			t.Fatalf("%x was read as sequence %d", b, sequence)
		}
	})
}
