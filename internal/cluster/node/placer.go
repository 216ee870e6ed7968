package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// placers is how many replicas are opened or closed at the same time.
const placerWorkers = 16

// placer knows the replicas of this node, and those that are still to be opened or closed.
type placer struct {
	node   int32 // this node
	limit  *partitionLimit
	mu     sync.Mutex
	wakeup sync.Cond                    // jobs grew, or the placer is closed
	topics map[[16]byte][]*partitionSet // ascending
	// deleted are topics some of whose replicas are still to be closed.
	deleted   map[*partitionSet]struct{}
	jobs      []job // at most two a partition
	postponed []job // to open those that cannot be opened at the moment
	retrying  int   // jobs of the kind openAgain that have not ended
	started   bool
	closed    bool
	// replaying is set from start until endReplay, while the metadata may be older than this run.
	// early are the topics deleted in that time, and held are the jobs that wait for its end.
	replaying       bool
	deletedInReplay []*metadata.Topic
	held            []job
}

// placed are partitions of a topic whose replicas are open, or about to be: those that it had when this node first heard of it,
// or those that were added later.
type partitionSet struct {
	topic      *metadata.Topic // as it was then
	first      int32
	local      []int32       // the partitions that have a replica on this node, ascending
	partitions []slot        // from first on; of those that are not here empty
	remaining  atomic.Int32  // of here, to be opened
	done       chan struct{} // closed when remaining is 0
	failure    atomic.Pointer[error]
	// settings are what the replicas obey, or soon will.
	settings atomic.Pointer[partition.Settings]

	deleted   atomic.Bool
	unclosed  atomic.Int32  // of here, of a deleted topic
	allClosed chan struct{} // closed when unclosed is 0
}

// slot is where a partition's replica is.
type slot struct {
	replica atomic.Pointer[partition.Replica]
	// busy is held by the one worker that opens or closes the replica. A topic may be deleted while its creation is
	// still being carried out: who closes waits for who opens.
	busy sync.Mutex
}

// job is to open a partition's replica, or to close it because the topic is deleted.
type job struct {
	topic     *partitionSet
	partition int32
	kind      jobKind
}

type jobKind uint8

const (
	openFirst jobKind = iota
	openRetry         // it was postponed before
	closeAndDelete
)

func (p *placer) init(node int32, limit *partitionLimit) {
	p.node, p.limit = node, limit
	p.wakeup.L = &p.mu
	p.topics = make(map[[16]byte][]*partitionSet)
	p.deleted = make(map[*partitionSet]struct{})
}

// add queues the partitions of a topic that are not queued yet, and has all of them obey settings. It is called from raft0's
// loop, before anybody hears of what is new, and does not block.
func (p *placer) add(t *metadata.Topic, settings *partition.Settings) {
	p.mu.Lock()
	defer p.mu.Unlock()
	known := p.topics[t.ID]
	first := 0
	for _, k := range known {
		k.applyConfig(settings)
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
	for i := first; i < len(t.Partitions); i++ {
		if slices.Contains(t.Partitions[i].Replicas, p.node) {
			topic.local = append(topic.local, int32(i))
		}
	}
	topic.remaining.Store(int32(len(topic.local)))
	topic.unclosed.Store(int32(len(topic.local)))
	if len(topic.local) == 0 {
		close(topic.done)
	}
	p.topics[t.ID] = append(known, topic)
	p.limit.commit(t.ID, len(topic.local))
	p.queue(topic, openFirst)
}

// slot returns that of a partition.
func (t *partitionSet) slot(partition int32) *slot { return &t.partitions[partition-t.first] }

// obey has the replicas obey other settings. One that is being opened is told by who opens it.
func (t *partitionSet) applyConfig(settings *partition.Settings) {
	if *t.settings.Swap(settings) == *settings {
		return
	}
	for _, i := range t.local {
		if r := t.slot(i).replica.Load(); r != nil {
			r.ApplyConfig(t.settings.Load)
		}
	}
}

// remove queues the end of a topic. It is called from raft0's loop, as add.
func (p *placer) remove(t *metadata.Topic) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.replaying {
		p.deletedInReplay = append(p.deletedInReplay, t)
	}
	for _, topic := range p.topics[t.ID] {
		topic.deleted.Store(true)
		switch {
		case !p.started: // it was deleted by an earlier run of the node; see resumeDeletions
			p.limit.free(len(topic.local))
		case len(topic.local) == 0:
			close(topic.allClosed)
		default:
			p.deleted[topic] = struct{}{}
			p.queue(topic, closeAndDelete)
		}
	}
	delete(p.topics, t.ID)
}

