package localreplicas

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/moverules"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// Manager tracks the local replicas and queues the jobs that open and close them. It is safe for
// concurrent use.
type Manager struct {
	node     int32
	admitted uint32
	limit    *Limit
	members  *Members

	mu     sync.Mutex
	topics map[[16]byte][]*Set // by topic ID, in partition order
	// deleted are the sets of deleted topics that still have replicas to close, by topic ID.
	deleted map[[16]byte][]*Set
	// stored are the Raft groups of SetStored that the metadata has not shown yet.
	stored map[raftid.Group]bool

	// queues hold at most one job of each kind per partition, and none is empty. They take turns,
	// so that a large topic does not delay the topics after it.
	queues    [][]job
	wakeup    sync.Cond // a job was added, or the manager was closed
	postponed []job     // open jobs that failed and wait for Resume
	retrying  int       // unfinished jobs of kind openRetry
	started   bool
	closed    bool

	// replaying is set from Start until EndReplay, while the metadata may be older than this run.
	// deletedInReplay are the topics deleted in that time, and held are the jobs that wait for its
	// end.
	replaying       bool
	deletedInReplay []*metadata.Topic
	held            []job
}

// New returns the manager of a node. admitted is the first incarnation that its disk may open.
func New(node int32, admitted uint32, limit *Limit, members *Members) *Manager {
	m := &Manager{
		node:     node,
		admitted: admitted,
		limit:    limit,
		members:  members,
		topics:   make(map[[16]byte][]*Set),
		deleted:  make(map[[16]byte][]*Set),
	}
	m.wakeup.L = &m.mu
	return m
}

// SetStored names the Raft groups that had files or a live record at the start, and takes over the
// map. They get a job even if the metadata places them elsewhere. Call it before the first Add.
func (m *Manager) SetStored(groups map[raftid.Group]bool) { m.stored = groups }

// Add queues a topic's new and moved partitions and applies settings to all of its partitions. The
// metadata group's loop calls it before publishing the change. It does not block.
func (m *Manager) Add(t *metadata.Topic, settings *partition.Settings) {
	m.mu.Lock()
	defer m.mu.Unlock()

	first := 0
	for _, set := range m.topics[t.ID] {
		set.applyConfig(settings)
		m.followMoves(set, t)
		first += len(set.partitions)
	}
	if first == len(t.Partitions) {
		return
	}

	var local []int32
	for i := first; i < len(t.Partitions); i++ {
		group := raftid.Group(t.Partitions[i].Group)
		if m.stored[group] || m.replicaFor(&t.Partitions[i]) != 0 {
			local = append(local, int32(i))
		}
		delete(m.stored, group)
	}

	set := newSet(t, first, local, settings)
	m.topics[t.ID] = append(m.topics[t.ID], set)
	m.limit.commit(t.ID, len(local))
	m.queue(set, openFirst)
}

// replicaFor returns the replica of a partition that this disk is to run, or 0.
func (m *Manager) replicaFor(partition *metadata.Partition) raftid.Replica {
	if !slices.Contains(partition.Replicas, m.node) {
		return 0
	}
	return moverules.LocalReplica(partition.Placement(), m.node, m.admitted)
}

// followMoves queues the partitions of a set whose local replica differs in t. The caller must hold
// mu.
func (m *Manager) followMoves(set *Set, t *metadata.Topic) {
	old := set.topic.Swap(t)
	local := set.occupied()

	var added []int32
	var jobs []job
	for i := set.first; i < set.end(); i++ {
		before, now := &old.Partitions[i], &t.Partitions[i]
		if before.Equal(*now) || m.replicaFor(before) == m.replicaFor(now) && !m.isNewlyForced(before, now) {
			continue
		}
		if _, occupied := slices.BinarySearch(local, i); !occupied {
			added = append(added, i)
		}
		if s := set.slot(i).state(); !s.queued {
			s.queued = true
			jobs = append(jobs, job{Slot: set.slot(i), kind: follow})
		}
	}

	if len(added) > 0 {
		m.limit.free(-len(added))
		added = append(added, local...)
		slices.Sort(added)
		set.occupiedList.Store(&added)
	}
	m.addQueue(jobs)
}

