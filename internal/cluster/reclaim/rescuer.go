package reclaim

import (
	"context"
	"encoding/binary"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/localreplicas"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/replication/partition"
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

// Peers reaches the other nodes.
type Peers interface {
	peercall.Caller
	Peers() []transport.Peer
}

// RescuerConfig is what a Rescuer needs. All fields are required.
type RescuerConfig struct {
	Dir           *datadir.Dir
	LocalReplicas *localreplicas.Manager
	Peers         Peers
	// Full reports whether the disk is below its low-water mark, and Space queries the file system.
	Full  func() bool
	Space func() (free, total int64, err error)
	// Parked returns the number of Raft groups whose accepted writes wait for space.
	Parked func() int
	// Ready reports whether the node has finished its start.
	Ready func() bool
	// Retry retries the opens, removals and snapshots that have failed for lack of space.
	Retry func()
	// Events is Logger behind the summarizer, for the lines that each partition may log.
	Logger, Events *slog.Logger
}

// Rescuer keeps a full disk from blocking the work that frees it.
type Rescuer struct {
	cfg      RescuerConfig
	reopened atomic.Int64

	// retriedAt is the lowest free space since postponed work was last retried, or -1.
	retriedAt int64
	// reopenAt is when a replica is reopened if its batches are still parked.
	reopenAt map[raftid.Group]time.Time
	shedLog  loglimit.Limiter
}

// NewRescuer returns a Rescuer that does nothing until Run.
func NewRescuer(cfg RescuerConfig) *Rescuer {
	return &Rescuer{
		cfg:       cfg,
		retriedAt: -1,
		reopenAt:  map[raftid.Group]time.Time{},
		shedLog:   loglimit.Limiter{Interval: time.Minute},
	}
}

// Reopened returns the number of replicas that gave up batches which did not fit on the disk.
func (r *Rescuer) Reopened() int64 { return r.reopened.Load() }

// Run watches the disk until ctx ends. Start it before the node is ready, which takes a write.
func (r *Rescuer) Run(ctx context.Context) {
	workqueue.Repeat(ctx, rescueInterval, nil, func() {
		if !r.cfg.Full() {
			r.retriedAt = -1
			return
		}

		if r.cfg.Ready() {
			r.reopenParked()
			r.retryPostponed()
		}
		if r.cfg.Parked() > 0 {
			r.shedDeleted(ctx)
		}
	})
}

// retryPostponed retries opens, removals and snapshots whenever some space is freed, the reserve
// for example. The disk may not recover without them.
func (r *Rescuer) retryPostponed() {
	free, _, err := r.cfg.Space()
	if err != nil {
		return
	}

	if free > r.retriedAt {
		r.cfg.Retry()
	}
	r.retriedAt = free
}

// reopenParked closes and reopens the replicas of replicated partitions whose batches wait for
// space. Votes, segment rolls and snapshots queue behind those batches. To its Raft group this is a
// restart of the replica, which loses only what it has not acknowledged.
func (r *Rescuer) reopenParked() {
	now := monotonic.Now()
	for group, at := range r.reopenAt {
		if now.Sub(at) > reopenAfter { // the batches were written
			delete(r.reopenAt, group)
		}
	}

	for slot := range r.cfg.LocalReplicas.Slots() {
		p := slot.Replica()
		if p == nil || len(slot.Partition().Replicas) == 1 || !p.BatchesParked() {
			continue
		}

		switch at, known := r.reopenAt[slot.Group()]; {
		case !known:
			r.reopenAt[slot.Group()] = now.Add(reopenAfter)
		case !now.Before(at):
			r.reopenAt[slot.Group()] = now.Add(reopenPause)
			r.Reopen(slot, p)
		}
	}
}

// Reopen closes p, unless it was deleted or replaced, and has the localreplicas.Manager open it
// again.
func (r *Rescuer) Reopen(slot localreplicas.Slot, p *partition.Replica) {
	_ = slot.WhileHolding(p, func() error {
		logger := r.cfg.Events.With("topic", slot.Topic().Name, "partition", slot.Index())
		logger.Warn("disk full; reopening replica without its unwritten batches, which it has not acknowledged")
		r.reopened.Add(1)
		r.cfg.LocalReplicas.Reopen(slot, partition.OpenOffline(p.Status().Term, partition.ErrDiskFull), logger)
		return nil
	})
}

// shedDeleted sheds the indexes of the local Raft groups whose topics a peer knows to be deleted.
// Without any free space this node cannot store the metadata entry that would tell it.
func (r *Rescuer) shedDeleted(ctx context.Context) {
	groups := r.cfg.Dir.State.Groups()
	var request []byte
	for _, g := range groups[:min(len(groups), deletedGroupsMax)] {
		request = binary.BigEndian.AppendUint64(request, uint64(g))
	}

	for _, peer := range r.cfg.Peers.Peers() {
		limited, cancel := context.WithTimeout(ctx, rescueInterval)
		reply, err := r.cfg.Peers.Call(limited, int32(peer.ID), peercall.DeletedGroups, request)
		cancel()
		if err != nil {
			continue
		}

		for ; len(reply) >= 8; reply = reply[8:] {
			if g := raftid.Group(binary.BigEndian.Uint64(reply)); g != datadir.MetadataGroup {
				r.shed(g)
			}
		}
	}
}

func (r *Rescuer) shed(g raftid.Group) {
	err := ShedIndexes(r.cfg.Dir, g)
	if err == nil {
		return
	}
	if suppressed, ok := r.shedLog.Allow(monotonic.Now()); ok {
		r.cfg.Logger.Warn("failed to free the indexes of a deleted topic", "error", err, "suppressed", suppressed)
	}
}

// ServeDeletedGroups serves peercall.DeletedGroups, which the Rescuers of other nodes call.
func ServeDeletedGroups(view *metadata.View, body []byte) (reply []byte, err error) {
	if len(body)%8 != 0 {
		return nil, peercall.ErrMalformed
	}

	for group := range slices.Chunk(body, 8) {
		if view.GroupDeleted(binary.BigEndian.Uint64(group)) {
			reply = append(reply, group...)
		}
	}
	return reply, nil
}
