package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/base/iolock"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/reconciler"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// placerWorkers is the number of replicas that are opened or closed concurrently.
const placerWorkers = 16

// placerCreations is the number of replicas that are created concurrently, and so can share their
// syncs; see raftlog.Creator.
const placerCreations = 1024

// placer tracks the local replicas and queues the jobs that open and close them.
type placer struct {
	node int32 // this node
	// admitted is the first incarnation that this disk may open.
	admitted uint32
	// stored are the Raft groups that had files or a live record at the start, and that the
	// metadata has not shown yet.
	stored  map[seglog.GroupID]bool
	limit   *partitionLimit
	creator raftlog.Creator
	mu      sync.Mutex
	wakeup  sync.Cond                    // a job was added, or the placer was closed
	topics  map[[16]byte][]*partitionSet // by topic ID, in partition order
	// deleted are the sets of deleted topics that still have replicas to close, by topic ID.
	deleted map[[16]byte][]*partitionSet
	// queues hold at most one job of each kind per partition, and none is empty. They take turns,
	// so that a large topic does not delay the topics after it.
	queues    [][]job
	postponed []job // open jobs that failed and wait for resume
	retrying  int   // unfinished jobs of kind openRetry
	started   bool
	closed    bool
	// replaying is set from start until endReplay, while the metadata may be older than this run.
	// deletedInReplay are the topics deleted in that time, and held are the jobs that wait for its
	// end.
	replaying       bool
	deletedInReplay []*metadata.Topic
	held            []job
}

// partitionSet is the partitions of a topic that this node learned of together: the initial ones,
// or those added later.
type partitionSet struct {
	// topic is the topic as of when the set was added, and latest its newest version.
	topic  *metadata.Topic
	latest atomic.Pointer[metadata.Topic]
	first  int32
	// occupiedList is replaced, not modified, with the mutex of the placer held.
	occupiedList atomic.Pointer[[]int32]
	partitions   []slot        // indexed from first; empty unless local
	remaining    atomic.Int32  // jobs of kind openFirst still to finish
	done         chan struct{} // closed when remaining is 0
	failure      atomic.Pointer[error]
	// settings are the replicas' current or pending settings.
	settings atomic.Pointer[partition.Settings]

	deleted   atomic.Bool
	unclosed  atomic.Int32  // local replicas still to close after a deletion
	allClosed chan struct{} // closed when unclosed is 0
}

// slot holds a partition's local replica.
type slot struct {
	replica atomic.Pointer[partition.Replica]
	// busy is held while a worker opens or closes the replica. A topic can be deleted while it is
	// being created, and the close must then wait for the open.
	busy iolock.Mutex
	// id is the seglog.ReplicaID that the slot holds or is about to, or 0. It is set with busy
	// held.
	id atomic.Uint64
	// waiting is set while replica is a placeholder for a postponed job to replace.
	waiting atomic.Bool
	queued  bool // a job of kind follow is queued or held; guarded by the placer's mutex
	// keyCounts is nil until a replica of the slot has counted something about idempotency keys.
	keyCounts atomic.Pointer[keyCounters]
}

// job gives a slot the replica that the newest placement has for this node, if any, or closes the
// replica because the topic was deleted.
type job struct {
	topic     *partitionSet
	partition int32
	kind      jobKind
}

type jobKind uint8

const (
	openFirst jobKind = iota
	openRetry         // after postpone
	follow            // after a change of the placement
	closeAndDelete
)

func (j job) slot() *slot { return j.topic.slot(j.partition) }

func (j job) group() seglog.GroupID {
	return seglog.GroupID(j.topic.topic.Partitions[j.partition].Group)
}

func (j job) id() metadata.PartitionID {
	return metadata.PartitionID{Topic: j.topic.topic.ID, Partition: j.partition}
}

func (p *placer) init(node int32, admitted uint32, limit *partitionLimit) {
	p.node, p.admitted, p.limit = node, admitted, limit
	p.wakeup.L, p.creator.After = &p.mu, afterFunc
	p.topics = make(map[[16]byte][]*partitionSet)
	p.deleted = make(map[[16]byte][]*partitionSet)
}

// add queues a topic's new and moved partitions and applies settings to all of its partitions. The
// metadata group's loop calls it before publishing the change. It does not block.
func (p *placer) add(t *metadata.Topic, settings *partition.Settings) {
	p.mu.Lock()
	defer p.mu.Unlock()
	known := p.topics[t.ID]
	first := 0
	for _, k := range known {
		k.applyConfig(settings)
		p.followMoves(k, t)
		first += len(k.partitions)
	}
	if first == len(t.Partitions) {
		return
	}
	topic := &partitionSet{
		topic: t, first: int32(first), partitions: make([]slot, len(t.Partitions)-first),
		done: make(chan struct{}), allClosed: make(chan struct{}),
	}
	topic.settings.Store(settings)
	topic.latest.Store(t)
	var local []int32
	for i := first; i < len(t.Partitions); i++ {
		group := seglog.GroupID(t.Partitions[i].Group)
		if p.stored[group] || p.replicaFor(&t.Partitions[i]) != 0 {
			local = append(local, int32(i))
		}
		delete(p.stored, group)
	}
	topic.occupiedList.Store(&local)
	topic.remaining.Store(int32(len(local)))
	if len(local) == 0 {
		close(topic.done)
	}
	p.topics[t.ID] = append(known, topic)
	p.limit.commit(t.ID, len(local))
	p.queue(topic, openFirst)
}