// isNewlyForced reports whether a change of a partition makes the local replica its only voter.
func (m *Manager) isNewlyForced(before, now *metadata.Partition) bool {
	forced := now.Placement().Forced
	return forced.Replica.Node() == m.node && forced != before.Placement().Forced
}

// wanted returns the replica that a slot is to hold, or 0. The slot stays local until release.
func (m *Manager) wanted(s Slot) raftid.Replica {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.replicaFor(s.Partition())
}

// release records that a slot has neither a replica nor files, unless it is to get new ones.
// The caller must hold the slot's lock.
func (m *Manager) release(s Slot) {
	m.mu.Lock()
	defer m.mu.Unlock()
	at, occupied := slices.BinarySearch(s.set.occupied(), s.index)
	if occupied && !s.set.deleted.Load() && m.replicaFor(s.Partition()) == 0 {
		s.set.occupiedList.Store(new(slices.Delete(slices.Clone(s.set.occupied()), at, at+1)))
		m.limit.free(1)
	}
}

// Remove queues the closing of a deleted topic's replicas. Like Add, it is called by the metadata
// group's loop.
func (m *Manager) Remove(t *metadata.Topic) {
	m.mu.Lock()
	defer m.mu.Unlock()

	if m.replaying {
		m.deletedInReplay = append(m.deletedInReplay, t)
	}

	for _, set := range m.topics[t.ID] {
		set.deleted.Store(true)
		switch {
		case !m.started: // it was deleted in an earlier run, so no replica is open
			m.limit.free(len(set.occupied()))
		case len(set.occupied()) == 0:
			close(set.allClosed)
		default:
			set.unclosed.Store(int32(len(set.occupied())))
			m.deleted[t.ID] = append(m.deleted[t.ID], set)
			m.queue(set, closeAndDelete)
		}
	}
	delete(m.topics, t.ID)
}

// markClosed records that all replicas of a deleted set are closed.
func (m *Manager) markClosed(t *Set) {
	m.mu.Lock()
	defer m.mu.Unlock()
	id := t.Topic().ID
	m.deleted[id] = slices.DeleteFunc(m.deleted[id], func(set *Set) bool { return set == t })
	if len(m.deleted[id]) == 0 {
		delete(m.deleted, id)
	}
	close(t.allClosed)
}

// Closing returns a channel that is closed when one more set of a deleted topic is closed, or nil
// if none is left.
func (m *Manager) Closing(topic [16]byte) <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	if sets := m.deleted[topic]; len(sets) > 0 {
		return sets[0].allClosed
	}
	return nil
}

// Reopen closes a slot's replica and has a worker open it again. Until then the slot holds
// placeholder. Call it within Slot.WhileHolding.
func (m *Manager) Reopen(s Slot, placeholder *partition.Replica, logger *slog.Logger) {
	m.members.remove(s.Group())
	closeReplica(s.state().replica.Swap(placeholder), logger)
	m.postpone(s)
	m.Resume()
}

func closeReplica(r *partition.Replica, logger *slog.Logger) {
	if err := r.Close(); err != nil {
		logger.Warn("failed to close replica", "error", err)
	}
}

// AwaitAllOpen waits until all currently known partitions are open, and returns the first failure.
func (m *Manager) AwaitAllOpen(ctx context.Context) error {
	for _, t := range m.Sets() {
		if err := t.awaitOpen(ctx); err != nil {
			return err
		}
	}
	return nil
}

// CloseAll closes all replicas concurrently, since each waits for its accepted batches. Run
// must have returned.
func (m *Manager) CloseAll() error {
	m.mu.Lock()
	topics := slices.Concat(slices.AppendSeq(slices.Collect(maps.Values(m.topics)), maps.Values(m.deleted))...)
	m.mu.Unlock()

	var all sync.WaitGroup
	var mu sync.Mutex
	var errs []error
	for _, t := range topics {
		for _, i := range t.occupied() {
			all.Go(func() {
				err := t.slot(i).close()
				mu.Lock()
				defer mu.Unlock()
				errs = append(errs, err)
			})
		}
	}
	all.Wait()
	return errors.Join(errs...)
}
