package repair

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/leadertable"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/repairadvice"
)

const (
	// RebuildInterval is how often a rebuild that was not granted is requested again.
	RebuildInterval = time.Second
	// rebuildTimeout limits one proposal of a rebuild.
	rebuildTimeout = 5 * time.Second
)

var errRebuildNeedsLeader = errors.New(
	"a majority of the replicas must be in sync without this one, and one of them intact")

// RebuilderConfig is what a Rebuilder needs. All fields are required.
type RebuilderConfig struct {
	Self     int32
	Replicas Replicas
	Leaders  *leadertable.Table
	Up       func(node int32) bool
	// LatestView waits for a View with every placement that Replicas may already follow.
	LatestView func() (*metadata.View, error)
	// Execute commits a metadata command.
	Execute func(context.Context, metadata.Command) error
	Logger  *slog.Logger
}

// Rebuilder holds the local replicas that wait for the metadata to grant their rebuild. Its methods
// are safe for concurrent use.
type Rebuilder struct {
	cfg RebuilderConfig

	mu      sync.Mutex
	pending map[metadata.PartitionID]*rebuildRequest
	added   chan struct{} // capacity 1
}

type rebuildRequest struct {
	replica raftid.Replica
	why     error
	// obstacle is the reason for waiting that was last logged. It belongs to Rebuilder.Run.
	obstacle string
}

// NewRebuilder returns a Rebuilder that only collects requests until Run.
func NewRebuilder(cfg RebuilderConfig) *Rebuilder {
	return &Rebuilder{cfg: cfg, pending: map[metadata.PartitionID]*rebuildRequest{}, added: make(chan struct{}, 1)}
}

// Request asks for a partition's current local replica to be replaced by a new one, which copies
// the leader's log. It does not block, and may be called repeatedly. The request stays until it is
// granted, which takes a majority of the other replicas in sync. The old
// files are kept until the new replica votes, if both fit on the disk.
func (r *Rebuilder) Request(id metadata.PartitionID, why error) {
	replica := r.cfg.Replicas.ReplicaID(id)
	if replica == 0 {
		return
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if known := r.pending[id]; known == nil || known.replica != replica {
		r.pending[id] = &rebuildRequest{replica: replica, why: why}
		workqueue.Signal(r.added)
	}
}

// RequestOnly requests the rebuilds of some partitions, and withdraws the other requests that have
// the same reason.
func (r *Rebuilder) RequestOnly(ids []metadata.PartitionID, why error) {
	for _, id := range ids {
		r.Request(id, why)
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.pending, func(id metadata.PartitionID, request *rebuildRequest) bool {
		return errors.Is(request.why, why) && !slices.Contains(ids, id)
	})
}

// cancel withdraws a request, unless it is being granted already.
func (r *Rebuilder) cancel(id metadata.PartitionID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.pending, id)
}

// Reason returns the reason of a pending request, or nil.
func (r *Rebuilder) Reason(id metadata.PartitionID) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if request := r.pending[id]; request != nil {
		return request.why
	}
	return nil
}

// Run proposes the requested rebuilds until ctx ends.
func (r *Rebuilder) Run(ctx context.Context) {
	for {
		r.mu.Lock()
		pending := maps.Clone(r.pending)
		r.mu.Unlock()

		var due <-chan time.Time
		for id, request := range pending {
			if r.try(ctx, id, request) {
				r.finish(id, request)
			} else {
				due = time.After(RebuildInterval)
			}
		}

		select {
		case <-ctx.Done():
			return
		case <-r.added:
		case <-due:
		}
	}
}

// finish drops a request, unless a newer one has taken its place.
func (r *Rebuilder) finish(id metadata.PartitionID, request *rebuildRequest) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.pending[id] == request {
		delete(r.pending, id)
	}
}

// try reports whether a request is granted or obsolete.
func (r *Rebuilder) try(ctx context.Context, id metadata.PartitionID, request *rebuildRequest) bool {
	view, err := r.cfg.LatestView()
	if err != nil {
		return false
	}
	placement, _ := view.Placement(id)
	if current, _ := placement.On(r.cfg.Self); current != request.replica {
		return true
	}

	topic, _ := view.ByID(id.Topic)
	if r.ledWithoutThisNode(&topic.Partitions[id.Partition]) {
		err = r.propose(ctx, view, &metadata.Rebuild{PartitionID: id, Replica: request.replica})
	} else if remedy := repairadvice.ForPartition(topic, id.Partition, r.cfg.Leaders, r.cfg.Up); remedy != "" {
		err = fmt.Errorf("%w; otherwise %s", errRebuildNeedsLeader, remedy)
	} else {
		err = errRebuildNeedsLeader
	}

	request.log(r.cfg.Logger.With("topic", topic.Name, "partition", id.Partition), err)
	return err == nil
}

func (r *Rebuilder) propose(ctx context.Context, view *metadata.View, rebuild *metadata.Rebuild) error {
	// A request may wait for hours, and each rejected proposal would add an entry to the metadata
	// log.
	if err := view.CheckRebuild(rebuild); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, rebuildTimeout)
	defer cancel()
	return r.cfg.Execute(ctx, rebuild)
}

func (r *rebuildRequest) log(logger *slog.Logger, obstacle error) {
	switch {
	case obstacle == nil:
		logger.Warn("rebuilding replica from the leader", "reason", r.why)
	case obstacle.Error() != r.obstacle:
		r.obstacle = obstacle.Error()
		logger.Warn("replica cannot be rebuilt yet", "reason", r.why, "error", obstacle)
	}
}

// ledWithoutThisNode reports whether a partition would keep its leader and a majority in sync if
// the local replica stopped. A local leader counts, since any follower in the ISR can succeed it.
func (r *Rebuilder) ledWithoutThisNode(p *metadata.Partition) bool {
	l := r.cfg.Leaders.Leadership(p)

	others := 0
	intact := false
	for _, node := range l.InSync {
		fault := r.cfg.Leaders.Fault(uint32(node), raftid.Group(p.Group))
		if node != r.cfg.Self && r.cfg.Up(node) && fault.Votes() {
			others++
			intact = intact || fault.Intact()
		}
	}

	// One of the others must be intact, or the local replica may hold the only good copy of an
	// entry.
	return l.Ready && intact && others > len(p.Placement().Voters)/2
}
