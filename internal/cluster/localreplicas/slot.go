package localreplicas

import (
	"errors"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/base/iolock"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// ErrReplaced means that a slot no longer holds the replica that the caller has read from it.
var ErrReplaced = errors.New("replica was closed or replaced")

// Slot is the place of a partition's local replica. It is a small value, safe for concurrent use.
type Slot struct {
	set   *Set
	index int32
}

// slotState is what all copies of a Slot share.
type slotState struct {
	replica atomic.Pointer[partition.Replica]
	// busy is held while a worker opens or closes the replica. A topic can be deleted while it is
	// being created, and the close must then wait for the open.
	busy iolock.Mutex
	// id is the raftid.Replica that the slot holds or is about to, or 0. It is set with busy
	// held.
	id atomic.Uint64
	// waiting is set while replica is a placeholder for a postponed job to replace.
	waiting atomic.Bool
	queued  bool // a job of kind follow is queued or held; guarded by the manager's mutex
	// keyCounts is nil until a replica of the slot has counted something about idempotency keys.
	keyCounts atomic.Pointer[KeyCounters]
}

func (s Slot) state() *slotState { return &s.set.partitions[s.index-s.set.first] }

// Set returns the set that the slot belongs to.
func (s Slot) Set() *Set { return s.set }

// Topic returns the newest version of the partition's topic.
func (s Slot) Topic() *metadata.Topic { return s.set.Topic() }

// Index returns the partition's index in its topic.
func (s Slot) Index() int32 { return s.index }

// ID returns the partition's ID.
func (s Slot) ID() metadata.PartitionID {
	return metadata.PartitionID{Topic: s.Topic().ID, Partition: s.index}
}

// Partition returns the newest version of the partition.
func (s Slot) Partition() *metadata.Partition { return &s.Topic().Partitions[s.index] }

// Placement returns the partition's newest placement.
func (s Slot) Placement() metadata.Placement { return s.Partition().Placement() }

// Group returns the partition's Raft group.
func (s Slot) Group() raftid.Group { return raftid.Group(s.Partition().Group) }

// Settings returns the replica's current or pending settings.
func (s Slot) Settings() *partition.Settings { return s.set.Settings() }

// Replica returns the replica, which may be offline, or nil if none is open.
func (s Slot) Replica() *partition.Replica { return s.state().replica.Load() }

// WhileHolding runs f while the slot holds r, and keeps the workers from closing r meanwhile. It
// returns ErrReplaced if the slot has another replica or the topic was deleted.
func (s Slot) WhileHolding(r *partition.Replica, f func() error) error {
	s.state().busy.Lock()
	defer s.state().busy.Unlock()

	if s.set.Deleted() || s.Replica() != r {
		return ErrReplaced
	}
	return f()
}

// Replace stores r in place of a replica that needs no closing. Call it within WhileHolding.
func (s Slot) Replace(r *partition.Replica) { s.state().replica.Store(r) }

// close closes the replica, if there is one.
func (s Slot) close() error {
	s.state().busy.Lock()
	defer s.state().busy.Unlock()

	if r := s.state().replica.Swap(nil); r != nil {
		return r.Close()
	}
	return nil
}
