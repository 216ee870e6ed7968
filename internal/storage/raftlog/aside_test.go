package raftlog

import (
	"errors"
	"io/fs"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

const asideDir = "groups/aside"

// contentOf returns the files of a directory by name.
func contentOf(t *testing.T, disk vfs.FS, dir string) map[string]string {
	t.Helper()
	names, err := disk.List(dir)
	must(t, err)
	content := map[string]string{}
	for _, name := range names {
		file, err := disk.Open(filepath.Join(dir, name))
		must(t, err)
		size, err := file.Size()
		must(t, err)
		b := make([]byte, size)
		if size > 0 {
			_, err = file.ReadAt(b, 0)
		}
		must(t, errors.Join(err, file.Close()))
		content[name] = string(b)
	}
	return content
}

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
	want := contentOf(t, mem, old.Dir)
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
		if state.HasReplica(1) && known.Replica == old.Identity.Replica && !maps.Equal(contentOf(t, disk, old.Dir), want) {
			t.Fatal("the old replica would open without some of its files")
		}
		l, _, err := OpenGroup(replaceReplica(t, disk, state, snap))
		must(t, err)
		must(t, l.Close())
		if got := contentOf(t, disk, asideDir); !maps.Equal(got, want) {
			t.Fatalf("%d files were set aside, want the %d of the old replica, unchanged", len(got), len(want))
		}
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
