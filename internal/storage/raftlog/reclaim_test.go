package raftlog

import (
	"errors"
	"math/rand/v2"
	"strings"
	"syscall"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// reclaimable is a log of six segments without a log start entry. The last has no snapshot yet.
type reclaimable struct {
	*followerScript
	mem      *memfs.FS
	segments []seglog.SegmentInfo
	onOp     func(errfs.Op) error
}

func newReclaimable(t *testing.T) *reclaimable {
	t.Helper()
	r := &reclaimable{mem: newStateFS(t), onOp: func(errfs.Op) error { return nil }}
	r.followerScript = newFollowerScript(t, 1, r.mem, errfs.Wrap(r.mem, injectEachIf(func(op errfs.Op) error { return r.onOp(op) })))
	must(t, r.open(boot1))
	for len(r.log.Segments().Segments()) < 6 {
		r.appendBatch()
	}
	r.segments = r.log.Segments().Segments()
	for _, s := range r.segments[1:5] {
		must(t, r.log.AddSnapshot(r.snap(r.now, s.First-1)))
	}
	return r
}

func (r *reclaimable) appendBatch() {
	e := entry(uint64(r.now.last())+1, 1, storedBatch(r.now.at(r.now.last()).nextOffset, 1, strings.Repeat("x", 400)))
	r.now = r.now.with(e)
	r.log.Staged([]*pb.Entry{e})
	r.submit(nil, []*pb.Entry{e})
	for r.flush.Step() {
	}
}

// checkOpens checks that the log on a disk opens and has all entries from the segment at from on.
func (r *reclaimable) checkOpens(t *testing.T, disk *memfs.FS, boot [16]byte, from raftid.Index) {
	t.Helper()
	state, report := openState(t, disk, boot)
	cfg := r.cfg
	cfg.FS, cfg.State, cfg.SameBoot = disk, state, report.SameBoot
	log, _, err := OpenGroup(cfg)
	must(t, err)
	if s := log.Segments(); s.FirstIndex() > from || s.LastIndex() != r.now.last() {
		t.Fatalf("log has entries %d to %d, want at least %d to %d", s.FirstIndex(), s.LastIndex(), from, r.now.last())
	}
	_, err = log.Segments().Entry(log.Segments().FirstIndex())
	must(t, errors.Join(err, log.Close()))
}

func TestReclaimSurvivesCrashAtEveryOperation(t *testing.T) {
	r, rng := newReclaimable(t), rand.New(rand.NewPCG(1, 2))
	first := r.segments[2].First
	r.mem.SetCapacity(shedBelowBytes)
	r.onOp = func(errfs.Op) error {
		r.checkOpens(t, r.mem.KillClone(), boot1, first)
		for _, percent := range []int{0, 50, 50} {
			r.checkOpens(t, r.mem.CrashClone(percent, rng), boot2, first)
		}
		return nil
	}
	must(t, r.log.ShedIndexes(first))
	must(t, r.log.Reclaim(first))
	must(t, r.log.AddSnapshot(r.snap(r.now, r.segments[5].First-1))) // taken before the Reclaim
	if got := r.log.Segments().FirstIndex(); got != first {
		t.Fatalf("first index = %d, want %d", got, first)
	}
	// Each remaining snapshot can be the newest valid one.
	disk := r.mem.CrashClone(0, nil)
	for i := 5; i >= 2; i-- {
		r.checkOpens(t, disk, boot2, first)
		must(t, disk.Remove(snapshot.Path(r.cfg.Dir, r.segments[i].First-1)))
	}
	must(t, r.close())
}

func TestReclaimWithoutSpaceRemovesNothing(t *testing.T) {
	r := newReclaimable(t)
	first := r.segments[4].First
	free, total, err := r.mem.Space("/")
	must(t, err)
	r.mem.SetCapacity(total - free)
	if err := r.log.Reclaim(first); !errors.Is(err, vfs.ErrDiskFull) || r.log.Segments().FirstIndex() != 2 {
		t.Fatalf("Reclaim = %v, first index %d; want vfs.ErrDiskFull and 2", err, r.log.Segments().FirstIndex())
	}
	must(t, r.log.ShedIndexes(first))
	must(t, r.log.Reclaim(first))
	r.checkOpens(t, r.mem.CrashClone(0, nil), boot2, first)
	must(t, r.close())
}

// A vote that hit a full disk is in the table. A log that is reopened with it makes it durable.
func TestReopenSyncsInterruptedVote(t *testing.T) {
	r := newReclaimable(t)
	r.flush.WriteRecoveryPoints()
	must(t, r.log.Close())
	r.onOp = func(op errfs.Op) error {
		if op.Kind == errfs.OpWrite {
			return syscall.ENOSPC
		}
		return nil
	}
	if _, err := r.cfg.State.SetVote(1, 9, 70); !errors.Is(err, vfs.ErrDiskFull) {
		t.Fatalf("SetVote = %v, want vfs.ErrDiskFull", err)
	}
	if _, _, err := OpenGroup(r.cfg); !errors.Is(err, vfs.ErrDiskFull) {
		t.Fatalf("OpenGroup without space for the vote = %v, want vfs.ErrDiskFull", err)
	}
	r.onOp = func(errfs.Op) error { return nil }
	log, _, err := OpenGroup(r.cfg)
	must(t, err)
	crashed, _ := openState(t, r.mem.CrashClone(0, nil), boot2)
	if got, _ := crashed.Group(1); got.Term != 9 || got.Vote != 70 {
		t.Errorf("after a crash: term %d, vote %d; want 9 and 70", got.Term, got.Vote)
	}
	must(t, errors.Join(log.Close(), r.cfg.State.Close()))
}

// Votes share a sync. If the disk fills after the first is written, a log that is reopened finds
// that vote in the table and repeats it without a sync, so it must be durable.
func TestReopenAfterSharedVoteSyncHitFullDisk(t *testing.T) {
	r := newReclaimable(t)
	r.flush.WriteRecoveryPoints()
	must(t, r.cfg.State.CreateReplica(2, logReplica, 1))
	writes := 0
	r.onOp = func(op errfs.Op) error {
		if op.Kind != errfs.OpWrite {
			return nil
		}
		if writes++; writes > 1 {
			return syscall.ENOSPC
		}
		return nil
	}
	vote := []*pb.Message{storageAppend(9, 70, 0)}
	err := recordVotes(r.cfg.State, &Writer{log: r.log, flushing: vote}, &Writer{log: &Log{group: 2}, flushing: vote})
	if !errors.Is(err, vfs.ErrDiskFull) {
		t.Fatalf("recordVotes = %v, want vfs.ErrDiskFull", err)
	}
	r.onOp = func(errfs.Op) error { return nil }
	must(t, r.log.Close())
	log, _, err := OpenGroup(r.cfg)
	must(t, err)
	crashed, _ := openState(t, r.mem.CrashClone(0, nil), boot2)
	if got, _ := crashed.Group(1); got.Term != log.hard.GetTerm() || got.Vote != log.hard.GetVote() {
		t.Errorf("after a crash: term %d, vote %d; the reopened log had %v", got.Term, got.Vote, log.hard)
	}
	must(t, errors.Join(log.Close(), r.cfg.State.Close()))
}