// replicaFor returns the replica of a partition that this disk is to run, or 0.
func (p *placer) replicaFor(partition *metadata.Partition) seglog.ReplicaID {
	if !slices.Contains(partition.Replicas, p.node) {
		return 0
	}
	return reconciler.LocalReplica(partition.Placement(), p.node, p.admitted)
}

// followMoves queues the partitions of a set whose local replica differs in t. The caller must hold
// mu.
func (p *placer) followMoves(set *partitionSet, t *metadata.Topic) {
	old, local := set.latest.Swap(t), set.occupied()
	var added []int32
	var jobs []job
	for i := set.first; i < set.first+int32(len(set.partitions)); i++ {
		before, now := &old.Partitions[i], &t.Partitions[i]
		if before.Equal(*now) || p.replicaFor(before) == p.replicaFor(now) && !p.isNewlyForced(before, now) {
			continue
		}
		if _, occupied := slices.BinarySearch(local, i); !occupied {
			added = append(added, i)
		}
		if s := set.slot(i); !s.queued {
			s.queued, jobs = true, append(jobs, job{set, i, follow})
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

// wanted returns the replica that a job's slot is to hold, or 0. The slot stays local until
// release.
func (p *placer) wanted(j job) seglog.ReplicaID {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.replicaFor(j.topic.partition(j.partition))
}

// release records that a job's slot has neither a replica nor files, unless it is to get new ones.
// The caller must hold the slot's lock.
func (p *placer) release(j job) {
	p.mu.Lock()
	defer p.mu.Unlock()
	at, occupied := slices.BinarySearch(j.topic.occupied(), j.partition)
	if occupied && !j.topic.deleted.Load() && p.replicaFor(j.topic.partition(j.partition)) == 0 {
		j.topic.occupiedList.Store(new(slices.Delete(slices.Clone(j.topic.occupied()), at, at+1)))
		p.limit.free(1)
	}
}

// replicaID returns the ID of a partition's local replica, which may be offline or still opening,
// or 0 if there is none.
func (p *placer) replicaID(id metadata.PartitionID) seglog.ReplicaID {
	if set, ok := p.find(id.Topic, id.Partition); ok {
		return seglog.ReplicaID(set.slot(id.Partition).id.Load())
	}
	return 0
}

func (t *partitionSet) slot(partition int32) *slot { return &t.partitions[partition-t.first] }

// occupied returns the partitions that have or are to get a replica on this node, ascending. The
// caller must not modify the slice.
func (t *partitionSet) occupied() []int32 { return *t.occupiedList.Load() }

// partition returns the newest version of a partition.
func (t *partitionSet) partition(i int32) *metadata.Partition { return &t.latest.Load().Partitions[i] }

// applyConfig passes changed settings to the open replicas. fillSlot covers those being opened.
func (t *partitionSet) applyConfig(settings *partition.Settings) {
	if *t.settings.Swap(settings) == *settings {
		return
	}
	for _, i := range t.occupied() {
		if r := t.slot(i).replica.Load(); r != nil {
			r.ApplyConfig(t.settings.Load)
		}
	}
}

// remove queues the closing of a deleted topic's replicas. Like add, it is called by the metadata
// group's loop.
func (p *placer) remove(t *metadata.Topic) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.replaying {
		p.deletedInReplay = append(p.deletedInReplay, t)
	}
	for _, topic := range p.topics[t.ID] {
		topic.deleted.Store(true)
		switch {
		case !p.started: // deleted in an earlier run; see resumeDeletions
			p.limit.free(len(topic.occupied()))
		case len(topic.occupied()) == 0:
			close(topic.allClosed)
		default:
			topic.unclosed.Store(int32(len(topic.occupied())))
			p.deleted[t.ID] = append(p.deleted[t.ID], topic)
			p.queue(topic, closeAndDelete)
		}
	}
	delete(p.topics, t.ID)
}

func (p *placer) queue(topic *partitionSet, kind jobKind) {
	jobs := make([]job, len(topic.occupied()))
	for i, partition := range topic.occupied() {
		jobs[i] = job{topic, partition, kind}
	}
	p.addQueue(jobs)
}

func (p *placer) addQueue(jobs []job) {
	if len(jobs) > 0 {
		p.queues = append(p.queues, jobs)
		p.wakeup.Broadcast()
	}
}

// start must be called before the first job runs: topics deleted from now on may have open
// replicas.
func (p *placer) start() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.started, p.replaying = true, true
}

// hold keeps a job until endReplay. It returns false if the replay has already ended.
func (p *placer) hold(j job) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if s := j.slot(); p.replaying && (j.kind != follow || !s.queued) {
		p.held, s.queued = append(p.held, j), s.queued || j.kind == follow
	}
	return p.replaying
}

