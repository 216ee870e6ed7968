package raftlog

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

func deleteOne(cfg Config) error { return DeleteGroups(context.Background(), []Config{cfg})[0] }

// deleted checks that only the tombstone of group 1 remains.
func deleted(t testing.TB, disk *memfs.FS, state *statefile.File) {
	t.Helper()
	if _, err := disk.List(logConfig(disk, state, 1).Dir); !errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("List of the directory = %v, want fs.ErrNotExist", err)
	}
	wantGroup(t, state, 1, statefile.GroupState{Replica: logReplica})
	if len(deleting(state)) > 0 {
		t.Fatalf("pending deletions = %v, want none", deleting(state))
	}
	names, err := disk.List("groups/c")
	must(t, err)
	if len(names) == 0 {
		t.Fatal("another group lost its files")
	}
}

// twoGroups creates group 1, with several segments, and group 2.
func twoGroups(t testing.TB, mem *memfs.FS) *groupScript {
	t.Helper()
	c := builtGroup(t, mem, mem, 3)
	must(t, newLog(t, mem, c.cfg.State, 2).Close())
	must(t, c.close())
	return c
}

// The machine or the process crashes before each operation of a deletion. The group is intact, or
// has a pending intent that the next call completes. Once DeleteGroups returns, the deletion is
// durable.
func TestDeleteSurvivesEveryCrash(t *testing.T) {
	mem := newStateFS(t)
	c := twoGroups(t, mem)
	ended := false
	seen := map[string]bool{}
	check := func(disk *memfs.FS, boot [16]byte, op errfs.Op) {
		state, report := openState(t, disk, boot)
		cfg := c.cfg
		cfg.FS, cfg.State, cfg.SameBoot = disk, state, report.SameBoot
		known, _ := state.Group(1)
		switch pending := deleting(state); {
		case !known.Live:
			seen["deleted"] = true
		case ended:
			t.Fatalf("before %v: completed deletion was lost", op)
		case len(pending) == 0:
			seen["intact"] = true
			l, _, err := OpenGroup(cfg)
			must(t, err)
			c.checkLog(t, l)
			must(t, l.Close())
		case !slices.Equal(pending, []raftid.Group{1}):
			t.Fatalf("before %v: pending deletions = %v, want [1]", op, pending)
		default:
			seen["unfinished"] = true
			if _, _, err := OpenGroup(cfg); !errors.Is(err, fs.ErrNotExist) {
				t.Fatalf("before %v: OpenGroup during deletion = %v, want fs.ErrNotExist", op, err)
			}
			if i := InspectForTest(cfg); i.PendingIntent != "delete" {
				t.Fatalf("before %v: Inspect = %+v, want a pending delete", op, i)
			}
		}
		must(t, deleteOne(cfg))
		deleted(t, disk, state)
		must(t, deleteOne(cfg)) // again
		must(t, state.Close())
		state, _ = openState(t, disk.CrashClone(0, nil), boot2)
		deleted(t, disk, state)
	}
	crashCheck := func(op errfs.Op) {
		for _, percent := range []int{0, 100, 30, 70} {
			check(mem.CrashClone(percent, c.crashRNG), boot2, op)
		}
		check(mem.KillClone(), boot1, op)
	}
	cfg := c.cfg
	cfg.FS = errfs.Wrap(mem, hook(crashCheck))
	cfg.State, _ = openState(t, cfg.FS, boot1)
	must(t, deleteOne(cfg))
	ended = true
	crashCheck(errfs.Op{Path: "the end"})
	if len(seen) != 3 {
		t.Fatalf("outcomes = %v, want all three", seen)
	}
}

// Each operation of a deletion fails. The call reports it, and a retry completes the deletion in
// the same process or the next.
func TestDeleteCanBeRetriedAfterEveryError(t *testing.T) {
	for _, failure := range []errfs.Injector{errfs.EIO, errfs.ENOSPC, errfs.ShortWrite(20, syscall.ENOSPC)} {
		for n := 0; ; n++ {
			mem := newStateFS(t)
			c := twoGroups(t, mem)
			injector := errfs.OnIndex(n, failure)
			armed := false
			cfg := c.cfg
			cfg.FS = errfs.Wrap(mem, injectEachIf(func(op errfs.Op) error {
				if armed {
					return exceptSyncMark{injector}.Inject(op)
				}
				return nil
			}))
			cfg.State, _ = openState(t, cfg.FS, boot1)
			armed = true
			err := deleteOne(cfg)
			if !injector.Reached() {
				must(t, err)
				if n < 12 {
					t.Fatalf("only %d operations", n)
				}
				break
			}
			if err == nil || !strings.Contains(err.Error(), "delete group 1") {
				t.Fatalf("%s: %v", injector, err)
			}
			if err = deleteOne(cfg); err == nil {
				deleted(t, mem, cfg.State)
			} else if errors.Is(err, vfs.ErrDiskFull) {
				t.Fatalf("%s, retry: %v", injector, err)
			}
			disk := mem.KillClone()
			cfg.FS = disk
			cfg.State, _ = openState(t, disk, boot1)
			must(t, deleteOne(cfg))
			deleted(t, disk, cfg.State)
		}
	}
}

