// Package share has the terms that the parts of share groups have in common: the request handlers,
// a partition's leader and the group coordinator. docs/design/share-groups.md explains how those
// work together.
//
// # Invariants
//
//  1. A zero Position means that the coordinator has confirmed that it stores none. A partition
//     drops its state on that, so any doubt must be an error instead.
//  2. Each group has its own StateID in each partition.
package share

import (
	"errors"
	"math"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// GroupsPerPartition is the number of share groups that a partition keeps state for.
const GroupsPerPartition = 100

// UnfinishedMax limits the records that a group has started and not finished in a partition, such as
// the delayed ones. In an ordered group it limits the keys. A node's sharequeue.Budget limits their sum.
const UnfinishedMax = 125_000

// Errors of a partition's leader. They may be wrapped.
var (
	// ErrNotLocked rejects all acknowledgments of a request for one partition (INVALID_RECORD_STATE).
	ErrNotLocked = errors.New("the share session does not hold the lock of an acknowledged record")
	// ErrTooManyGroups rejects a group beyond GroupsPerPartition (POLICY_VIOLATION).
	ErrTooManyGroups = errors.New(sharedlimit.ShareGroups.Message())
	// ErrDiskFull rejects acknowledgments before they are proposed (KAFKA_STORAGE_ERROR).
	ErrDiskFull = errors.New("the disk has no space for acknowledgments")
	// ErrNotLeader means that the session has lost its locks, or that the leader cannot confirm its
	// metadata. Acknowledgments may or may not be stored (NOT_LEADER_OR_FOLLOWER).
	ErrNotLeader = errors.New("this node does not serve the partition's share groups")
)

// StateID names one history of deliveries, of one group in one partition. The coordinator draws it
// at random, and replaces it when an operator resets the offset. The zero value means none.
type StateID [16]byte

// Position is what the coordinator stores for a group and a partition. The zero value means that it
// stores nothing.
type Position struct {
	ID StateID
	// Start is the start offset: all records below it are finished.
	Start batch.Offset
	// Deliveries is what the group has done from Start on in the source of a mirror or a backup. The
	// coordinator keeps it until the partition has taken it into its log. It needs cluster version 6.
	Deliveries Deliveries
}

// Exists reports whether the position has a state ID.
func (p Position) Exists() bool { return p.ID != StateID{} }

// Range is the offsets from First to before Next.
type Range struct{ First, Next batch.Offset }

// Len returns the number of offsets, which is 0 if Next is not above First.
func (r Range) Len() int64 { return int64(max(r.Next-r.First, 0)) }

// Within returns the part of r that is in bounds.
func (r Range) Within(bounds Range) Range {
	return Range{First: max(r.First, bounds.First), Next: min(r.Next, bounds.Next)}
}

// Ranges ascend, and do not overlap.
type Ranges []Range

// Len returns the number of offsets.
func (all Ranges) Len() (n int64) {
	for _, r := range all {
		n += r.Len()
	}
	return n
}

// DeliveryCount is how often a record has been delivered, including the present delivery. It stops at
// the highest value that Kafka's protocol can carry.
type DeliveryCount int16

// Next returns the count of the following delivery.
func (c DeliveryCount) Next() DeliveryCount { return min(c, math.MaxInt16-1) + 1 }

// Acquired is a range of records that a session has locked.
type Acquired struct {
	Range
	Count DeliveryCount
}

// AckType is what a member says about a record. The numbers are Kafka's.
type AckType int8

// The types of acknowledgment.
const (
	// Gap says that the offset has no record. OnceMQ locks only offsets that have one, and so treats
	// it as Release.
	Gap AckType = iota
	Accept
	Release
	Reject
	// Renew starts the lock's duration again.
	Renew
)

// Ack acknowledges a range of records.
type Ack struct {
	Range
	Type AckType
}

// Settings are those of a group that a partition's leader follows. The comments give their names.
type Settings struct {
	// LockDuration is share.record.lock.duration.ms.
	LockDuration time.Duration
	// DeliveryLimit is share.delivery.count.limit, or settings.UnlimitedDeliveries.
	DeliveryLimit DeliveryCount
	Backoff       Backoff
	// MaxLocks is share.partition.max.record.locks.
	MaxLocks int64
	// ReadCommitted is set if share.isolation.level is read_committed.
	ReadCommitted bool
	// DeadLetterTopic is errors.deadletterqueue.topic.name, or empty.
	DeadLetterTopic string
	// Ordered is set if share.order is key, and Paused is share.paused. Both need cluster version 6.
	Ordered, Paused bool
	// StoresDelays is set from cluster version 6, whose frames can have the time of a failed attempt.
	StoresDelays bool
}

// Exhausts reports whether a record has no attempt left after a number of deliveries.
func (s Settings) Exhausts(deliveries DeliveryCount) bool {
	return s.DeliveryLimit != settings.UnlimitedDeliveries && deliveries >= s.DeliveryLimit
}

// Backoff delays the next attempt of a record that has returned. The zero value has no delays.
type Backoff struct {
	// First is share.retry.backoff.ms, and Max is share.retry.backoff.max.ms.
	First, Max time.Duration
	// Jitter is the fraction by which a record's delay may exceed the result of After.
	Jitter float64
}

// After returns the shortest delay after a number of attempts, which is at least 1.
func (b Backoff) After(attempts DeliveryCount) time.Duration {
	return delay.Backoff(int(attempts), b.First, max(b.First, b.Max))
}

// Outcome is what has become of a delivery or a record.
type Outcome uint8

// The outcomes that a leader counts.
const (
	Accepted Outcome = iota
	Rejected
	// Released means that the member has returned the record, and Expired that its lock or its
	// session has ended. Exhausted replaces both for a last attempt.
	Released
	Expired
	Exhausted
	// DeadLettered follows Rejected or Exhausted once the dead letter is committed.
	DeadLettered
	// Dropped follows them instead if the group has no dead-letter topic.
	Dropped
	// Deleted means that retention, DeleteRecords or compaction has removed an unfinished record.
	Deleted
	// Outcomes is the number of outcomes.
	Outcomes
)

var outcomeNames = [Outcomes]string{
	"accepted", "rejected", "released", "expired", "exhausted", "dead_lettered", "dropped", "deleted",
}

// String returns the outcome as a metric's label.
func (o Outcome) String() string { return outcomeNames[o] }

// Failed is a range of records that await their dead letters.
type Failed struct {
	Range
	Count DeliveryCount
	// Cause is Rejected or Exhausted.
	Cause Outcome
	// Holds means that the range is one head, whose key will be held. Retries is then that of its Head.
	Holds   bool
	Retries uint32
}

// DeadLetters names the records whose dead letters a leader wants written.
type DeadLetters struct {
	Group string
	ID    StateID
	// Topic is Settings.DeadLetterTopic.
	Topic string
	// Records ascend, and are not empty.
	Records []Failed
}

// Progress describes a group's committed state in one partition.
type Progress struct {
	Group string
	Position
	// Lag is the number of unfinished records below the high watermark, without the known offset
	// gaps.
	Lag int64
	// Locked is how many of those a session holds, and DeadLetters how many await a dead letter.
	Locked, DeadLetters int64
	// Delayed is how many wait for their next attempt; see Backoff.
	Delayed int64
	// Held is how many are the heads of held keys, and Blocked how many wait behind those.
	Held, Blocked int64
	Stop          Stop
}

// Stop says why a partition delivers no new records to a group. The numbers are sent to other nodes and
// to clients.
type Stop uint8

// The values of Stop. All but Paused are reported only while a record waits because of them.
const (
	Flowing Stop = iota
	// Paused is share.paused. It also stops further attempts.
	Paused
	// UnfinishedLimit means that the group has reached UnfinishedMax, or the limit of its leader's node.
	UnfinishedLimit
	// DeadLetterLimit means that Settings.MaxLocks records await their dead letters.
	DeadLetterLimit
	// OrderChanging means that share.order has changed, and that earlier records are unfinished.
	OrderChanging
	// Undecodable means that the keys of a batch cannot be read.
	Undecodable
	// Stops is the number of values.
	Stops
)

var stopNames = [Stops]string{"", "paused", "unfinished_limit", "dead_letter_limit", "order_changing", "undecodable"}

// String returns the reason as a metric's label, which is empty for Flowing.
func (s Stop) String() string { return stopNames[s] }
