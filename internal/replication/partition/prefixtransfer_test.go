package partition

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

const (
	transferKeys = 100
	transferRate = 50_000 // bytes per second; the prefix has about four times that
)

// prefixMove is a compacted partition that gets a replica on node 4.
type prefixMove struct {
	*mover
	l, learner *clusterNode
	faults     errfs.Faults // of the learner's disk
	version    int
	// snapshots and sent count the MsgSnaps and the bytes of files that have reached the network.
	snapshots int
	sent      int64
}

func newPrefixMove(t *testing.T, founders int) *prefixMove {
	t.Helper()
	return newPrefixMoveWith(t, founders, func(*cluster) {})
}

func newPrefixMoveWith(t *testing.T, founders int, change func(*cluster)) *prefixMove {
	t.Helper()
	p := &prefixMove{}
	p.mover = newMover(t, founders, func(c *cluster) {
		c.configure = compacted
		c.throttle = func(uint32) raftgroup.Throttle { return raftgroup.Throttle{Rate: transferRate} }
		c.wrap = func(n *clusterNode, fs vfs.FS) vfs.FS {
			if n.n == 4 {
				return errfs.Wrap(fs, &p.faults)
			}
			return fs
		}
		c.lose = func(k packet) bool {
			if raftgroup.IsFilePart(k.m) {
				p.sent += int64(len(k.m.GetEntries()[0].GetData()))
			} else if k.m.GetType() == pb.MsgSnap {
				p.snapshots++
			}
			return false
		}
		change(c)
	})
	p.l, p.learner = p.leader(), p.node(4)
	p.update(transferKeys, p.nodes[:founders]...)
	p.advance(2 * time.Second)
	return p
}

// update gives the first keys new values, and has nodes clean into small files.
func (p *prefixMove) update(keys int, cleaners ...*clusterNode) {
	p.t.Helper()
	p.version++
	var batches []string
	for key := range keys {
		batches = append(batches, fmt.Sprintf("k%d=%d%s", key, p.version, strings.Repeat("v", 2000)))
	}
	p.l.order(batches)
	options := passOptions(nil)
	options.FileBytes, options.MapBytes = 20_000, 1<<16
	for _, n := range cleaners {
		for n.p.Cleaning().Due {
			_, err := n.p.Clean(p.t.Context(), options)
			must(p.t, err)
		}
	}
	p.run()
}

// begin adds the learner, and waits until it has got some files. It returns the size of all.
func (p *prefixMove) begin(voters ...int) (bytes int64) {
	p.t.Helper()
	bytes = p.l.log.Prefix().Manifest().Bytes()
	p.want(append(voters, 4)...)
	p.reconcileUntil("half of the prefix", func() bool { return p.sent > bytes/2 })
	return bytes
}

func (p *prefixMove) reconcileUntil(what string, so func() bool) {
	p.t.Helper()
	p.until(what, func() bool {
		p.reconcile()
		return so()
	})
}

// complete waits for the learner's promotion, and checks that it can lead with all records after a
// power cut.
func (p *prefixMove) complete() {
	p.t.Helper()
	p.reconcileUntil("the promotion", p.reached)
	p.advance(2 * time.Second)
	l := p.leader()
	for _, n := range []*clusterNode{l, p.learner} {
		if files := n.prefixFiles(); len(files) != len(n.log.Prefix().Manifest().Files) {
			p.t.Errorf("node %d keeps unlisted files: %v", n.n, files)
		}
	}
	cleanFully(p.t, l.p)
	want, _, err := consume(l.p, 0)
	if must(p.t, err); strings.Count(want, "=") != transferKeys {
		p.t.Fatalf("leader has %d records, want %d", strings.Count(want, "="), transferKeys)
	}
	p.learner.cutPower()
	p.learner.start()
	l.transferTo(p.learner)
	cleanFully(p.t, p.learner.p)
	if got, _, err := consume(p.learner.p, 0); got != want {
		p.t.Errorf("new replica has %d bytes of records, %v, want the leader's %d", len(got), err, len(want))
	}
}

func (n *clusterNode) prefixFiles() []string {
	names, err := n.fs.List("data/groups/7")
	must(n.c.t, err)
	return slices.DeleteFunc(names, func(name string) bool { return !prefix.OwnsFile(name) || name == prefix.ManifestName })
}

func (n *clusterNode) flipByte(name string, position int64) {
	file, err := n.fs.Open(filepath.Join("data/groups/7", name))
	must(n.c.t, err)
	b := make([]byte, 1)
	_, readErr := file.ReadAt(b, position)
	b[0] ^= 1
	_, err = file.WriteAt(b, position)
	must(n.c.t, errors.Join(readErr, err, file.Close()))
}

func TestLearnerGetsPrefixAtThrottleRate(t *testing.T) {
	p := newPrefixMove(t, 1)
	start := p.clock.Now()
	bytes := p.begin(1)
	var progress []raftgroup.ReplicaProgress
	p.l.p.loop.Post(func(now time.Time) { progress, _ = p.l.p.sm.raft.TestHooks().Progress(now) })
	if p.run(); progress[1].BytesBehind < bytes/4 || progress[1].BytesBehind > bytes*3/4 || !progress[1].Learner {
		t.Errorf("progress = %+v, want a learner that lacks about half of %d bytes", progress[1], bytes)
	}
	p.reconcileUntil("the promotion", p.reached)
	if took, want := p.clock.Now().Sub(start), time.Duration(bytes)*time.Second/transferRate; took < want*9/10 || took > want*3/2 {
		t.Errorf("move took %v, want about %v", took, want)
	}
	if p.complete(); p.snapshots != 1 || p.sent != bytes {
		t.Errorf("sent %d snapshots and %d bytes of files, want 1 and %d", p.snapshots, p.sent, bytes)
	}
}

