package raftlog

import (
	"errors"
	"strings"
	"syscall"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// parkedInstall is a replica with several segments and snapshots that receives a snapshot while the
// disk is full.
type parkedInstall struct {
	*followerScript
	mem       *memfs.FS
	snapshots []snapshot.Snapshot // one per later segment, ascending
	armed     bool                // the snapshot was submitted
	ended     bool                // the snapshot is installed
}

func newParkedInstall(t *testing.T, seed uint64, injector errfs.Injector) *parkedInstall {
	t.Helper()
	p := &parkedInstall{mem: newStateFS(t)}
	p.followerScript = newFollowerScript(t, seed, p.mem, errfs.Wrap(p.mem, injectEachIf(func(op errfs.Op) error {
		if !p.armed || p.ended {
			return nil
		}
		return injector.Inject(op)
	})))
	must(t, p.open(boot1))
	for len(p.log.Segments().Segments()) < 5 {
		must(t, p.write())
	}
	start := p.now.at(p.now.last()).nextOffset // everything may be dropped
	e := entry(uint64(p.now.last())+1, p.term, logStartAt(start))
	p.now = p.now.with(e)
	p.log.Staged([]*pb.Entry{e})
	p.submit(nil, []*pb.Entry{e})
	for p.flush.Step() {
	}
	p.applied = p.now.last()
	p.log.Applied(p.applied)
	for _, s := range p.log.Segments().Segments()[1:] {
		p.snapshots = append(p.snapshots, p.snap(p.now, s.First-1))
	}
	for _, b := range p.snapshots[:2] {
		must(t, p.log.AddSnapshot(b))
	}
	return p
}

// runBackgroundWork writes a snapshot and drops segments, as may happen at any time while the
// install waits for space.
func (p *parkedInstall) runBackgroundWork(t *testing.T, what int) {
	t.Helper()
	b := p.snapshots[min(what, len(p.snapshots)-1)]
	err := p.log.AddSnapshot(b)
	for errors.Is(err, vfs.ErrDiskFull) {
		err = p.log.AddSnapshot(b)
	}
	must(t, err)
	err = p.log.DropBefore(b.Index + 1)
	if err != nil && !strings.Contains(err.Error(), "no snapshot") && !errors.Is(err, syscall.ENOSPC) {
		t.Fatal(err)
	}
}

// install installs a snapshot and checks that it is durable when acknowledged and that the group
// opens.
func (p *parkedInstall) install(t *testing.T) {
	t.Helper()
	low := p.now.last()
	p.possible = []possible{{p.now, low}}
	installed := p.snapshot(p.applied)
	p.possible = append(p.possible, possible{p.now, installed.Index})
	p.armed = true
	p.submit(installed.ToRaft(), nil)
	for p.flush.Step() {
	}
	p.ended = true
	must(t, p.failed)
	p.possible = p.possible[1:]
	p.log.Restored(installed)
	if _, err := snapshot.Read(p.mem, snapshot.Path(p.cfg.Dir, installed.Index), testSchema); err != nil {
		t.Fatalf("acknowledged snapshot is not on disk: %v", err)
	}
	if _, err := p.log.Snapshot(); err != nil {
		t.Fatal(err)
	}
	p.checkDisk(t, p.mem.CrashClone(0, nil), boot2)
	p.checkDisk(t, p.mem.KillClone(), boot1)
	must(t, p.close())
}

// mayNeedSpace passes on only the operations that a full disk may reject without leaving its state
// unknown.
type mayNeedSpace struct{ errfs.Injector }

func (i mayNeedSpace) Inject(op errfs.Op) error {
	switch op.Kind {
	case errfs.OpCreate, errfs.OpWrite, errfs.OpRename, errfs.OpRemove:
		return i.Injector.Inject(op)
	}
	return nil
}

// The received snapshot is lost or corrupted while the install waits for space. It is written again
// before anything is removed.
func TestParkedInstallRewritesLostSnapshot(t *testing.T) {
	for name, corruptByte := range map[string]func(*testing.T, *parkedInstall, string){
		"lost": func(t *testing.T, p *parkedInstall, path string) { must(t, p.mem.Remove(path)) },
		"corrupt": func(t *testing.T, p *parkedInstall, path string) {
			file, err := p.mem.Open(path)
			must(t, err)
			must(t, file.WriteVAt([][]byte{{0xff, 0xff}}, 20))
			must(t, file.Close())
		},
	} {
		for _, suffix := range []string{receivedSuffix, ""} {
			t.Run(name+suffix, func(t *testing.T) {
				var p *parkedInstall
				full, arrived := true, false
				p = newParkedInstall(t, 7, injectEachIf(func(op errfs.Op) error {
					arrived = arrived || op.Kind == errfs.OpRename
					atIntent := arrived && op.Kind == errfs.OpWrite && strings.HasPrefix(op.Path, stateDir+"/state")
					atRemove := op.Kind == errfs.OpRemove && strings.HasSuffix(op.Path, snapshot.Suffix)
					if full && (suffix != "" && atIntent || suffix == "" && atRemove) {
						return syscall.ENOSPC
					}
					return nil
				}))
				p.onFull = func() {
					full = false
					corruptByte(t, p, snapshot.Path(p.cfg.Dir, p.now.first)+suffix)
				}
				p.install(t)
				if p.full != 1 {
					t.Fatalf("parked %d times, want 1", p.full)
				}
			})
		}
	}
}

func TestPromoteMissingSnapshotRemovesNothing(t *testing.T) {
	p := newParkedInstall(t, 7, injectEachIf(func(errfs.Op) error { return nil }))
	before, err := snapshot.List(p.mem, p.cfg.Dir)
	must(t, err)
	if err := promoteReceived(p.cfg, p.applied+raftid.Index(3)); err == nil {
		t.Fatal("promoteReceived succeeded without a snapshot")
	}
	after, err := snapshot.List(p.mem, p.cfg.Dir)
	if must(t, err); len(after) != len(before) || len(before) < 3 {
		t.Fatalf("snapshots changed from %v to %v", before, after)
	}
	must(t, p.close())
}
