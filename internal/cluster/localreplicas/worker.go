package localreplicas

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// workerCount is the number of replicas that are opened or closed concurrently.
const workerCount = 16

// creationsMax is the number of replicas that are created concurrently, and so can share their
// syncs; see raftlog.Creator.
const creationsMax = 1024

// ErrTopicDeleted means that a job is obsolete: the deletion of its topic takes over.
var ErrTopicDeleted = errors.New("topic was deleted")

// errHeld means that a job waits for the end of the replay.
var errHeld = errors.New("job is held")

// State tells which replicas exist on the disk. *statefile.File implements it.
type State interface {
	Group(raftid.Group) (statefile.GroupState, bool)
	HasReplica(raftid.Group) bool
}

// Opening describes a replica to open.
type Opening struct {
	Slot     Slot
	Replica  raftid.Replica
	Settings *partition.Settings
	// Topic is the version in which this node first saw the partition. Slot has the newest.
	Topic *metadata.Topic
	// Logger has the topic and partition as attributes.
	Logger *slog.Logger
}

// WorkerConfig has the operations that jobs consist of. All fields are required. The functions are
// called concurrently for different partitions.
type WorkerConfig struct {
	State  State
	Logger *slog.Logger

	// Open opens a replica, and creates it if necessary.
	Open func(Opening) (*partition.Replica, error)
	// HandOver transfers the leadership of a replica that is about to leave, if it has it.
	HandOver func(context.Context, raftgroup.Member)
	// Retire disposes of a slot's files, unless they belong to the replica next. It may return
	// ErrTopicDeleted.
	Retire func(s Slot, next raftid.Replica) error
	// Remove queues the files of a deleted topic's closed replicas for removal.
	Remove func(...raftid.Group)

	// OnOffline is told why a replica has got an offline placeholder.
	OnOffline func(Opening, error)
	// OnLeft is called when a replica that has left its partition is closed.
	OnLeft func()
	// OnRetried is called after each retry of a postponed job.
	OnRetried func()
	// OnDiskFull gets the errors of a full disk.
	OnDiskFull func(error)

	// Ready reports whether the node has started. Until then AwaitAllOpen returns the errors that
	// end the node, and afterward Fatal gets them.
	Ready func() bool
	Fatal func(error)
}

// worker carries out jobs. It holds a slot's lock while it changes that slot.
type worker struct {
	WorkerConfig
	manager *Manager
}

// Run opens and closes queued replicas until ctx ends.
func (m *Manager) Run(ctx context.Context, cfg WorkerConfig) {
	stop := context.AfterFunc(ctx, m.close)
	defer stop()

	w := &worker{WorkerConfig: cfg, manager: m}
	creating := make(chan struct{}, creationsMax)
	var workers sync.WaitGroup
	for range workerCount {
		workers.Go(func() {
			for {
				j, ok := m.next()
				switch {
				case !ok:
					return
				case j.kind == closeAndDelete:
					w.deleteReplica(j.Slot)
				case w.State.HasReplica(j.Group()):
					w.openReplica(ctx, j)
				default:
					// Concurrent creations share their syncs, so each gets a goroutine.
					creating <- struct{}{}
					workers.Go(func() {
						defer func() { <-creating }()
						w.openReplica(ctx, j)
					})
				}
			}
		})
	}
	workers.Wait()
}

// openReplica runs a job other than closeAndDelete. An error fails the start, or is fatal after it.
func (w *worker) openReplica(ctx context.Context, j job) {
	err := w.openSlot(ctx, j)
	if errors.Is(err, errHeld) {
		return
	}
	if err != nil {
		err = fmt.Errorf("open %s/%d: %w", j.Topic().Name, j.index, err)
		j.set.failure.CompareAndSwap(nil, &err)
		if w.Ready() && ctx.Err() == nil {
			w.Fatal(err)
		}
	}

	switch j.kind {
	case openRetry:
		w.manager.retryDone()
		w.OnRetried()
	case openFirst:
		if j.set.remaining.Add(-1) == 0 {
			close(j.set.done)
		}
	}
}

// openSlot fills a slot and waits until its replica is ready or offline. It returns only errors
// that are fatal for the node, so that one failed partition does not affect the others.
func (w *worker) openSlot(ctx context.Context, j job) error {
	r, err := w.fillSlot(ctx, j, w.Logger.With("topic", j.Topic().Name, "partition", j.index))
	if r == nil || err != nil {
		return err
	}

	if err := r.WaitOpen(ctx); datadir.IsNewer(err) {
		return err
	}
	return nil // an offline replica has logged the reason itself
}

