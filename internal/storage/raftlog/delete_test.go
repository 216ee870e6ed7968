package raftlog

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// diskWithGroups returns a disk with the closed groups 0 to last.
func diskWithGroups(t *testing.T, last raftid.Group) *memfs.FS {
	t.Helper()
	mem := newStateFS(t)
	state := createState(t, mem)
	for g := range last + 1 {
		must(t, newLog(t, mem, state, g).Close())
	}
	must(t, errors.Join(state.Close(), mem.SyncDir(".")))
	return mem
}

// configsUpTo returns the configurations of groups 1 to last.
func configsUpTo(disk vfs.FS, state *statefile.File, last raftid.Group) (configs []Config) {
	for g := range last {
		configs = append(configs, logConfig(disk, state, g+1))
	}
	return configs
}

func TestDeleteGroupsSharesSyncs(t *testing.T) {
	syncs := 0
	disk := errfs.Wrap(diskWithGroups(t, 20), hook(func(op errfs.Op) {
		if op.Kind == errfs.OpSyncData || op.Kind == errfs.OpSyncDir {
			syncs++
		}
	}))
	state, _ := openState(t, disk, boot1)
	syncs = 0
	must(t, errors.Join(DeleteGroups(t.Context(), configsUpTo(disk, state, 20))...))
	if left, _ := disk.List("groups"); syncs != 3 || len(left) != 1 {
		t.Errorf("%d syncs and directories %v, want 3 syncs and only group 0", syncs, left)
	}
}

// A group that fails, or is not reached before ctx ends, keeps its intent. The others are deleted.
func TestDeleteGroupsReportsEachGroup(t *testing.T) {
	disk := errfs.Wrap(diskWithGroups(t, 4), injectEachIf(func(op errfs.Op) error {
		if op.Kind == errfs.OpRemove && strings.HasPrefix(op.Path, logConfig(nil, nil, 2).Dir) {
			return fs.ErrPermission
		}
		return nil
	}))
	state, _ := openState(t, disk, boot1)
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	configs := configsUpTo(disk, state, 4)
	errs := append(DeleteGroups(t.Context(), configs[:3]), DeleteGroups(canceled, configs[3:])...)
	for i, want := range []error{nil, fs.ErrPermission, nil, context.Canceled} {
		if !errors.Is(errs[i], want) {
			t.Errorf("group %d: error %v, want %v", i+1, errs[i], want)
		}
		state.ReleaseTombstone(raftid.Group(i + 1))
	}
	forceRewrite(t, disk, state)
	if got := deleting(state); !slices.Equal(got, []raftid.Group{2, 4}) || len(state.Groups()) != 3 {
		t.Errorf("deleting %v of groups %v, want 2 and 4 of 0, 2 and 4", got, state.Groups())
	}
}

// A crash before any operation of a batch deletion and of the rewrite that drops its tombstones
// leaves each group intact or with an intent or without files. Unless all are intact, the record
// that was written before the deletion is durable.
func TestDeleteGroupsAndDropTombstonesEveryCrash(t *testing.T) {
	const last, commit = 3, 7
	mem := diskWithGroups(t, last)
	rng := rand.New(rand.NewPCG(1, 2))
	dropped := false
	check := func(disk *memfs.FS, boot [16]byte, op errfs.Op) {
		state, _ := openState(t, disk, boot)
		configs := configsUpTo(disk, state, last)
		for _, cfg := range configs {
			g := cfg.Identity.Group
			if state.HasReplica(g) {
				l, _, err := OpenGroup(cfg)
				must(t, err)
				must(t, l.Close())
				continue
			}
			if other, _ := state.Group(0); other.Commit != commit {
				t.Fatalf("before %v: group %d is deleted, but the earlier record is lost", op, g)
			}
			known, exists := state.Group(g)
			if _, err := disk.List(cfg.Dir); !known.Live && !errors.Is(err, fs.ErrNotExist) {
				t.Fatalf("before %v: group %d is deleted, but its directory exists", op, g)
			}
			dropped = dropped || !exists
		}
		must(t, errors.Join(DeleteGroups(t.Context(), configs)...))
		if left, _ := disk.List("groups"); len(left) != 1 || len(deleting(state)) > 0 {
			t.Fatalf("before %v: directories %v and intents %v are left", op, left, deleting(state))
		}
	}
	var mu sync.Mutex
	var checks []func()
	crash := func(op errfs.Op) {
		mu.Lock()
		defer mu.Unlock()
		for _, percent := range []int{0, 30, 70, 100} {
			disk := mem.CrashClone(percent, rng)
			checks = append(checks, func() { check(disk, boot2, op) })
		}
		disk := mem.KillClone()
		checks = append(checks, func() { check(disk, boot1, op) })
	}
	disk := errfs.Wrap(mem, hook(crash))
	state, _ := openState(t, disk, boot1)
	_, err := state.SetCommit(0, commit)
	must(t, err)
	must(t, errors.Join(DeleteGroups(t.Context(), configsUpTo(disk, state, last))...))
	for g := range raftid.Group(last + 1) {
		state.ReleaseTombstone(g) // group 0 is live and stays
	}
	forceRewrite(t, mem, state)
	// a late recovery point is ignored
	_, err = state.SetRecoveryPoint(1, seglog.RecoveryPoint{Index: 2, Segment: 2})
	must(t, err)
	crash(errfs.Op{Path: "the end"})
	for _, check := range checks {
		check()
	}
	if got := state.Groups(); !dropped || !slices.Equal(got, []raftid.Group{0}) {
		t.Errorf("groups = %v, dropped on disk = %t; want only group 0", got, dropped)
	}
}

