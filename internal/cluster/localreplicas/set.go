package localreplicas

import (
	"context"
	"fmt"
	"iter"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// Set is the partitions of a topic that this node learned of together: the initial ones,
// or those added later.
type Set struct {
	// initial is the topic as of when the set was added, and topic its newest version.
	initial *metadata.Topic
	topic   atomic.Pointer[metadata.Topic]
	first   int32
	// occupiedList is replaced, not modified, with the mutex of the manager held.
	occupiedList atomic.Pointer[[]int32]
	partitions   []slotState   // indexed from first; empty unless local
	remaining    atomic.Int32  // jobs of kind openFirst still to finish
	done         chan struct{} // closed when remaining is 0
	failure      atomic.Pointer[error]
	// settings are the replicas' current or pending settings.
	settings atomic.Pointer[partition.Settings]

	deleted   atomic.Bool
	unclosed  atomic.Int32  // local replicas still to close after a deletion
	allClosed chan struct{} // closed when unclosed is 0
}

// newSet returns the partitions of t from first on, of which local are to be opened.
func newSet(t *metadata.Topic, first int, local []int32, settings *partition.Settings) *Set {
	s := &Set{
		initial:    t,
		first:      int32(first),
		partitions: make([]slotState, len(t.Partitions)-first),
		done:       make(chan struct{}),
		allClosed:  make(chan struct{}),
	}
	s.topic.Store(t)
	s.settings.Store(settings)
	s.occupiedList.Store(&local)

	s.remaining.Store(int32(len(local)))
	if len(local) == 0 {
		close(s.done)
	}
	return s
}

// Topic returns the newest version of the topic.
func (s *Set) Topic() *metadata.Topic { return s.topic.Load() }

// Settings returns the replicas' current or pending settings.
func (s *Set) Settings() *partition.Settings { return s.settings.Load() }

// Deleted reports whether the topic was deleted.
func (s *Set) Deleted() bool { return s.deleted.Load() }

// Slots yields the slots that have or are to get a replica on this node, in partition order.
func (s *Set) Slots() iter.Seq[Slot] {
	return func(yield func(Slot) bool) {
		for _, index := range s.occupied() {
			if !yield(s.slot(index)) {
				return
			}
		}
	}
}

func (s *Set) slot(index int32) Slot { return Slot{set: s, index: index} }

// end returns the index after the set's last partition.
func (s *Set) end() int32 { return s.first + int32(len(s.partitions)) }

// occupied returns the indexes of Slots. The caller must not modify the slice.
func (s *Set) occupied() []int32 { return *s.occupiedList.Load() }

// applyConfig passes changed settings to the open replicas. fillSlot covers those being opened.
func (s *Set) applyConfig(settings *partition.Settings) {
	if *s.settings.Swap(settings) == *settings {
		return
	}
	for slot := range s.Slots() {
		if r := slot.Replica(); r != nil {
			r.ApplyConfig(s.Settings)
		}
	}
}

func (s *Set) awaitOpen(ctx context.Context) error {
	select {
	case <-s.done:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if err := s.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// AwaitUsable waits until the set's first local replicas are open or offline. It fails if a
// partition whose only replica is local is offline.
func (s *Set) AwaitUsable(ctx context.Context) error {
	if err := s.awaitOpen(ctx); err != nil {
		return err
	}

	for slot := range s.Slots() {
		if r := slot.Replica(); r != nil && len(slot.Partition().Replicas) == 1 {
			if err := r.Status().Offline; err != nil {
				return fmt.Errorf("%w: %s/%d: %w", raftgroup.ErrOffline, s.Topic().Name, slot.index, err)
			}
		}
	}
	return nil
}
