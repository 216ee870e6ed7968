package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/faultdisk"
)

const (
	// diskBytes is the size of each node's disk, which no run fills by itself. The low-water mark
	// and the reserve are small, so that the load can use them up during one fault.
	diskBytes, lowWaterBytes, reserveBytes = 1 << 40, 4 << 20, 1 << 20
	// A slow fsync takes minSyncDelay to maxSyncDelay, which is more than an election timeout.
	minSyncDelay, maxSyncDelay = 20 * time.Millisecond, 1500 * time.Millisecond
	// A slow start takes longer than the other nodes wait before they give leadership back.
	minSlowStart, maxSlowStart = 6 * time.Second, 12 * time.Second
	// exitStorageFailure is a broker's exit status after a failed fsync.
	exitStorageFailure = 1
)

// diskTarget selects disk operations.
type diskTarget struct {
	op    faultdisk.Op // "" for all
	path  string       // see faultdisk.Rule.Path
	files string       // describes path
}

func (t diskTarget) String() string {
	if t.op == "" {
		return "all operations on " + t.files
	}
	return fmt.Sprintf("%s on %s", t.op, t.files)
}

// rule returns effect, applied to the target.
func (t diskTarget) rule(effect faultdisk.Rule) faultdisk.Rule {
	if effect.Path = t.path; t.op != "" {
		effect.Ops = []faultdisk.Op{t.op}
	}
	return effect
}

var (
	allSyncs     = diskTarget{faultdisk.Sync, "", "all files"}
	segmentSyncs = diskTarget{faultdisk.Sync, faultdisk.PartitionSegments, "segments"}
	walSyncs     = diskTarget{faultdisk.Sync, faultdisk.WALFiles, "the WAL"}

	// The load causes the failedSyncTargets constantly, and the hungTargets every few seconds.
	failedSyncTargets = []diskTarget{allSyncs, segmentSyncs, walSyncs}
	hungTargets       = []diskTarget{
		allSyncs, segmentSyncs, walSyncs,
		{"", "", "all files"},
		{"", faultdisk.StateFile, "the state file"},
		{faultdisk.Read, faultdisk.PartitionSegments, "segments"},
		{faultdisk.Write, "", "all files"},
		{faultdisk.Create, "", "all files"},
		{faultdisk.SyncDir, "", "all directories"},
		{faultdisk.Space, "", "the data directory"},
	}
)

// partitionReads returns the reads of one partition's segments. Partitions get their Raft group IDs
// from 1, in the order of their creation.
func (c *chaosTest) partitionReads(partition int) diskTarget {
	return diskTarget{faultdisk.Read, fmt.Sprintf(`^groups/%016x/.*\.log$`, partition+1), c.Partitions[partition].String()}
}

// holdRule adds a rule to the disks of the given nodes, and holds the fault once the rule has
// matched an operation on each of them. started, if not nil, is called when the rules are in place.
func (c *chaosTest) holdRule(ctx context.Context, f fault, rule faultdisk.Rule, started func() error, nodes ...int) (injected bool, err error) {
	disks, ids := c.brokers.Disks, make(map[int]faultdisk.RuleID)
	defer func() {
		for node, id := range ids {
			err = errors.Join(err, disks[node].Remove(id))
		}
	}()
	for _, node := range nodes {
		if ids[node], err = disks[node].Add(rule); err != nil {
			return false, err
		}
	}
	if started != nil {
		if err := started(); err != nil {
			return false, err
		}
	}
	return c.hold(ctx, f, func() (bool, error) {
		for node, id := range ids {
			stats, err := disks[node].Stats()
			if errors.Is(err, faultdisk.ErrNotRunning) {
				return false, nil // settle reports the exit
			}
			if err != nil || stats.Hits[id] == 0 {
				return false, err
			}
		}
		return true, nil
	})
}

// slowDisks delays every fsync of a file or directory, on one node or on all.
func (c *chaosTest) slowDisks(ctx context.Context, f fault) (injected bool, err error) {
	var nodes []int
	for node := range c.nodes.Nodes() {
		if f.kind == slowDisks || node == f.node {
			nodes = append(nodes, node)
		}
	}
	return c.holdRule(ctx, f, faultdisk.Rule{Ops: []faultdisk.Op{faultdisk.Sync, faultdisk.SyncDir}, Delay: f.syncDelay}, nil, nodes...)
}

// startSlowly kills a node and restarts it while the reads of one partition's log hang.
func (c *chaosTest) startSlowly(ctx context.Context, f *fault) (injected bool, err error) {
	f.target = c.partitionReads(c.rng.IntN(len(c.probes)))
	if err := c.nodes.Process(f.node).Kill(); err != nil {
		return false, err
	}
	return c.holdRule(ctx, *f, f.target.rule(faultdisk.Rule{Hang: true}), func() error { return c.nodes.Start(f.node) }, f.node)
}

// fillDisk fills a node's disk, which makes the node a follower of all its partitions. When the
// space is freed, the node must notice.
func (c *chaosTest) fillDisk(ctx context.Context, f fault) (injected bool, err error) {
	disk := c.brokers.Disks[f.node]
	reports := func(want float64) func() (bool, error) {
		return func() (bool, error) {
			ctx, cancel := context.WithTimeout(ctx, responseTimeout)
			defer cancel()
			metrics, _ := c.brokers.Node(f.node).Metrics(ctx) // an error is no evidence
			full, found := metrics.Sum("oncemq_disk_full")
			return found && full == want, nil
		}
	}
	if err := disk.SetCapacity(diskBytes); err != nil {
		return false, err
	}
	// The disk is filled until the node notices, because a cleaner or a move may free space first.
	injected, err = c.hold(ctx, f, func() (bool, error) {
		if err := disk.Fill(f.freeBytes); err != nil {
			return false, err
		}
		return reports(1)()
	})
	if err := errors.Join(err, disk.Free()); err != nil {
		return injected, err
	}
	if !injected {
		c.Fail("%v: the node did not report a full disk within %v", f, effectTimeout)
	}
	recovered, err := c.Poll(ctx, c.Timeout, pollInterval, reports(0))
	if !recovered && err == nil {
		c.Violate("node %d still reports a full disk %v after space was freed", f.node+1, c.Timeout)
	}
	return injected, err
}

// failSync fails a node's fsyncs and loses some of the bytes that they covered. The node must exit
// by itself, and is restarted.
func (c *chaosTest) failSync(ctx context.Context, f fault) (injected bool, err error) {
	disk, node := c.brokers.Disks[f.node], c.brokers.Node(f.node)
	node.ExpectExit()
	id, err := disk.Add(f.target.rule(faultdisk.Rule{Err: syscall.EIO, LoseWrites: true}))
	if err != nil {
		return false, err
	}
	waitCtx, cancel := context.WithTimeout(ctx, shutdownTimeout)
	defer cancel()
	code, err := node.Wait(waitCtx)
	switch {
	case ctx.Err() != nil:
		return false, ctx.Err()
	case err != nil:
		c.Violate("node %d is still running %v after its fsyncs began to fail: %v", f.node+1, shutdownTimeout, err)
	case code != exitStorageFailure || !strings.Contains(node.Output(), syscall.EIO.Error()):
		c.Violate("node %d exited with status %d, want %d and the error of its fsync:\n%s", f.node+1, code, exitStorageFailure, node.Output())
	}
	return true, errors.Join(node.Kill(), disk.Remove(id), c.Wait(ctx, f.duration), c.nodes.Start(f.node))
}
