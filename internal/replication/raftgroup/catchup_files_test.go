package raftgroup_test

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/catchup"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/cleaner"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/replicatest"
	"github.com/oncemq/oncemq/internal/testutil/steptest"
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
		c.settings.Compaction = partition.Compaction{
			Compact:         true,
			NoDelete:        true,
			DeleteRetention: 2 * time.Second,
			MaxLag:          100 * 365 * 24 * time.Hour,
		}
		c.throttle = func(uint32) catchup.Throttle { return catchup.Throttle{Rate: transferRate} }
		c.Wrap = func(node int, fs vfs.FS) vfs.FS {
			if node == 4 {
				return errfs.Wrap(fs, &p.faults)
			}
			return fs
		}
		c.Lose = func(k steptest.Packet) bool {
			if catchup.IsFilePart(k.Message) {
				p.sent += int64(len(k.Message.GetEntries()[0].GetData()))
			} else if k.Message.GetType() == pb.MsgSnap {
				p.snapshots++
			}
			return false
		}
		change(c)
	})
	p.l, p.learner = p.leader(), p.node(4)
	p.update(transferKeys, p.nodes[:founders]...)
	p.Advance(2 * time.Second)
	return p
}

// update gives the first keys new values, and has nodes clean into small files.
func (p *prefixMove) update(keys int, cleaners ...*clusterNode) {
	p.T.Helper()
	p.version++
	for key := range keys {
		p.l.storeRecords(fmt.Sprintf("k%d=%d%s", key, p.version, strings.Repeat("v", 2000)))
	}
	p.l.loop.Post(func(time.Time) { p.l.core.RequestRoll() })
	p.Run()

	p.l.raiseTarget()
	for _, n := range cleaners {
		n.clean()
	}
}

// storeRecords stores a batch of records such as "a=1 b=2".
func (n *clusterNode) storeRecords(records string) {
	n.c.T.Helper()
	n.stored(replicatest.Keyed(-1, 0, n.c.Clock.Now(), records))
}

// raiseTarget runs a leader's compaction check and lets the followers apply its result.
func (n *clusterNode) raiseTarget() {
	n.p.ApplyCompaction(math.MaxInt64, 0)
	n.c.Advance(500 * time.Millisecond)
}

// clean cleans up to the compaction target, into small files.
func (n *clusterNode) clean() {
	n.c.T.Helper()
	options := cleaner.Options{MapBytes: 1 << 16, FileBytes: 20_000, StepBytes: func() int { return batch.HeaderSize }}
	for n.p.Cleaning().Due {
		_, err := n.p.Clean(n.c.T.Context(), options)
		must(n.c.T, err)
	}
	n.c.Run()
}

// begin adds the learner, and waits until it has got some files. It returns the size of all.
func (p *prefixMove) begin(voters ...int) (bytes int64) {
	p.T.Helper()
	bytes = p.l.Log.Prefix().Manifest().Bytes()
	p.want(append(voters, 4)...)
	p.reconcileUntil("half of the prefix", func() bool { return p.sent > bytes/2 })
	return bytes
}

func (p *prefixMove) reconcileUntil(what string, so func() bool) {
	p.T.Helper()
	p.Until(what, func() bool {
		p.reconcile()
		return so()
	})
}

// complete waits for the learner's promotion, and checks that it can lead with all records after a
// power cut.
func (p *prefixMove) complete() {
	p.T.Helper()
	p.reconcileUntil("the promotion", p.reached)
	p.Advance(2 * time.Second)
	l := p.leader()
	for _, n := range []*clusterNode{l, p.learner} {
		if files := n.prefixFiles(); len(files) != len(n.Log.Prefix().Manifest().Files) {
			p.T.Errorf("node %d keeps unlisted files: %v", n.ID, files)
		}
	}
	l.clean()
	want, _, err := replicatest.Consume(l.p, 0)
	if must(p.T, err); strings.Count(want, "=") != transferKeys {
		p.T.Fatalf("leader has %d records, want %d", strings.Count(want, "="), transferKeys)
	}
	p.learner.CutPower()
	p.learner.Start()
	l.TransferTo(p.learner.Node)
	p.learner.clean()
	if got, _, err := replicatest.Consume(p.learner.p, 0); got != want {
		p.T.Errorf("new replica has %d bytes of records, %v, want the leader's %d", len(got), err, len(want))
	}
}

func (n *clusterNode) prefixFiles() []string {
	names, err := n.FS.List(steptest.Dir)
	must(n.c.T, err)
	return slices.DeleteFunc(names, func(name string) bool { return !prefix.OwnsFile(name) || name == prefix.ManifestName })
}

func TestLearnerGetsPrefixAtThrottleRate(t *testing.T) {
	p := newPrefixMove(t, 1)
	start := p.Clock.Now()
	bytes := p.begin(1)
	var progress []raftgroup.ReplicaProgress
	p.l.loop.Post(func(now time.Time) { progress, _ = p.l.core.Progress(now) })
	if p.Run(); progress[1].BytesBehind < bytes/4 || progress[1].BytesBehind > bytes*3/4 || !progress[1].Learner {
		t.Errorf("progress = %+v, want a learner that lacks about half of %d bytes", progress[1], bytes)
	}
	p.reconcileUntil("the promotion", p.reached)
	if took, want := p.Clock.Now().Sub(start), time.Duration(bytes)*time.Second/transferRate; took < want*9/10 || took > want*3/2 {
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
		p.learner.Isolate(true)
		p.update(transferKeys, p.l)
		p.Clock.Advance(8 * time.Minute)
		p.Advance(2 * time.Second)
		p.learner.Isolate(false)
		before := p.sent
		p.Until("progress", func() bool { return p.sent > before+10_000 })
	}
	if p.complete(); p.snapshots != 1 || p.sent > bytes+20_000 {
		t.Errorf("sent %d snapshots and %d bytes of files, want 1 and about %d", p.snapshots, p.sent, bytes)
	}
}

