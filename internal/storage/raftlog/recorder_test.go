package raftlog

import (
	"errors"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// A recovery point scheduled while an older one hits a full disk is not replaced by it.
func TestRetriedRecoveryPointDoesNotReplaceNewer(t *testing.T) {
	mem := newStateFS(t)
	full := true
	m := recorder{pending: map[raftid.Group]seglog.RecoveryPoint{}, nonEmpty: make(chan struct{}, 1)}
	m.state = createState(t, errfs.Wrap(mem, injectEachIf(func(op errfs.Op) error {
		if op.Kind != errfs.OpWrite || op.Off < 500 || !full {
			return nil
		}
		m.schedule(2, seglog.RecoveryPoint{Index: 9, Segment: 2, Position: 900})
		return syscall.ENOSPC
	})))
	for g := range raftid.Group(3) {
		must(t, m.state.CreateReplica(g, 70, 1))
	}
	for g := range raftid.Group(3) {
		m.schedule(g, seglog.RecoveryPoint{Index: 5, Segment: 2, Position: 500})
	}
	must(t, m.write())
	full = false
	must(t, m.write())
	for g, want := range []raftid.Index{5, 5, 9} {
		if s, _ := m.state.Group(raftid.Group(g)); s.RecoveryPoint.Index != want {
			t.Errorf("group %d: unexpected recovery point %+v", g, s.RecoveryPoint)
		}
	}
}

// A full disk is not fatal for recovery points.
func TestRecoveryPointsWaitForDiskSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := newStateFS(t)
		var full atomic.Bool
		fs := errfs.Wrap(mem, injectEachIf(func(op errfs.Op) error {
			if full.Load() && op.Kind == errfs.OpWrite && strings.Contains(op.Path, statePrefix) {
				return syscall.ENOSPC
			}
			return nil
		}))
		state := createState(t, fs)
		f := NewFlushers(1, state, fatalIn(t))
		defer f.Close()
		var writers []*Writer
		for g := range raftid.Group(3) {
			w := f.NewWriter(newLog(t, fs, state, g), sink{func([]*pb.Message) {}, func(err error) { t.Error(err) }})
			w.Submit(storageAppend(2, uint64(logReplica), 2, entry(2, 2, nil)))
			writers = append(writers, w)
		}
		synctest.Wait()
		full.Store(true)
		writers[0].Submit(storageAppend(0, 0, 3, entry(3, 2, storedBatch(0, 2, "x"))))
		synctest.Wait()
		// makes this flush write the recovery point itself
		writers[1].uncoveredBytes = recoveryPointBytes
		writers[1].Submit(storageAppend(0, 0, 3, entry(3, 2, storedBatch(0, 2, "x"))))
		time.Sleep(10 * recorderInterval) // virtual time
		full.Store(false)
		time.Sleep(2 * recorderInterval)
		synctest.Wait()
		for g, want := range []raftid.Index{3, 3, 2} {
			if s, _ := state.Group(raftid.Group(g)); s.RecoveryPoint.Index != want {
				t.Errorf("group %d: unexpected recovery point %+v", g, s.RecoveryPoint)
			}
		}
	})
}

// The last record has no successor to prove it. The sync mark does, after a power loss too once the
// recorder has run.
func TestCorruptLastRecordIsNoTornTail(t *testing.T) {
	mem := newStateFS(t)
	s := createState(t, mem)
	must(t, errors.Join(s.CreateReplica(1, 70, 1), mem.SyncDir(stateDir)))
	_, before := stateContent(t, mem)
	synced(t, s)(s.SetVote(1, 2, 70))
	killed := mem.KillClone()
	NewFlushers(0, s, Events{}).WriteRecoveryPoints()
	for boot, disk := range map[[16]byte]*memfs.FS{boot1: killed, boot2: mem.CrashClone(0, nil)} {
		flipByte(t, disk, firstStatePath, int64(len(before))+stateHeaderBytes)
		_, _, err := statefile.Open(disk, stateDir, boot)
		if _, corrupt := errors.AsType[*statefile.CorruptionError](err); !corrupt {
			t.Errorf("boot %x: err = %v, want a *statefile.CorruptionError", boot, err)
		}
	}
}