// endReplay queues the held jobs. It returns the topics deleted since start, whose replicas the
// placer closes and removes.
func (p *placer) endReplay() []*metadata.Topic {
	p.mu.Lock()
	defer p.mu.Unlock()
	deleted := p.deletedInReplay
	p.addQueue(p.held)
	p.replaying, p.deletedInReplay, p.held = false, nil, nil
	return deleted
}

func (p *placer) next() (job, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.queues) == 0 && !p.closed {
		p.wakeup.Wait()
	}
	if p.closed {
		return job{}, false
	}
	jobs := p.queues[0]
	p.queues[0] = nil
	p.queues = p.queues[1:]
	if len(jobs) > 1 {
		p.queues = append(p.queues, jobs[1:])
	}
	if jobs[0].kind == follow {
		jobs[0].slot().queued = false
	}
	return jobs[0], true
}

// postpone keeps a failed open job until resume.
func (p *placer) postpone(j job) {
	p.mu.Lock()
	defer p.mu.Unlock()
	j.slot().waiting.Store(true)
	p.postponed = append(p.postponed, job{j.topic, j.partition, openRetry})
}

// resume queues all postponed jobs.
func (p *placer) resume() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.addQueue(p.postponed)
	p.retrying += len(p.postponed)
	p.postponed = nil
}

// retryDone records that an openRetry job has finished or was postponed again.
func (p *placer) retryDone() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.retrying--
}

// hasPostponed reports whether any replica is waiting for, or undergoing, a retry.
func (p *placer) hasPostponed() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.postponed)+p.retrying > 0
}

func (p *placer) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	p.wakeup.Broadcast()
}

// find returns the set that contains a partition.
func (p *placer) find(topic [16]byte, partition int32) (*partitionSet, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	sets := p.topics[topic]
	at := sort.Search(len(sets), func(i int) bool { return partition < sets[i].first+int32(len(sets[i].partitions)) })
	if partition < 0 || at == len(sets) {
		return nil, false
	}
	return sets[at], true
}

// closing returns a channel that is closed when one more set of a deleted topic is closed, or
// closedChannel if none is left.
func (p *placer) closing(topic [16]byte) <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	if sets := p.deleted[topic]; len(sets) > 0 {
		return sets[0].allClosed
	}
	return closedChannel
}

var closedChannel = func() chan struct{} { c := make(chan struct{}); close(c); return c }()

func (p *placer) all() []*partitionSet {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Concat(slices.Collect(maps.Values(p.topics))...)
}

// replicas returns the replicas that are open.
func (p *placer) replicas() []*partition.Replica {
	var list []*partition.Replica
	for _, t := range p.all() {
		for _, i := range t.occupied() {
			if r := t.slot(i).replica.Load(); r != nil {
				list = append(list, r)
			}
		}
	}
	return list
}

// awaitAllOpen waits until all currently known partitions are open, and returns the first failure.
func (p *placer) awaitAllOpen(ctx context.Context) error {
	for _, t := range p.all() {
		if err := t.awaitOpen(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (t *partitionSet) awaitOpen(ctx context.Context) error {
	select {
	case <-t.done:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if err := t.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// awaitUsable is like awaitOpen, but also fails if a partition whose only replica is local is
// offline.
func (t *partitionSet) awaitUsable(ctx context.Context) error {
	if err := t.awaitOpen(ctx); err != nil {
		return err
	}
	for _, i := range t.occupied() {
		if r := t.slot(i).replica.Load(); r != nil && len(t.partition(i).Replicas) == 1 {
			if err := r.Status().Offline; err != nil {
				return fmt.Errorf("%w: %s/%d: %w", raftgroup.ErrOffline, t.topic.Name, i, err)
			}
		}
	}
	return nil
}

// markClosed records that all replicas of a deleted set are closed.
func (p *placer) markClosed(t *partitionSet) {
	p.mu.Lock()
	defer p.mu.Unlock()
	id := t.topic.ID
	p.deleted[id] = slices.DeleteFunc(p.deleted[id], func(set *partitionSet) bool { return set == t })
	if len(p.deleted[id]) == 0 {
		delete(p.deleted, id)
	}
	close(t.allClosed)
}

// closeAll closes all replicas concurrently, since each waits for its accepted batches.
func (p *placer) closeAll() error {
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

// close closes the replica, if there is one.
func (s *slot) close() error {
	s.busy.Lock()
	defer s.busy.Unlock()
	if r := s.replica.Swap(nil); r != nil {
		return r.Close()
	}
	return nil
}
