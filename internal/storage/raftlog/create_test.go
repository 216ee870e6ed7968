package raftlog

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// bulkDisk counts its syncs, and lets a test act around a bulk sync.
type bulkDisk struct {
	*memfs.FS
	dirSyncs   atomic.Int64
	held       chan struct{} // SyncDir waits until it is closed
	beforeBulk func() error
	creator    Creator
}

func (d *bulkDisk) SyncDir(dir string) error {
	d.dirSyncs.Add(1)
	<-d.held
	return d.FS.SyncDir(dir)
}

func (d *bulkDisk) BulkSync(dir string) func() error {
	return func() error {
		if err := d.beforeBulk(); err != nil {
			return err
		}
		return d.FS.BulkSync(dir)()
	}
}

const bulkGroups = maxSingleCreations + minBulkCreations

func bulkConfig(fsys vfs.FS, state *statefile.File, g raftid.Group) Config {
	return Config{
		FS: fsys, Dir: fmt.Sprint("data/groups/", g), State: state,
		Identity:        seglog.Identity{Group: g, Replica: 1<<32 | 1},
		InitialSnapshot: &snapshot.Snapshot{Group: g, Index: 1, Term: 1, Members: snapshot.Members{Voters: []uint64{1<<32 | 1}}, Body: []byte("state")},
	}
}

// createMany empties the disk and creates bulkGroups groups at once: the first ones alone, and the
// others in bulk.
func createMany(t *testing.T, d *bulkDisk) (logs [bulkGroups]*Log) {
	t.Helper()
	d.FS, d.held = memfs.New(), make(chan struct{})
	if d.creator.After == nil {
		d.creator.After = func(delay time.Duration, f func()) { time.AfterFunc(delay, f) }
	}
	must(t, errors.Join(d.MkdirAll("data/groups"), d.FS.BulkSync("")()))
	state, err := statefile.Create(d.FS, "data", statefile.NodeIdentity{Node: 1}, [16]byte{1})
	must(t, err)
	var all sync.WaitGroup
	for g := range logs {
		all.Go(func() {
			var err error
			if logs[g], err = d.creator.Create(bulkConfig(d, state, raftid.Group(g+1))); err != nil {
				t.Error(err)
			}
		})
		synctest.Wait()
	}
	close(d.held)
	all.Wait()
	return logs
}

// reopenAll opens the groups after a power loss, creating those without a record, and returns the
// number of those with one.
func reopenAll(t *testing.T, fsys *memfs.FS) (recorded int) {
	t.Helper()
	state, _, err := statefile.Open(fsys, "data", [16]byte{2})
	must(t, err)
	for g := range raftid.Group(bulkGroups) {
		cfg := bulkConfig(fsys, state, g+1)
		if state.HasReplica(g + 1) {
			recorded++
		} else {
			must(t, CreateGroup(cfg, *cfg.InitialSnapshot))
		}
		if _, report, err := OpenGroup(cfg); err != nil || len(report.CorruptSnapshots)+len(report.RebuiltIndexes) > 0 {
			t.Fatalf("group %d: OpenGroup() = %+v, %v", g+1, report, err)
		}
	}
	return recorded
}

func TestBulkCreationSurvivesPowerLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rng := rand.New(rand.NewPCG(1, 1))
		var beforeSync *memfs.FS
		d := &bulkDisk{}
		d.beforeBulk = func() error {
			beforeSync = d.CrashClone(50, rng)
			return nil
		}
		logs := createMany(t, d)
		if syncs := d.dirSyncs.Load(); syncs > 4*maxSingleCreations {
			t.Errorf("%d directory syncs, want only those of the first %d groups", syncs, maxSingleCreations)
		}
		if recorded := reopenAll(t, beforeSync); recorded != 0 {
			t.Errorf("%d groups were recorded before their files were durable", recorded)
		}
		if recorded := reopenAll(t, d.CrashClone(0, rng)); recorded != bulkGroups {
			t.Errorf("%d of %d groups survived", recorded, bulkGroups)
		}

		created := logs[bulkGroups-1]
		opened, _, err := OpenGroup(created.cfg)
		must(t, err)
		if opened.segments, opened.prefix = created.segments, created.prefix; created.prefix == nil || !reflect.DeepEqual(created, opened) {
			t.Errorf("log from a bulk creation = %+v, want %+v as from OpenGroup", created, opened)
		}
	})
}

func TestFailedBulkSyncFallsBackToSingleSyncs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &bulkDisk{beforeBulk: func() error { return errors.New("I/O error in another program's file") }}
		createMany(t, d)
		if recorded := reopenAll(t, d.CrashClone(0, rand.New(rand.NewPCG(1, 1)))); recorded != bulkGroups {
			t.Errorf("%d of %d groups survived", recorded, bulkGroups)
		}
	})
}

// A sync of the file system can wait minutes for the data of another program.
func TestSlowBulkSyncIsAbandonedAndPausesBulkCreation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var syncs atomic.Int64
		d := &bulkDisk{beforeBulk: func() error {
			if syncs.Add(1) > 1 {
				return nil
			}
			time.Sleep(time.Minute)
			return errors.New("nobody waits for this result")
		}}
		start := time.Now()
		for _, step := range []struct {
			at, takes time.Duration
			syncs     int64
		}{
			{0, bulkSyncTimeout, 1},
			{time.Minute - time.Second, 0, 1},
			{time.Minute + bulkPause - time.Second, 0, 1},
			{time.Minute + bulkPause + time.Second, 0, 2},
		} {
			time.Sleep(step.at - time.Since(start))
			createMany(t, d)
			if took := time.Since(start) - step.at; took != step.takes || syncs.Load() != step.syncs {
				t.Errorf("creation at %v took %v, with %d bulk syncs so far; want %+v", step.at, took, syncs.Load(), step)
			}
			if recorded := reopenAll(t, d.CrashClone(0, rand.New(rand.NewPCG(1, 1)))); recorded != bulkGroups {
				t.Errorf("creation at %v: %d of %d groups survived", step.at, recorded, bulkGroups)
			}
		}
	})
}
