package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/reclaim"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/diskspace"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// spaceRetryInterval is how often a start that waits for disk space tries again.
const spaceRetryInterval = time.Second

const (
	waitingForSpace  = "disk full; waiting for free space to start"
	waitingForInodes = "out of inodes; delete other files on the file system, or enlarge it, to start"
)

// retryWithSpace runs a startup step, and repeats it while it fails for lack of space. It releases
// the reserve first, and then waits for an operator, since nothing that frees space runs yet.
func (n *Node) retryWithSpace(ctx context.Context, step func() error) error {
	for waiting := ""; ; {
		err := step()
		if !datadir.IsDiskFull(err) {
			if waiting != "" {
				n.reportWaiting("")
			}
			return err
		}

		if n.space.ReleaseReserve() {
			continue
		}

		reason := waitingForSpace
		if diskspace.LacksInodes(n.env.FS, n.cfg.Dir) {
			reason = waitingForInodes
		}
		if reason != waiting {
			waiting = reason
			n.env.Logger.Error(reason, "dir", n.cfg.Dir, "error", err)
		}
		n.reportWaiting(reason)

		if !delay.Sleep(ctx, spaceRetryInterval) {
			return context.Cause(ctx)
		}
	}
}

func (n *Node) newRescuer() *reclaim.Rescuer {
	return reclaim.NewRescuer(reclaim.RescuerConfig{
		Dir:           n.dir,
		LocalReplicas: n.localReplicas,
		Peers:         n,
		Full:          n.space.Full,
		Space:         n.Space,
		Parked:        n.flushers.Parked,
		Ready:         n.ready.Load,
		Logger:        n.env.Logger,
		Events:        n.events.Logger,
		Retry: func() {
			n.resume()
			n.scheduleOnAll(raftgroup.TaskRetrySnapshots)
		},
	})
}

// createGroup creates and opens a Raft group's log. Its files must pass the same gate as its
// batches.
func (n *Node) createGroup(cfg raftlog.Config) (*raftlog.Log, error) {
	if gate := cfg.Gate; gate != nil {
		if !gate.BeginWrite(emptyReplicaBytes) {
			return nil, fmt.Errorf("create group %d: %w", cfg.Identity.Group, vfs.ErrDiskFull)
		}
		defer gate.EndWrite(emptyReplicaBytes)
	}
	return n.dir.Creator.Create(cfg)
}

func (n *Node) initSpace() {
	n.space = diskspace.New(diskspace.Config{
		FS:            n.reads.watch, // beneath the Freer, since a released reserve must be free at once
		Dir:           n.cfg.Dir,
		Now:           n.env.Clock.Now,
		Logger:        n.env.Logger,
		LowWaterBytes: n.cfg.Settings.DiskLowWaterBytes,
		ReserveBytes:  n.cfg.Settings.DiskReserveBytes,
		Parked: func() int {
			if n.flushers == nil {
				return 0 // still starting
			}
			return n.flushers.Parked()
		},
		Retry: func() { n.flushers.Retry() },
		OnFull: func() {
			if n.ready.Load() {
				workqueue.Signal(n.retentionRequested) // expired records may free space
			}
		},
		OnRecovered: n.resume,
	})
}

// freeingFilesMax returns how many deleted files may wait to be freed, given Config.OpenFiles. Their
// descriptors come on top of that limit. More files would prolong a stop, which frees them all.
func freeingFilesMax(openFiles int) int {
	const most, divisor = 256, 10
	if openFiles == 0 {
		return most
	}
	return min(openFiles/divisor+1, most)
}

// nearlyFull reports whether the disk is within its copy margin of being full, or has not been
// measured yet.
func (n *Node) nearlyFull() bool { return n.space == nil || n.space.Within(n.space.Margin()) }

// Space returns the free and total bytes of the data directory's file system.
// It fails while reads hang, since the query may be one of them.
func (n *Node) Space() (free, total int64, err error) {
	if n.ReadsHung() {
		return 0, 0, errors.New("disk reads are hung")
	}
	return n.env.FS.Space(n.cfg.Dir)
}

// DiskUsage says how long the free space will last, and which topics take it. It visits every local
// replica, and does no I/O.
func (n *Node) DiskUsage() adminapi.DiskUsage {
	f := n.space.Forecast(n.replicaSizes)
	usage := adminapi.DiskUsage{
		ObservedMillis: f.Observed.Milliseconds(),
		Filling:        f.Filling,
		Topics:         make([]adminapi.TopicUsage, len(f.Topics)),
	}
	if f.HasRates() {
		usage.BytesPerDay = &f.BytesPerDay
	}
	if f.Remaining >= 0 {
		usage.FullInMillis = new(f.Remaining.Milliseconds())
	}
	for i, t := range f.Topics {
		usage.Topics[i] = adminapi.TopicUsage(t)
	}
	return usage
}

func (n *Node) measureDisk() { n.space.Forecast(n.replicaSizes) }

func (n *Node) replicaSizes() (sizes []diskspace.Replica) {
	for slot := range n.localReplicas.Slots() {
		if replica := slot.Replica(); replica != nil {
			sizes = append(sizes, diskspace.Replica{
				Group:   slot.Partition().Group,
				Topic:   slot.Topic().Name,
				Bytes:   replica.Size(),
				Copying: n.isCopying(slot.Partition()),
			})
		}
	}
	return sizes
}

// isCopying reports whether this node's replica of a partition has yet to become a voter.
func (n *Node) isCopying(p *metadata.Partition) bool {
	if p.Settled() {
		return false
	}

	placement := p.Placement()
	own, _ := placement.On(n.NodeID())
	return !slices.Contains(placement.Voters, own)
}
