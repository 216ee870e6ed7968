package node

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/admin"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// Names in the data directory.
const lockName, groupsName, peersName, orderName = "LOCK", "groups", "peers", "recovery"

// replicaOn returns the first replica ID of a node.
func replicaOn(node int32) seglog.ReplicaID {
	return metadata.ReplicaID(node, metadata.FirstIncarnation)
}

// advance lets virtual time pass and waits until all goroutines are idle.
func advance(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// diskFiller uses up disk space.
type diskFiller struct {
	mem     *memfs.FS
	foreign []string // the files that it has created
}

// fill allocates all free space except left bytes, as another program would.
func (w *diskFiller) fill(t *testing.T, left int64) {
	t.Helper()
	free, _, err := w.mem.Space("/")
	if err != nil {
		t.Fatal(err)
	}
	name := fmt.Sprint("foreign-", len(w.foreign))
	w.foreign = append(w.foreign, name)
	file, err := w.mem.Create(name)
	if err == nil {
		err = errors.Join(file.Allocate(free-left), file.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
}

// clear removes the files of fill.
func (w *diskFiller) clear(t *testing.T) {
	t.Helper()
	for _, name := range w.foreign {
		if err := w.mem.Remove(name); err != nil {
			t.Fatal(err)
		}
	}
	w.foreign = nil
}

func offlineEnv(fs vfs.FS, boot byte) offline.Env { return offline.Env{FS: fs, Boot: [16]byte{boot}} }

func dirOn(fs vfs.FS, boot byte) *datadir.Dir {
	return &datadir.Dir{
		FS: fs, Path: config.Dir, Boot: [16]byte{boot},
		SegmentBytes: config.Settings.SegmentBytes, SegmentEntries: config.Settings.SegmentEntries,
	}
}

// replayedDir opens the directory of a stopped node for writing. The caller must close it.
func replayedDir(t *testing.T, fs vfs.FS, boot byte) *datadir.Dir {
	t.Helper()
	d := dirOn(fs, boot)
	_, err := d.OpenState()
	mustSucceed(t, err)
	d.State.Claim()
	_, err = raftlog.ReplayWAL(d.State, d.GroupDir)
	mustSucceed(t, err)
	return d
}

func adminOf(n *Node) *admin.Admin { return adminThrough(n, n) }

// adminThrough returns an Admin that sees n through a wrapper.
func adminThrough(wrapper admin.Node, n *Node) *admin.Admin {
	return admin.New(wrapper, admin.Config{
		PeerAddress: n.cfg.PeerAddress, Settings: n.cfg.Settings, Random: n.env.Random, Logger: n.env.Logger,
	})
}

// openWithMover opens a node and runs its mover, as a broker does.
func openWithMover(ctx context.Context, env Env, cfg Config) (*Node, error) {
	n, err := Open(ctx, env, cfg)
	if err == nil && cfg.PeerListener != nil {
		n.tasks.Go(func() { adminOf(n).RunMover(n.running) })
	}
	return n, err
}
