package raftlog

import (
	"flag"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// Every way of writing meets every fault at each of its calls, while appends arrive. A power loss
// directly after any response keeps all that was acknowledged. Unless the fault must end the
// process, every message gets its response in the end.
//
// A new way of writing needs a row in waysOfWriting.
func TestEveryWriteMeetsEveryFault(t *testing.T) {
	for _, way := range waysOfWriting {
		t.Run(way.name, func(t *testing.T) {
			calls := runSweepCase(t, sweepCase{way: way, call: -1})
			if !slices.ContainsFunc(calls, way.isTypical) {
				t.Fatalf("calls = %v, want %q among them", calls, way.typical)
			}

			var cases int
			for call := range calls {
				for _, fault := range sweepFaults {
					for _, arrivals := range sweepArrivals {
						if cases++; cases%*sweepStride == 0 {
							runSweepCase(t, sweepCase{way: way, call: call, fault: fault, arrivals: arrivals})
						}
					}
				}
			}
			t.Logf("%d calls, %d cases", len(calls), cases)
		})
	}
}

// sweepStride must share no factor with the numbers of faults and arrivals, so that all of them occur.
var sweepStride = flag.Int("sweep.stride", testsize.Pick(23, 7), "TestEveryWriteMeetsEveryFault runs one of this many cases")

// wayOfWriting is an operation whose calls of the disk each meet the faults.
type wayOfWriting struct {
	name string
	// typical is the kind and a part of the path of a call which shows that act does what name says.
	typical string
	// configure, if set, precedes the start of the node.
	configure func(*walNode, *WALConfig)
	// prepare, if set, runs on a healthy disk.
	prepare func(*sweepNode, *walGroup)
	// act starts the operation. It must not wait for the disk.
	act func(*sweepNode, *walGroup)
}

func (w wayOfWriting) isTypical(op errfs.Op) bool {
	kind, path, _ := strings.Cut(w.typical, " ")
	return string(op.Kind) == kind && strings.Contains(op.Path, path)
}

var waysOfWriting = []wayOfWriting{
	{name: "WAL frame and the next WAL file", typical: "create /wal/0", act: appendSmall},
	{name: "overlapping WAL frames", typical: "syncdata /wal/0", act: func(n *sweepNode, g *walGroup) {
		n.arrive(small, small, small)
	}},
	{name: "stranded flush", typical: "write .idx", act: appendSmall, prepare: func(n *sweepNode, g *walGroup) {
		n.refuseFrame = true
	}},
	{name: "checkpoint", typical: "syncdata .log", prepare: appendSmall, act: func(n *sweepNode, g *walGroup) {
		n.flushers.checkpointWAL()
	}},
	{name: "erasure of the WAL", typical: "write /wal/0", prepare: appendSmall, act: func(n *sweepNode, g *walGroup) {
		n.flushers.EraseWAL()
		n.flushers.checkpointWAL()
	}},
	{name: "new buffer", typical: "allocate .log", configure: withBuffers, prepare: appendSmall, act: appendSmall},
	{name: "idle buffer", typical: "write .log", configure: withBuffers, prepare: fillBuffer, act: appendSmall},
	{name: "large append after a buffer", typical: "syncdata .log", configure: withBuffers, prepare: fillBuffer, act: appendLarge},
	{name: "small append without a WAL", typical: "syncdata .log", act: appendSmall, configure: func(_ *walNode, cfg *WALConfig) {
		cfg.Bytes = 0
	}},
	{name: "metadata group", typical: "syncdata .log", act: appendSmall, configure: func(n *walNode, _ *WALConfig) {
		n.groups[0].id = 0
	}},
	{name: "large append without turns", typical: "syncdata .log", act: appendLarge, prepare: func(n *sweepNode, g *walGroup) {
		n.flushers.SetSteps(0, nil)
	}},
	{name: "turns", typical: "syncdata .log", act: func(n *sweepNode, g *walGroup) {
		n.arrive(large, large)
	}},
	{name: "large append behind a frame", typical: "syncdata .log", act: func(n *sweepNode, g *walGroup) {
		appendSmall(n, g)
		synctest.Wait()
		appendLarge(n, g)
	}},
	{name: "roll", typical: "create .log", configure: withBuffers, prepare: fillBuffer, act: func(n *sweepNode, g *walGroup) {
		g.w.Roll()
	}},
	{name: "roll within an append", typical: "create .log", act: func(n *sweepNode, g *walGroup) {
		g.add(small, large, small)
	}, configure: func(n *walNode, _ *WALConfig) {
		n.segmentBytes = large + 1000
	}, prepare: appendLarge},
	{name: "truncation", typical: "truncate .log", configure: withBuffers, prepare: fillBuffer, act: func(n *sweepNode, g *walGroup) {
		g.submit(len(g.newest().entries)-2, small)
	}},
	{name: "truncation of a segment", typical: "remove .log", prepare: addSegment, act: func(n *sweepNode, g *walGroup) {
		g.submit(len(g.newest().entries)-2, large)
	}},
	{name: "vote", typical: "syncdata " + statePrefix, act: func(n *sweepNode, g *walGroup) {
		for _, g := range n.groups {
			g.term++
			g.add()
		}
	}},
	{name: "vote with an append", typical: "syncdata " + statePrefix, act: func(n *sweepNode, g *walGroup) {
		g.term++
		g.add(small)
	}},
	{name: "commit of a membership", typical: "write " + statePrefix, act: func(n *sweepNode, g *walGroup) {
		g.commitMembership()
	}},
	{name: "recovery point after many bytes", typical: "write " + statePrefix, act: func(n *sweepNode, g *walGroup) {
		g.w.uncoveredBytes = recoveryPointBytes
		g.add(large)
	}},
	{name: "rewrite of the state file", typical: "create " + statePrefix, act: rewriteState},
	{name: "snapshot install", typical: "rename " + receivedSuffix, prepare: appendSmall, act: func(n *sweepNode, g *walGroup) {
		g.installSnapshot()
	}},
	{name: "snapshot and retention", typical: "remove .log", prepare: addSegment, act: func(n *sweepNode, g *walGroup) {
		entries := g.newest().entries
		snap := g.snapshotAfter(entries[:len(entries)-1])
		n.background(
			func() error { return g.log.AddSnapshot(snap) },
			func() error { return g.log.DropBefore(snap.Index + 1) },
		)
	}},
	{name: "trim", typical: "create .trim", prepare: sealWithSnapshot, act: func(n *sweepNode, g *walGroup) {
		n.background(func() error { return g.log.Trim(1, loadOpaque, func(int) error { return nil }) })
	}},
	{name: "key run and manifest", typical: "create .prefix.tmp", act: publishKeyRun},
	{name: "creation of a replica", typical: "rename " + snapshot.Suffix, act: createReplica},
	{name: "deletion of a replica", typical: "remove .log", prepare: appendToLastGroup, act: deleteLastGroup},
	{name: "close of a writer", typical: "syncdata .log", prepare: appendToLastGroup, act: func(n *sweepNode, _ *walGroup) {
		n.background(func() error {
			n.groups[2].w.Close()
			return nil
		})
	}},
}

func appendSmall(_ *sweepNode, g *walGroup) { g.add(small) }

func appendLarge(_ *sweepNode, g *walGroup) { g.add(large) }

func appendToLastGroup(n *sweepNode, _ *walGroup) { n.groups[2].add(small) }

func withBuffers(_ *walNode, cfg *WALConfig) { cfg.BufferAfter = 1 }

// fillBuffer leaves acknowledged entries that are only in the WAL and in memory.
func fillBuffer(n *sweepNode, g *walGroup) {
	for range 3 {
		g.add(small)
		n.serve()
	}
	if !g.buffers() {
		n.t.Fatal("no entry is buffered")
	}
}

// addSegment starts a segment with one entry.
func addSegment(n *sweepNode, g *walGroup) {
	g.w.Roll()
	n.serve()
	g.add(small)
}

// sealWithSnapshot starts a segment, and adds the snapshot that precedes it.
func sealWithSnapshot(n *sweepNode, g *walGroup) {
	snap := g.snapshotAfter(g.newest().entries)
	addSegment(n, g)
	n.serve()
	n.background(func() error { return g.log.AddSnapshot(snap) })
}

// publishKeyRun writes a run with the key of the first record, and lists it in the manifest.
func publishKeyRun(n *sweepNode, g *walGroup) {
	publish := func() error {
		keys := g.log.Prefix().Keys()
		run, err := keyindex.WriteRun(keys, 0, 1, []keyindex.Row{{}})
		if err == nil {
			err = keys.Publish(prefix.KeyChange{Add: []*prefix.Run{run}, End: 1})
		}
		return g.log.PrefixError(err)
	}

	n.background(publish, n.afterPowerLoss(g, func(cfg Config) {
		if i := InspectForTest(cfg); i.Err != nil || len(i.Prefix.Runs) != 1 || len(i.Prefix.Findings) > 0 {
			n.t.Errorf("prefix = %+v, %v, want one intact key run", i.Prefix, i.Err)
		}
	}))
}

// createReplica creates a fourth Raft group, which shares the state file with the others.
func createReplica(n *sweepNode, _ *walGroup) {
	g := &walGroup{node: n.walNode, id: 4, groupModel: groupModel{replica: logReplica}}
	snap := g.snapshotAfter([]*pb.Entry{entry(1, 1, nil)})
	create := func() error {
		if _, known := n.state.Group(g.id); known { // the next write of the state file completes it
			_, err := n.state.SyncAll()
			return err
		}
		return CreateGroup(g.config(n.fs, n.state, true), snap)
	}

	n.background(create, n.afterPowerLoss(g, func(cfg Config) {
		if err := InspectForTest(cfg).Err; err != nil {
			n.t.Errorf("the new replica does not open: %v", err)
		}
	}))
}

// deleteLastGroup deletes the third Raft group, whose records stay in the WAL among those of the others.
func deleteLastGroup(n *sweepNode, _ *walGroup) {
	g := n.groups[2]
	n.groups = n.groups[:2]
	remove := func() error { return DeleteGroups(n.t.Context(), []Config{g.config(n.fs, n.state, true)})[0] }

	n.background(g.close, remove, n.afterPowerLoss(g, func(cfg Config) {
		if names, _ := cfg.FS.List(cfg.Dir); cfg.State.Undeleted(g.id) || len(names) > 0 {
			n.t.Errorf("the deleted replica is back, with the files %v", names)
		}
	}))
}

// rewriteState fills the state file with doubts that cancel each other.
func rewriteState(n *sweepNode, g *walGroup) {
	const pairBytes = 128
	same := statefile.DoubtChange{Replica: g.log.cfg.replica()}
	other := same
	other.Doubt.Missing++
	doubts := slices.Repeat([]statefile.DoubtChange{other, same}, stateRewriteBytes/pairBytes)

	n.background(
		func() error { return n.state.SetDoubtsAndCommits(doubts, nil) },
		func() error {
			_, err := n.state.SyncAll()
			return err
		},
	)
}

// commitMembership submits a message that appends a membership entry and commits it.
func (g *walGroup) commitMembership() {
	old := g.newest().entries
	e := entry(uint64(len(old))+2, g.term, nil)
	e.Type = pb.EntryConfChangeV2.Enum()

	g.log.Staged([]*pb.Entry{e})
	g.w.Submit(g.expect(logVersion{entries: append(slices.Clip(old), e), kept: len(old), commit: raftid.Index(e.GetIndex())}))
}

// installSnapshot submits a message that replaces the log with a snapshot beyond its end.
func (g *walGroup) installSnapshot() {
	old := g.newest().entries
	entries := append(slices.Clip(old), entry(uint64(len(old))+2, g.term, nil))

	m := g.expect(logVersion{entries: entries, kept: len(old)})
	m.Entries = nil
	m.Snapshot = g.snapshotAfter(entries).ToRaft()
	g.w.Submit(m)
}

// snapshotAfter returns a snapshot of entries, all of whose records are deleted.
func (g *walGroup) snapshotAfter(entries []*pb.Entry) snapshot.Snapshot {
	last := entries[len(entries)-1]
	return snapshot.Snapshot{
		Cluster: testNode.Cluster, Group: g.id, Index: raftid.Index(last.GetIndex()), Term: batch.Term(last.GetTerm()),
		Members: snapshot.Members{Voters: []uint64{uint64(g.replica)}}, LogStart: nextOffset(entries), NextOffset: nextOffset(entries),
	}
}

// sweepFault is what happens to one call.
type sweepFault struct {
	name string
	// errno fails the call. Without one, the call is only slow.
	errno syscall.Errno
	// written is how many bytes a failing write still writes.
	written int
	// lasts makes all later calls that need space fail too, until the appends have arrived and a
	// retry has failed.
	lasts bool
}

var sweepFaults = []sweepFault{
	{name: "slow call"},
	{name: "EIO", errno: syscall.EIO, written: 30},
	{name: "ENOSPC once", errno: syscall.ENOSPC, written: 30},
	{name: "lasting ENOSPC", errno: syscall.ENOSPC, lasts: true},
}

// arrivals are the sizes of the appends that arrive during the faulty call, and after it.
type arrivals struct{ during, after []int }

var sweepArrivals = []arrivals{
	{during: []int{small}},
	{during: []int{large}},
	{after: []int{small}},
	{after: []int{large}},
	{during: []int{small, large}, after: []int{large, small}},
}

// sweepCase is one run of TestEveryWriteMeetsEveryFault.
type sweepCase struct {
	way      wayOfWriting
	call     int // the number of the call that meets the fault, from 0; or -1
	fault    sweepFault
	arrivals arrivals
}

func (c sweepCase) String() string {
	return fmt.Sprintf("%s at call %d, with the appends %+v", c.fault.name, c.call, c.arrivals)
}
