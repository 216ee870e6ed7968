package node

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/copyspace"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/placer"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/diskspace"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

const (
	// rescueInterval is how often a node with a full disk looks for a way out.
	rescueInterval = time.Second
	// reopenAfter is how long the batches of a replicated partition wait for space before the
	// replica gives them up. reopenPause limits how often one replica does, since it rereads its
	// active segment.
	reopenAfter = 3 * time.Second
	reopenPause = 10 * time.Second
	// deletedGroupsMax limits the Raft groups in one peercall.DeletedGroups.
	deletedGroupsMax = 1 << 18
)

const waitingForSpace = "disk full; waiting for free space to start"

// retryWithSpace runs a startup step, and repeats it while it fails for lack of space. It releases
// the reserve first, and then waits for an operator, since nothing that frees space runs yet.
func (n *Node) retryWithSpace(ctx context.Context, step func() error) error {
	for waiting := false; ; {
		err := step()
		if !datadir.IsDiskFull(err) {
			if waiting {
				n.reportWaiting("")
			}
			return err
		}
		if n.space.ReleaseReserve() {
			continue
		}
		if !waiting {
			waiting = true
			n.env.Logger.Error(waitingForSpace, "dir", n.cfg.Dir, "error", err)
		}
		n.reportWaiting(waitingForSpace)
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(rescueInterval):
		}
	}
}

// rescue keeps a full disk from blocking the work that frees it.
type rescue struct {
	node *Node
	// retriedAt is the lowest free space since postponed work was last retried, or -1.
	retriedAt int64
	// reopenAt is when a replica is reopened if its batches are still parked.
	reopenAt map[seglog.GroupID]time.Time
	shedLog  loglimit.Limiter
}

// runRescue runs until the node is closed. It starts before the node is ready, which takes a write.
func (n *Node) runRescue() {
	r := &rescue{node: n, retriedAt: -1, reopenAt: make(map[seglog.GroupID]time.Time), shedLog: loglimit.Limiter{Interval: time.Minute}}
	workqueue.Repeat(n.running, rescueInterval, nil, func() {
		if !n.space.Full() {
			r.retriedAt = -1
			return
		}
		if n.ready.Load() {
			r.reopenParked()
			r.retryPostponed()
		}
		if n.flushers.Parked() > 0 {
			r.shedDeleted()
		}
	})
}

// retryPostponed retries opens, removals and snapshots whenever some space is freed, the reserve
// for example. The disk may not recover without them.
func (r *rescue) retryPostponed() {
	n := r.node
	free, _, err := n.Space()
	if err != nil {
		return
	}
	if free > r.retriedAt {
		n.resume()
		n.scheduleOnAll(raftgroup.TaskRetrySnapshots)
	}
	r.retriedAt = free
}

// reopenParked closes and reopens the replicas of replicated partitions whose batches wait for
// space. Votes, segment rolls and snapshots queue behind those batches. To its Raft group this is a
// restart of the replica, which loses only what it has not acknowledged.
func (r *rescue) reopenParked() {
	n, now := r.node, monotonic.Now()
	for group, at := range r.reopenAt {
		if now.Sub(at) > reopenAfter { // the batches were written
			delete(r.reopenAt, group)
		}
	}
	for _, set := range n.placer.Sets() {
		for slot := range set.Slots() {
			p, placement := slot.Replica(), slot.Partition()
			if p == nil || len(placement.Replicas) == 1 || !p.BatchesParked() {
				continue
			}
			group := seglog.GroupID(placement.Group)
			if at, known := r.reopenAt[group]; !known {
				r.reopenAt[group] = now.Add(reopenAfter)
			} else if !now.Before(at) {
				r.reopenAt[group] = now.Add(reopenPause)
				n.reopenReplica(slot, p)
			}
		}
	}
}

// reopenReplica closes p, unless it was deleted or replaced, and has the placer open it again.
func (n *Node) reopenReplica(slot placer.Slot, p *partition.Replica) {
	_ = slot.WhileHolding(p, func() error {
		logger := n.events.With("topic", slot.Topic().Name, "partition", slot.Index())
		logger.Warn("disk full; reopening replica without its unwritten batches, which it has not acknowledged")
		n.reopened.Add(1)
		n.placer.Reopen(slot, partition.OpenOffline(p.Status().Term, partition.ErrDiskFull), logger)
		return nil
	})
}

// shedDeleted sheds the indexes of the local Raft groups whose topics a peer knows to be deleted.
// Without any free space this node cannot store the metadata entry that would tell it.
func (r *rescue) shedDeleted() {
	n := r.node
	groups := n.dir.State.Groups()
	var request []byte
	for _, g := range groups[:min(len(groups), deletedGroupsMax)] {
		request = binary.BigEndian.AppendUint64(request, uint64(g))
	}
	for _, peer := range n.Peers() {
		ctx, cancel := context.WithTimeout(n.running, rescueInterval)
		reply, err := n.cluster.transport.Call(ctx, peer.ID, peercall.DeletedGroups, request)
		cancel()
		for ; err == nil && len(reply) >= 8; reply = reply[8:] {
			g := seglog.GroupID(binary.BigEndian.Uint64(reply))
			if g == metadataGroup {
				continue
			}
			if err := n.shedIndexes(g); err != nil {
				r.logShedFailure(err)
			}
		}
	}
}

func (r *rescue) logShedFailure(err error) {
	if suppressed, ok := r.shedLog.Allow(monotonic.Now()); ok {
		r.node.env.Logger.Warn("failed to free the indexes of a deleted topic", "error", err, "suppressed", suppressed)
	}
}

// shedIndexes calls raftlog.ShedIndexes for a Raft group of a deleted topic.
func (n *Node) shedIndexes(g seglog.GroupID) error {
	return raftlog.ShedIndexes(n.dir.GroupConfig(g, [16]byte{}, -1), raftgroup.MaxIndex)
}

func (n *Node) serveDeletedGroups(body []byte) (reply []byte, err error) {
	if len(body)%8 != 0 {
		return nil, peercall.ErrMalformed
	}
	for view := n.Topics(); len(body) > 0; body = body[8:] {
		if view.GroupDeleted(binary.BigEndian.Uint64(body)) {
			reply = append(reply, body[:8]...)
		}
	}
	return reply, nil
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
		FS: n.env.FS, Dir: n.cfg.Dir, Now: n.env.Clock.Now, Logger: n.env.Logger,
		LowWaterBytes: n.cfg.Settings.DiskLowWaterBytes, ReserveBytes: n.cfg.Settings.DiskReserveBytes,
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
	n.moves.copies = copyspace.NewGate(n.space)
}

// Space returns the free and total bytes of the data directory's file system.
// It fails while reads hang, since the query may be one of them.
func (n *Node) Space() (free, total int64, err error) {
	if n.ReadsHung() {
		return 0, 0, errors.New("disk reads are hung")
	}
	return n.env.FS.Space(n.cfg.Dir)
}