// fillSlot opens the wanted replica in place of any other, stores it in the slot and returns it. It
// returns nil if none is needed, or if the slot now has an offline placeholder.
func (w *worker) fillSlot(ctx context.Context, j job, logger *slog.Logger) (*partition.Replica, error) {
	s := j.state()
	s.busy.Lock()
	defer s.busy.Unlock()
	if j.set.Deleted() {
		return nil, nil
	}

	// A replica keeps its ID when it is forced, but only a closed log can be forced.
	id := w.manager.wanted(j.Slot)
	if _, due := ForcingDue(w.State, j.Slot, id); due {
		if r := s.replica.Swap(nil); r != nil {
			w.manager.members.remove(j.Group())
			closeReplica(r, logger)
		}
	}

	// Another job may have been first. Only a retry replaces the placeholder of a postponed job.
	retryDue := j.kind == openRetry && s.waiting.Load()
	if r := j.Replica(); r != nil && s.id.Load() == uint64(id) && !retryDue {
		return r, nil
	}

	// While old metadata is replayed, only existing replicas are opened. A missing one may have
	// been moved away or deleted by a later entry, and must be neither created nor reported as
	// corrupt.
	recorded, _ := w.State.Group(j.Group())
	exists := recorded.Replica == id && w.State.HasReplica(j.Group())
	if !exists && w.manager.hold(j) {
		return nil, errHeld
	}

	// An earlier replica of the partition has the same directory, so it must go first.
	s.waiting.Store(false)
	err := w.vacate(ctx, j.Slot, id, logger)
	opening := Opening{Slot: j.Slot, Replica: id, Settings: j.Settings(), Topic: j.set.initial, Logger: logger}
	switch {
	case err != nil && (errors.Is(err, ErrTopicDeleted) || ctx.Err() != nil):
		return nil, nil
	case id == 0:
		return nil, w.leaveSlot(j.Slot, err, logger)
	case err != nil:
		return nil, w.keepOffline(opening, err)
	}

	r, err := w.Open(opening)
	if err != nil {
		return nil, w.keepOffline(opening, err)
	}
	s.replica.Store(r)

	// A change of the settings has skipped the slot while it was empty.
	if j.Settings() != opening.Settings {
		r.ApplyConfig(j.set.Settings)
	}
	return r, nil
}

// ForcingDue returns the request to make a slot's replica id the only voter, if that has not
// happened yet. The term in the state file shows whether it has, so neither a crash nor a replay of
// old metadata forces a replica twice.
func ForcingDue(state State, s Slot, id raftid.Replica) (_ metadata.Forced, due bool) {
	p := s.Partition()
	if p.Settled() {
		return metadata.Forced{}, false
	}

	forced := p.Placement().Forced
	recorded, _ := state.Group(s.Group())
	done := recorded.Replica == id && datadir.IsForced(forced, batch.Term(recorded.Term))
	return forced, id != 0 && forced.Replica == id && !done
}

// keepOffline stores a placeholder for a replica that failed to open. It returns err instead if the
// failure is fatal for the node.
func (w *worker) keepOffline(o Opening, err error) error {
	// A replica that the disk keeps from being created, or its predecessor from being removed, has
	// nothing to repair.
	blocked := vfs.IsUnreadable(err) && !w.State.HasReplica(o.Slot.Group())

	switch {
	case !blocked && (datadir.IsCorruption(err) || datadir.IsUnreadable(err)):
		o.Logger.Error("partition is corrupt and stays offline until it is repaired; "+
			"see `oncemq check-data`", "error", err)
	case datadir.IsDiskFull(err):
		o.Logger.Error("disk full; partition is offline until space is freed", "error", err)
		w.OnDiskFull(err)
		w.manager.postpone(o.Slot)
		err = fmt.Errorf("%w: %w", partition.ErrDiskFull, err)
	case (w.Ready() || blocked) && !datadir.IsNewer(err) && !errors.Is(err, vfs.ErrSync):
		// The replica has acknowledged nothing yet, so a retry is safe.
		o.Logger.Error("failed to open partition; it is offline and will be retried", "error", err)
		w.manager.postpone(o.Slot)
	default:
		return err
	}

	recorded, _ := w.State.Group(o.Slot.Group())
	o.Slot.Replace(partition.OpenOffline(batch.Term(recorded.Term), err))
	w.OnOffline(o, err)
	return nil
}

// vacate closes a slot's replica and retires its files, unless its ID is next. next is 0 if the
// node is to have none. The caller must hold the slot's lock.
func (w *worker) vacate(ctx context.Context, s Slot, next raftid.Replica, logger *slog.Logger) error {
	previous := raftid.Replica(s.state().id.Swap(uint64(next)))
	if previous != next {
		if r := s.state().replica.Swap(nil); r != nil {
			// The transfer spares the others an election. It needs the replica to get messages.
			w.HandOver(ctx, r)
			w.manager.members.remove(s.Group())
			closeReplica(r, logger)
			w.OnLeft()
		}
	}
	return w.Retire(s, next)
}

// leaveSlot ends the job of a partition that this node is to have no replica of. err is the result
// of vacate. It returns only errors that are fatal for the node.
func (w *worker) leaveSlot(s Slot, err error, logger *slog.Logger) error {
	switch {
	case err == nil:
		w.manager.release(s)
	case errors.Is(err, vfs.ErrSync):
		return err
	case datadir.IsCorruption(err):
		logger.Error("orphaned partition directory; not removing it", "error", err)
	case !errors.Is(err, context.Canceled):
		if datadir.IsDiskFull(err) {
			w.OnDiskFull(err)
		}
		logger.Error("failed to remove replica that has left its partition; retrying", "error", err)
		w.manager.postpone(s)
	}
	return nil
}

// deleteReplica closes a replica of a deleted topic and queues its files for removal.
func (w *worker) deleteReplica(s Slot) {
	if err := s.close(); err != nil {
		w.Logger.Warn("failed to close partition of deleted topic",
			"topic", s.Topic().Name, "partition", s.index, "error", err)
	}
	w.manager.members.remove(s.Group()) // after close, since a concurrent open may have just added it

	w.manager.limit.free(1)
	w.Remove(s.Group())
	if s.set.unclosed.Add(-1) == 0 {
		w.manager.markClosed(s.set)
	}
}