func (p *placer) queue(topic *partitionSet, kind jobKind) {
	for _, i := range topic.local {
		p.jobs = append(p.jobs, job{topic, i, kind})
	}
	p.wakeup.Broadcast()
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
	if p.replaying {
		p.held = append(p.held, j)
	}
	return p.replaying
}

// endReplay queues the held jobs. It returns the topics deleted since start, whose replicas the
// placer closes and removes.
func (p *placer) endReplay() []*metadata.Topic {
	p.mu.Lock()
	defer p.mu.Unlock()
	deleted := p.deletedInReplay
	p.jobs = append(p.jobs, p.held...)
	p.replaying, p.deletedInReplay, p.held = false, nil, nil
	p.wakeup.Broadcast()
	return deleted
}

func (p *placer) next() (job, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.jobs) == 0 && !p.closed {
		p.wakeup.Wait()
	}
	if p.closed {
		return job{}, false
	}
	j := p.jobs[0]
	p.jobs[0] = job{}
	p.jobs = p.jobs[1:]
	return j, true
}

// postpone keeps a job to open a replica for later.
func (p *placer) postpone(j job) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.postponed = append(p.postponed, job{j.topic, j.partition, openRetry})
}

// resume has all that was postponed tried again.
func (p *placer) resume() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.jobs = append(p.jobs, p.postponed...)
	p.retrying += len(p.postponed)
	p.postponed = nil
	p.wakeup.Broadcast()
}

// tried notes that a job that was postponed has ended, or was postponed once more.
func (p *placer) retryDone() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.retrying--
}

// waiting says whether a replica could not be opened yet.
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

// find returns a partition, with those that came with it.
func (p *placer) find(topic [16]byte, partition int32) (*partitionSet, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, t := range p.topics[topic] {
		if at := partition - t.first; at >= 0 && int(at) < len(t.partitions) {
			return t, true
		}
	}
	return nil, false
}

// closing returns what is closed when replicas of a deleted topic are closed: closedChannel when all are.
func (p *placer) closing(topic [16]byte) <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	for t := range p.deleted {
		if t.topic.ID == topic {
			return t.allClosed
		}
	}
	return closedChannel
}

// closedChannel is closed.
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
		for _, i := range t.local {
			if r := t.slot(i).replica.Load(); r != nil {
				list = append(list, r)
			}
		}
	}
	return list
}

// settled waits until all topics that are known now are open; it returns the first failure.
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

// usable waits as opened does, and returns why one of the partitions is offline that nobody else has, if one is.
func (t *partitionSet) awaitUsable(ctx context.Context) error {
	if err := t.awaitOpen(ctx); err != nil {
		return err
	}
	for _, i := range t.local {
		if r := t.slot(i).replica.Load(); r != nil && len(t.topic.Partitions[i].Replicas) == 1 {
			if err := r.Status().Offline; err != nil {
				return fmt.Errorf("%w: %s/%d: %w", raftgroup.ErrOffline, t.topic.Name, i, err)
			}
		}
	}
	return nil
}

// ended notes that a topic has no replica any more.
func (p *placer) markClosed(t *partitionSet) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.deleted, t)
	close(t.allClosed)
}

// closeAll closes all replicas, many at a time: each waits for what it has accepted.
func (p *placer) closeAll() error {
	p.mu.Lock()
	topics := slices.AppendSeq(slices.Concat(slices.Collect(maps.Values(p.topics))...), maps.Keys(p.deleted))
	p.mu.Unlock()
	var all sync.WaitGroup
	var mu sync.Mutex
	var errs []error
	for _, t := range topics {
		for _, i := range t.local {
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