const asideDir = "groups/aside"

// replaceReplica gives group 1 its next replica ID, from wherever an earlier attempt has stopped.
func replaceReplica(t *testing.T, disk vfs.FS, state *statefile.File, snap snapshot.Snapshot) Config {
	t.Helper()
	cfg := logConfig(disk, state, 1)
	if known, _ := state.Group(1); known.Live && known.Replica == cfg.Identity.Replica {
		must(t, SetAside(cfg, asideDir))
	}
	if cfg.Identity.Replica++; !state.HasReplica(1) {
		must(t, CreateGroup(cfg, snap))
	}
	return cfg
}

// After a crash before any operation of a replacement, the old replica is either intact or never
// opens again. Completing the replacement leaves all of its files, unchanged, in the other directory.
func TestSetAsideEveryCrash(t *testing.T) {
	mem := diskWithGroups(t, 1)
	old := logConfig(mem, nil, 1)
	want := filesOf(t, mem, old.Dir)
	snap, err := readGroupSnapshot(old, 1)
	must(t, err)
	rng := rand.New(rand.NewPCG(1, 2))
	crashes := map[*memfs.FS][16]byte{}
	disk := errfs.Wrap(mem, hook(func(errfs.Op) {
		for _, percent := range []int{0, 30, 70, 100} {
			crashes[mem.CrashClone(percent, rng)] = boot2
		}
		crashes[mem.KillClone()] = boot1
	}))
	state, _ := openState(t, disk, boot1)
	replaceReplica(t, disk, state, snap)

	for disk, boot := range maps.Clone(crashes) {
		state, _ := openState(t, disk, boot)
		known, _ := state.Group(1)
		if state.HasReplica(1) && known.Replica == old.Identity.Replica && !maps.Equal(filesOf(t, disk, old.Dir), want) {
			t.Fatal("the old replica would open without some of its files")
		}
		l, _, err := OpenGroup(replaceReplica(t, disk, state, snap))
		must(t, err)
		must(t, l.Close())
		if got := filesOf(t, disk, asideDir); !maps.Equal(got, want) {
			t.Fatalf("%d files were set aside, want the %d of the old replica, unchanged", len(got), len(want))
		}
	}
}

// A directory may hold a move of single files that was interrupted after any of them.
func TestSetAsideContinuesAMoveOfSingleFiles(t *testing.T) {
	disk := diskWithGroups(t, 1)
	state, _ := openState(t, disk, boot1)
	cfg := logConfig(disk, state, 1)
	want := filesOf(t, disk, cfg.Dir)
	must(t, state.Begin(statefile.Intent{Kind: statefile.IntentSetAside}, 1))
	must(t, disk.MkdirAll(asideDir))
	moved := slices.Min(slices.Collect(maps.Keys(want)))
	must(t, disk.Rename(filepath.Join(cfg.Dir, moved), filepath.Join(asideDir, moved)))

	must(t, SetAside(cfg, asideDir))
	if got := filesOf(t, disk, asideDir); !maps.Equal(got, want) || state.Recorded(1).Live {
		t.Errorf("%d files were set aside, want %d and a tombstone", len(got), len(want))
	}
}

// A deletion takes over from an interrupted SetAside, and SetAside completes a deletion.
func TestSetAsideAndDeleteCompleteEachOther(t *testing.T) {
	disk := diskWithGroups(t, 2)
	state, _ := openState(t, disk, boot1)
	configs := configsUpTo(disk, state, 2)
	must(t, state.Begin(statefile.Intent{Kind: statefile.IntentSetAside}, 1))
	must(t, state.Begin(statefile.Intent{Kind: statefile.IntentDelete}, 2))
	forceRewrite(t, disk, state)
	if _, _, err := OpenGroup(configs[0]); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("opening a replica that is being set aside: %v, want fs.ErrNotExist", err)
	}
	must(t, errors.Join(DeleteGroups(t.Context(), configs[:1])[0], SetAside(configs[1], asideDir)))
	first, _ := state.Group(1)
	second, _ := state.Group(2)
	if left, _ := disk.List("groups"); len(left) != 1 || first.Live || second.Live {
		t.Errorf("directories %v, replicas %+v and %+v, want only group 0", left, first, second)
	}
}

// A replica may be replaced before its last recovery point is due.
func TestRecoveryPointDoesNotOutliveItsReplica(t *testing.T) {
	disk := newStateFS(t)
	state := createState(t, disk)
	l := newLog(t, disk, state, 1)
	snap, err := readGroupSnapshot(logConfig(disk, state, 1), 1)
	must(t, err)
	f := NewFlushers(0, state, fatalIn(t))
	w := f.NewWriter(l, sink{func([]*pb.Message) {}, func(err error) { t.Error(err) }})
	w.Submit(storageAppend(2, uint64(logReplica), 2, entry(2, 2, nil)))
	w.Close()
	must(t, l.Close())

	cfg := replaceReplica(t, disk, state, snap)
	f.WriteRecoveryPoints()
	l, _, err = OpenGroup(cfg)
	must(t, err)
	must(t, l.Close())
}
