package localreplicas

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/moverules"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Placer tracks the local replicas and queues the jobs that open and close them. It is safe for
// concurrent use.
type Placer struct {
	node     int32
	admitted uint32
	limit    *Limit
	members  *Members

	mu     sync.Mutex
	topics map[[16]byte][]*Set // by topic ID, in partition order
	// deleted are the sets of deleted topics that still have replicas to close, by topic ID.
	deleted map[[16]byte][]*Set
	// stored are the Raft groups of SetStored that the metadata has not shown yet.
	stored map[seglog.GroupID]bool

	// queues hold at most one job of each kind per partition, and none is empty. They take turns,
	// so that a large topic does not delay the topics after it.
	queues    [][]job
	wakeup    sync.Cond // a job was added, or the placer was closed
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

// New returns the placer of a node. admitted is the first incarnation that its disk may open.
func New(node int32, admitted uint32, limit *Limit, members *Members) *Placer {
	p := &Placer{
		node:     node,
		admitted: admitted,
		limit:    limit,
		members:  members,
		topics:   make(map[[16]byte][]*Set),
		deleted:  make(map[[16]byte][]*Set),
	}
	p.wakeup.L = &p.mu
	return p
}

// SetStored names the Raft groups that had files or a live record at the start, and takes over the
// map. They get a job even if the metadata places them elsewhere. Call it before the first Add.
func (p *Placer) SetStored(groups map[seglog.GroupID]bool) { p.stored = groups }

// Add queues a topic's new and moved partitions and applies settings to all of its partitions. The
// metadata group's loop calls it before publishing the change. It does not block.
func (p *Placer) Add(t *metadata.Topic, settings *partition.Settings) {
	p.mu.Lock()
	defer p.mu.Unlock()

	first := 0
	for _, set := range p.topics[t.ID] {
		set.applyConfig(settings)
		p.followMoves(set, t)
		first += len(set.partitions)
	}
	if first == len(t.Partitions) {
		return
	}

	var local []int32
	for i := first; i < len(t.Partitions); i++ {
		group := seglog.GroupID(t.Partitions[i].Group)
		if p.stored[group] || p.replicaFor(&t.Partitions[i]) != 0 {
			local = append(local, int32(i))
		}
		delete(p.stored, group)
	}

	set := newSet(t, first, local, settings)
	p.topics[t.ID] = append(p.topics[t.ID], set)
	p.limit.commit(t.ID, len(local))
	p.queue(set, openFirst)
}

// replicaFor returns the replica of a partition that this disk is to run, or 0.
func (p *Placer) replicaFor(partition *metadata.Partition) seglog.ReplicaID {
	if !slices.Contains(partition.Replicas, p.node) {
		return 0
	}
	return moverules.LocalReplica(partition.Placement(), p.node, p.admitted)
}

// followMoves queues the partitions of a set whose local replica differs in t. The caller must hold
// mu.
func (p *Placer) followMoves(set *Set, t *metadata.Topic) {
	old := set.topic.Swap(t)
	local := set.occupied()

	var added []int32
	var jobs []job
	for i := set.first; i < set.end(); i++ {
		before, now := &old.Partitions[i], &t.Partitions[i]
		if before.Equal(*now) || p.replicaFor(before) == p.replicaFor(now) && !p.isNewlyForced(before, now) {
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
		p.limit.free(-len(added))
		added = append(added, local...)
		slices.Sort(added)
		set.occupiedList.Store(&added)
	}
	p.addQueue(jobs)
}

// isNewlyForced reports whether a change of a partition makes the local replica its only voter.
func (p *Placer) isNewlyForced(before, now *metadata.Partition) bool {
	forced := now.Placement().Forced
	return forced.Replica.Node() == p.node && forced != before.Placement().Forced
}

// wanted returns the replica that a slot is to hold, or 0. The slot stays local until release.
func (p *Placer) wanted(s Slot) seglog.ReplicaID {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.replicaFor(s.Partition())
}

// release records that a slot has neither a replica nor files, unless it is to get new ones.
// The caller must hold the slot's lock.
func (p *Placer) release(s Slot) {
	p.mu.Lock()
	defer p.mu.Unlock()
	at, occupied := slices.BinarySearch(s.set.occupied(), s.index)
	if occupied && !s.set.deleted.Load() && p.replicaFor(s.Partition()) == 0 {
		s.set.occupiedList.Store(new(slices.Delete(slices.Clone(s.set.occupied()), at, at+1)))
		p.limit.free(1)
	}
}

// Remove queues the closing of a deleted topic's replicas. Like Add, it is called by the metadata
// group's loop.
func (p *Placer) Remove(t *metadata.Topic) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.replaying {
		p.deletedInReplay = append(p.deletedInReplay, t)
	}

	for _, set := range p.topics[t.ID] {
		set.deleted.Store(true)
		switch {
		case !p.started: // it was deleted in an earlier run, so no replica is open
			p.limit.free(len(set.occupied()))
		case len(set.occupied()) == 0:
			close(set.allClosed)
		default:
			set.unclosed.Store(int32(len(set.occupied())))
			p.deleted[t.ID] = append(p.deleted[t.ID], set)
			p.queue(set, closeAndDelete)
		}
	}
	delete(p.topics, t.ID)
}

// markClosed records that all replicas of a deleted set are closed.
func (p *Placer) markClosed(t *Set) {
	p.mu.Lock()
	defer p.mu.Unlock()
	id := t.Topic().ID
	p.deleted[id] = slices.DeleteFunc(p.deleted[id], func(set *Set) bool { return set == t })
	if len(p.deleted[id]) == 0 {
		delete(p.deleted, id)
	}
	close(t.allClosed)
}

// Closing returns a channel that is closed when one more set of a deleted topic is closed, or nil
// if none is left.
func (p *Placer) Closing(topic [16]byte) <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	if sets := p.deleted[topic]; len(sets) > 0 {
		return sets[0].allClosed
	}
	return nil
}

// Reopen closes a slot's replica and has a worker open it again. Until then the slot holds
// placeholder. Call it within Slot.WhileHolding.
func (p *Placer) Reopen(s Slot, placeholder *partition.Replica, logger *slog.Logger) {
	p.members.remove(s.Group())
	closeReplica(s.state().replica.Swap(placeholder), logger)
	p.postpone(s)
	p.Resume()
}

func closeReplica(r *partition.Replica, logger *slog.Logger) {
	if err := r.Close(); err != nil {
		logger.Warn("failed to close replica", "error", err)
	}
}

// AwaitAllOpen waits until all currently known partitions are open, and returns the first failure.
func (p *Placer) AwaitAllOpen(ctx context.Context) error {
	for _, t := range p.Sets() {
		if err := t.awaitOpen(ctx); err != nil {
			return err
		}
	}
	return nil
}

// CloseAll closes all replicas concurrently, since each waits for its accepted batches. Run
// must have returned.
func (p *Placer) CloseAll() error {
	p.mu.Lock()
	topics := slices.Concat(slices.AppendSeq(slices.Collect(maps.Values(p.topics)), maps.Values(p.deleted))...)
	p.mu.Unlock()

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