// The transfer takes far longer than a leader otherwise keeps segments, while cleaning replaces files
// that the learner has yet to get.
func TestSlowTransferOutlastsCleaning(t *testing.T) {
	p := newPrefixMove(t, 1)
	bytes := p.begin(1)
	for range 3 {
		p.isolate(p.learner, true)
		p.update(transferKeys, p.l)
		p.clock.Advance(8 * time.Minute)
		p.advance(2 * time.Second)
		p.isolate(p.learner, false)
		before := p.sent
		p.until("progress", func() bool { return p.sent > before+10_000 })
	}
	if p.complete(); p.snapshots != 1 || p.sent > bytes+20_000 {
		t.Errorf("sent %d snapshots and %d bytes of files, want 1 and about %d", p.snapshots, p.sent, bytes)
	}
}

func TestStalledTransferIsReleased(t *testing.T) {
	for name, stall := range map[string]func(p *prefixMove, on bool){
		"partitioned": func(p *prefixMove, on bool) { p.isolate(p.learner, on) },
		"failing writes": func(p *prefixMove, on bool) {
			if p.faults.Set(); on {
				p.faults.Set(errfs.Fault{Kinds: []errfs.Kind{errfs.OpWrite}, Path: ".prefix", Errno: syscall.ENOSPC})
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPrefixMove(t, 1)
			bytes := p.begin(1)
			stall(p, true)
			p.update(transferKeys, p.l)
			p.advance(5 * time.Second)
			listed := p.l.log.Prefix().Manifest()
			const retries = 5 * 4096 // the update lets the rest through the throttle; then one small part a second
			if len(p.l.prefixFiles()) == len(listed.Files) || p.l.log.Segments().FirstOffset() == listed.CleanPoint || p.sent > bytes+retries {
				t.Fatalf("during the stall the leader keeps %v and has sent %d bytes", p.l.prefixFiles(), p.sent)
			}
			p.clock.Advance(10 * time.Minute)
			p.advance(2 * time.Second)
			if len(p.l.prefixFiles()) != len(listed.Files) || p.l.log.Segments().FirstOffset() != listed.CleanPoint || len(p.learner.prefixFiles()) > 0 {
				t.Errorf("after 10 minutes the leader keeps %v and offset %d, and the learner %v",
					p.l.prefixFiles(), p.l.log.Segments().FirstOffset(), p.learner.prefixFiles())
			}
			stall(p, false)
			p.complete()
		})
	}
}

func TestLearnerWithLowDiskAsksForNoFiles(t *testing.T) {
	p := newPrefixMove(t, 1)
	bytes := p.begin(1)
	p.learner.full.Store(true)
	if p.advance(10 * time.Second); p.sent > bytes*2/3 {
		t.Fatalf("sent %d of %d bytes to a full disk", p.sent, bytes)
	}
	p.learner.full.Store(false)
	if p.complete(); p.snapshots != 1 {
		t.Errorf("sent %d snapshots, want 1", p.snapshots)
	}
}

func TestTransferResumesUnderNewLeader(t *testing.T) {
	p := newPrefixMove(t, 3)
	bytes := p.begin(1, 2, 3)
	p.l.kill(true)
	p.leader()
	p.l.start()
	if p.complete(); p.snapshots < 2 || p.sent > bytes+25_000 {
		t.Errorf("sent %d snapshots and %d bytes of files, want two leaders to send about %d", p.snapshots, p.sent, bytes)
	}
}

func TestTransferSurvivesLossAndPowerCuts(t *testing.T) {
	p := newPrefixMove(t, 1)
	p.loss, p.late = 15, 30*time.Millisecond
	bytes := p.begin(1)
	for _, share := range []int64{4, 2} {
		p.learner.cutPower()
		p.learner.start()
		before := p.sent
		p.until("more of the prefix", func() bool { return p.sent > before+bytes/share })
	}
	p.loss, p.late = 0, 0
	p.complete()
}

// The leader learns of its corrupt file from the learner's checksum, and lets another replica send.
func TestCorruptPrefixIsNotCopied(t *testing.T) {
	p := newPrefixMove(t, 3)
	files := p.l.prefixFiles()
	p.l.flipByte(files[len(files)-2], 500)
	p.begin(1, 2, 3)
	if p.complete(); !p.l.log.Corrupt() || len(p.l.corruptions()) == 0 || p.learner.log.Corrupt() {
		t.Errorf("old leader corrupt: %t, with reports %v; new replica corrupt: %t", p.l.log.Corrupt(), p.l.corruptions(), p.learner.log.Corrupt())
	}
}

func TestLeaderCleansPastCorruptOldestSnapshot(t *testing.T) {
	p := newPrefixMove(t, 1)
	settings := testSettings()
	compacted(settings)
	settings.Compaction.MinDirtyRatio = 0.9
	p.l.p.ApplyConfig(func() *Settings { return settings })
	p.update(3)
	p.l.flipByte(fmt.Sprintf("%020d.base", p.l.log.RetainedFrom()), 60)
	p.want(1, 4)
	for range 3 {
		p.reconcile()
		p.advance(time.Second)
	}
	if p.snapshots > 0 || p.l.p.Cleaning().Due {
		t.Fatalf("sent %d snapshots with %+v, want none before the target has risen", p.snapshots, p.l.p.Cleaning())
	}
	p.l.decide()
	p.clean(p.l)
	p.complete()
}