// A group that was never fully created is deleted too, unless its directory holds entries.
func TestDeleteUnrecordedGroupOnlyIfEmpty(t *testing.T) {
	mem := newStateFS(t)
	state := createState(t, mem)
	cfg := logConfig(mem, state, 1)
	must(t, mem.MkdirAll("groups"))
	must(t, deleteOne(cfg)) // no directory
	must(t, mem.MkdirAll(cfg.Dir))
	for _, name := range []string{"00000000000000000002.log", "00000000000000000002.base", "00000000000000000002.base.tmp"} {
		writeFile(t, mem, cfg.Dir+"/"+name, []byte("half"))
	}
	must(t, deleteOne(cfg))
	if _, err := mem.List(cfg.Dir); !errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("List of the directory = %v, want fs.ErrNotExist", err)
	}
	must(t, mem.MkdirAll(cfg.Dir))
	writeFile(t, mem, cfg.Dir+"/00000000000000000002.log", make([]byte, seglog.HeaderBytes+1))
	if err := deleteOne(cfg); err == nil {
		t.Fatal("entries without a replica record were deleted")
	}
}

func TestRecoveryPointAfterDeletionIsIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := newStateFS(t)
		state := createState(t, mem)
		l := newLog(t, mem, state, 1)
		must(t, newLog(t, mem, state, 2).Close())
		f := NewFlushers(1, state, fatalIn(t))
		w := f.NewWriter(l, &collector{})
		w.Submit(storageAppend(2, uint64(logReplica), 2, entry(2, 2, nil)))
		w.Close()
		must(t, l.Close())
		must(t, deleteOne(logConfig(mem, state, 1)))
		f.Close() // writes the scheduled recovery points
		deleted(t, mem, state)
	})
}

// A crash during a truncation leaves an intent. The next startup executes it, and the entries are
// in neither the log nor the ring.
func TestTruncationIsFinishedAtOpen(t *testing.T) {
	for _, kept := range []int{1, 3, 5} {
		mem := newStateFS(t)
		c := builtGroup(t, mem, mem, 2)
		must(t, c.flush.recorder.write())
		from := c.log.snap.Index + raftid.Index(kept) + 8
		for c.last() < from+3 {
			must(t, c.write())
		}
		must(t, c.cfg.State.Begin(statefile.Intent{Kind: statefile.IntentTruncate, Index: from}, 1))
		must(t, c.log.Close())
		must(t, c.cfg.State.Close())
		must(t, c.open(boot1))
		c.states, c.acked = c.states[:from-1], from-1
		if last := c.checkLog(t, c.log); last != from-1 || len(c.log.ring) != int(last-c.log.applied) {
			t.Fatalf("after the truncation, the log ends at %d with %d entries in the ring", last, len(c.log.ring))
		}
		if known, _ := c.cfg.State.Group(1); known.RecoveryPoint.Index >= from {
			t.Fatalf("recovery point = %+v, want it below the truncation", known.RecoveryPoint)
		}
		if _, pending := c.cfg.State.Pending(1); pending {
			t.Fatal("intent is still pending")
		}
		must(t, c.log.truncateNow(from)) // beyond the end
		wantPanic(t, "truncation of applied entries", func() { _ = c.log.truncateNow(c.log.applied) })
		must(t, c.write())
		must(t, c.close())
	}
}

// CreateGroup hits a full disk at each operation and is retried as documented.
func TestCreateGroupCanBeRetriedAfterFullDisk(t *testing.T) {
	for _, fits := range []int{0, 50} {
		for n := 0; ; n++ {
			mem := newStateFS(t)
			must(t, mem.MkdirAll("groups"))
			must(t, mem.SyncDir("/"))
			injector := errfs.OnIndex(n, errfs.ShortWrite(fits, syscall.ENOSPC))
			armed := false
			fs := errfs.Wrap(mem, needsSpace{injectEachIf(func(op errfs.Op) error {
				if armed {
					return exceptSyncMark{injector}.Inject(op)
				}
				return nil
			})})
			state := createState(t, fs)
			armed = true
			cfg := logConfig(fs, state, 1)
			snap := snapshot.Snapshot{
				Cluster: cfg.Identity.Cluster, Group: 1, Index: 1, Term: 1,
				Members: snapshot.Members{Voters: []uint64{uint64(logReplica)}}, Body: []byte("body"),
			}
			err := CreateGroup(cfg, snap)
			armed = false
			if injector.Reached() && !errors.Is(err, vfs.ErrDiskFull) {
				t.Fatalf("%s: %v", injector, err)
			}
			if _, exists := state.Group(1); !exists {
				err = CreateGroup(cfg, snap)
				must(t, err)
			}
			l, _, err := OpenGroup(cfg)
			must(t, err)
			f := &Flushers{state: state, recorder: recorder{state: state, pending: map[raftid.Group]seglog.RecoveryPoint{}}}
			s := &collector{}
			must(t, f.NewWriter(l, s).flushNow([]*pb.Message{storageAppend(2, uint64(logReplica), 2, entry(2, 2, nil))}))
			must(t, l.Close())
			disk := mem.CrashClone(0, nil)
			cfg.State, _ = openState(t, disk, boot2)
			cfg.FS = disk
			l, _, err = OpenGroup(cfg)
			must(t, err)
			if last := l.segments.LastIndex(); last != 2 {
				t.Fatalf("%s: LastIndex = %d, want 2", injector, last)
			}
			must(t, l.Close())
			if !injector.Reached() {
				break
			}
		}
	}
}