func TestStalledTransferIsReleased(t *testing.T) {
	for name, stall := range map[string]func(p *prefixMove, on bool){
		"partitioned": func(p *prefixMove, on bool) { p.learner.Isolate(on) },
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
			p.Advance(5 * time.Second)
			listed := p.l.Log.Prefix().Manifest()
			const retries = 5 * 4096 // the update lets the rest through the throttle; then one small part a second
			if len(p.l.prefixFiles()) == len(listed.Files) || p.l.Log.Segments().FirstOffset() == listed.CleanPoint || p.sent > bytes+retries {
				t.Fatalf("during the stall the leader keeps %v and has sent %d bytes", p.l.prefixFiles(), p.sent)
			}
			p.Clock.Advance(10 * time.Minute)
			p.Advance(2 * time.Second)
			if len(p.l.prefixFiles()) != len(listed.Files) || p.l.Log.Segments().FirstOffset() != listed.CleanPoint || len(p.learner.prefixFiles()) > 0 {
				t.Errorf("after 10 minutes the leader keeps %v and offset %d, and the learner %v",
					p.l.prefixFiles(), p.l.Log.Segments().FirstOffset(), p.learner.prefixFiles())
			}
			stall(p, false)
			p.complete()
		})
	}
}

func TestLearnerWithLowDiskAsksForNoFiles(t *testing.T) {
	p := newPrefixMove(t, 1)
	bytes := p.begin(1)
	p.learner.full = true
	if p.Advance(10 * time.Second); p.sent > bytes*2/3 {
		t.Fatalf("sent %d of %d bytes to a full disk", p.sent, bytes)
	}
	p.learner.full = false
	if p.complete(); p.snapshots != 1 {
		t.Errorf("sent %d snapshots, want 1", p.snapshots)
	}
}

func TestTransferResumesUnderNewLeader(t *testing.T) {
	p := newPrefixMove(t, 3)
	bytes := p.begin(1, 2, 3)
	p.l.Kill(true)
	p.leader()
	p.l.Start()
	if p.complete(); p.snapshots < 2 || p.sent > bytes+25_000 {
		t.Errorf("sent %d snapshots and %d bytes of files, want two leaders to send about %d", p.snapshots, p.sent, bytes)
	}
}

func TestTransferSurvivesLossAndPowerCuts(t *testing.T) {
	p := newPrefixMove(t, 1)
	p.Loss, p.Late = 15, 30*time.Millisecond
	bytes := p.begin(1)
	for _, share := range []int64{4, 2} {
		p.learner.CutPower()
		p.learner.Start()
		before := p.sent
		p.Until("more of the prefix", func() bool { return p.sent > before+bytes/share })
	}
	p.Loss, p.Late = 0, 0
	p.complete()
}

// The leader learns of its corrupt file from the learner's checksum, and lets another replica send.
func TestCorruptPrefixIsNotCopied(t *testing.T) {
	p := newPrefixMove(t, 3)
	files := p.l.prefixFiles()
	p.l.FlipByte(files[len(files)-2], 500)
	p.begin(1, 2, 3)
	if p.complete(); !p.l.Log.Corrupt() || len(p.l.corruptions) == 0 || p.learner.Log.Corrupt() {
		t.Errorf("old leader corrupt: %t, with reports %v; new replica corrupt: %t", p.l.Log.Corrupt(), p.l.corruptions, p.learner.Log.Corrupt())
	}
}

func TestLeaderCleansPastCorruptOldestSnapshot(t *testing.T) {
	p := newPrefixMove(t, 1)
	settings := new(p.settings)
	settings.Compaction.MinDirtyRatio = 0.9
	p.l.p.ApplyConfig(func() *partition.Settings { return settings })
	p.update(3)
	p.l.FlipByte(fmt.Sprintf("%020d.base", p.l.Log.RetainedFrom()), 60)
	p.want(1, 4)
	for range 3 {
		p.reconcile()
		p.Advance(time.Second)
	}
	if p.snapshots > 0 || p.l.p.Cleaning().Due {
		t.Fatalf("sent %d snapshots with %+v, want none before the target has risen", p.snapshots, p.l.p.Cleaning())
	}
	p.l.raiseTarget()
	p.l.clean()
	p.complete()
}

func TestErasingWaitsForAMove(t *testing.T) {
	p := newPrefixMove(t, 1)
	p.begin(1)

	// Erase has work only if the clean point lies within a segment.
	p.l.storeRecords("k0=new")
	target := p.l.p.Status().Compaction
	target.Target = p.l.p.Status().HighWatermark
	p.l.storeRecords("k1=new")
	p.l.loop.Post(func(time.Time) {
		_, err := p.l.core.Propose([]*pb.Entry{{Data: raftlog.EncodeCommand(seglog.KindCompact, target.AppendTo(nil))}})
		must(t, err)
	})
	p.Advance(500 * time.Millisecond)
	p.l.clean()

	erase := func() error { return p.l.p.Erase(func(int) error { return nil }) }
	if err := erase(); !errors.Is(err, partition.ErrInterrupted) {
		t.Errorf("Erase during the move = %v, want %v", err, partition.ErrInterrupted)
	}
	p.reconcileUntil("the promotion", p.reached)
	p.Advance(2 * time.Second)
	must(t, erase())
	if first := p.l.Log.Segments().FirstOffset(); first != transferKeys+1 || p.snapshots != 1 {
		t.Errorf("segments start at offset %d after %d snapshots, want %d and 1", first, p.snapshots, transferKeys+1)
	}
}
