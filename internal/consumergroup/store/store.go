// Package store holds what all consumer groups of one partition of __consumer_offsets share,
// whichever protocol their members use: names, committed offsets and their expiry, timers, memory
// limits, and the queues of new records and events. It is pure: it has no clock, goroutine, file or
// randomness of its own.
//
//	Attach, Detach         a protocol (package classic, consumer or sharegroup) gives a group its Members
//	Replay, FinishReplay   load the offsets from the log
//	Commit, Committed, ... handle the requests that are the same for both protocols
//	CommitPending          store offsets for a transaction, until EndTransaction
//	NoteSubscription, ...  keep the origins, by which a group starts at 0 in an added partition
//	Position, PutPosition  keep the start offsets of share groups
//	Deadline, Advance      fire the protocols' timers
//	Expire                 remove offsets and empty groups that are past their retention
//	TakeRecords            records that must be committed before earlier responses are sent
//	TakeEvents             rebalances and timeouts, for the operator log
//	TakeRejections         requests that a limit has stopped, for the same log
//	LiveRecords            the current state as records, in chunks, for rewriting the log
//
// Invariants:
//
//  1. A group exists while it has Members, offsets, pending offsets or origins, and has the
//     Members of at most one protocol.
//  2. The log alone defines the state, and the last record of each key wins.
//  3. Memory is limited: NameMax for a name, and hardLimitBytes for all groups together.
//  4. A pending offset is deleted only after the record that commits it or a later one, unless its
//     transaction aborts, or its offset, group or topic is deleted.
package store

import (
	"errors"
	"iter"
	"slices"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Time is a positive reading of a monotonic clock in milliseconds. It drives timeouts and is never
// stored; see Timestamp.
type Time int64

// Millis is a duration in milliseconds.
type Millis int64

// Request errors of both protocols, each with the Kafka error code to which the server maps it.
var (
	ErrInvalidGroupID    = errors.New("invalid group id")                           // 24
	ErrUnknownMember     = errors.New("unknown member id")                          // 25
	ErrIllegalGeneration = errors.New("illegal generation")                         // 22
	ErrMetadataTooLarge  = errors.New("offset metadata too large")                  // 12
	ErrCommitTooLarge    = errors.New("offset commit too large")                    // 28
	ErrGroupFull         = errors.New("group has reached its maximum size")         // 81
	ErrFencedInstance    = errors.New("group.instance.id fenced by another member") // 82
	ErrNonEmptyGroup     = errors.New("group is not empty")                         // 68
	ErrGroupNotFound     = errors.New("group not found")                            // 69
	ErrGroupSubscribed   = errors.New("group is subscribed to the topic")           // 86
	// 15 (retriable)
	ErrStateLimit = errors.New(sharedlimit.GroupState.Message())
)

// Settings are the broker's settings for committed offsets. Names and defaults are Kafka's.
type Settings struct {
	OffsetMetadataMax int    // offset.metadata.max.bytes
	OffsetsRetention  Millis // offsets.retention.minutes
	// offsets.retention.check.interval.ms; 0: OffsetsRetention
	OffsetsInterval Millis
	// Memory sizes the limit of deliveries.
	Memory memlimit.Plan
}

// Store holds the consumer groups of one partition of __consumer_offsets. It is not safe for
// concurrent use.
//
// The state runs ahead of the log, so the caller may send a response only after all records that
// TakeRecords has returned up to then are committed. Join and Sync of the protocols may have to
// wait for other members. They take a respond callback that is called exactly once, during that
// call or a later call of any method, and that must not call the Store.
type Store struct {
	settings   Settings
	clock      clock
	batchLimit int // see SetBatchLimit

	groups  map[string]*group
	names   []string // of all groups, possibly including deleted ones
	inOrder int      // so many of the first names are sorted and distinct

	topics  map[Topic]int // how many committed offsets and origins name each topic
	origins origins

	// transactions are the open ones. A producer ID has several only after a record was skipped.
	transactions map[batch.ProducerID][]*transaction
	counter      int64 // at least that of every pending offset

	timers  timers
	records []Record // for TakeRecords
	events  []Event  // for TakeEvents
	bytes   int64    // size of LiveRecords
	usage   usage
}

// group is one consumer group.
type group struct {
	name        string
	members     Members // noMembers if no protocol has the group
	offsets     map[string]map[int32]timedOffset
	offsetCount int
	pending     map[Partition][]*pendingOffset // ordered by counter; at most one per transaction
	origins     map[string]origin              // by topic
	lastCommit  Instant
}

// New returns an empty Store. wallClock supplies record timestamps and may step in either
// direction.
func New(settings Settings, wallClock func() Timestamp) *Store {
	return &Store{
		settings: settings, clock: clock{wall: wallClock}, batchLimit: RecordBytesMax,
		groups: map[string]*group{}, transactions: map[batch.ProducerID][]*transaction{},
		usage: usage{owners: map[string]string{}}, topics: map[Topic]int{},
		origins: origins{catalog: noTopics{}, waiting: map[string]struct{}{}},
	}
}

// Len returns the number of groups.
func (s *Store) Len() int { return len(s.groups) }

// Has reports whether a group exists.
func (s *Store) Has(name string) bool { return s.groups[name] != nil }

// group returns the named group, creating it if needed.
func (s *Store) group(name string) *group {
	gr := s.groups[name]
	if gr == nil {
		gr = &group{name: name, members: noMembers{}}
		s.groups[name] = gr
		s.Account(name, 0, groupBytes)
		if len(s.names) > 2*len(s.groups)+1000 {
			s.pruneNames()
		}
		s.names = append(s.names, name)
	}
	return gr
}

// dropUnused removes a group that has no Members, offsets, pending offsets or origins.
func (s *Store) dropUnused(gr *group) {
	if gr.members == (noMembers{}) && !gr.hasOffsets() && s.groups[gr.name] == gr {
		delete(s.groups, gr.name)
		delete(s.origins.waiting, gr.name)
		s.Account(gr.name, 0, -groupBytes)
	}
}

// hasOffsets reports whether the group has committed offsets, pending offsets or origins.
func (gr *group) hasOffsets() bool {
	return len(gr.offsets) > 0 || len(gr.pending) > 0 || len(gr.origins) > 0
}

// sorted returns all groups, sorted by name.
func (s *Store) sorted() []*group {
	return slices.AppendSeq(make([]*group, 0, len(s.groups)), s.groupsFrom(""))
}

// groupsFrom yields the groups in name order, starting at the first one >= from. The caller must not
// create a group meanwhile.
func (s *Store) groupsFrom(from string) iter.Seq[*group] {
	return func(yield func(*group) bool) {
		s.sortNames()
		first, _ := slices.BinarySearch(s.names, from)
		for _, name := range s.names[first:] {
			if gr := s.groups[name]; gr != nil && !yield(gr) {
				return
			}
		}
	}
}

// sortNames merges the new names into the sorted ones. Sorting all of them would make each new group
// pay for the abandoned ones.
func (s *Store) sortNames() {
	old, added := s.names[:s.inOrder], s.names[s.inOrder:]
	if len(added) == 0 {
		return
	}
	slices.Sort(added)

	merged := make([]string, 0, len(s.names))
	for _, name := range slices.Compact(added) {
		before, listed := slices.BinarySearch(old, name)
		if !listed {
			merged = append(append(merged, old[:before]...), name)
			old = old[before:]
		}
	}
	merged = append(merged, old...)
	s.names = merged
	s.inOrder = len(merged)
}

// pruneNames removes the names of deleted groups.
func (s *Store) pruneNames() {
	s.sortNames()
	s.names = slices.DeleteFunc(s.names, func(name string) bool { return s.groups[name] == nil })
	s.inOrder = len(s.names)
}

const (
	// NameMax limits a group ID, client ID, group.instance.id or protocol name, in bytes. A record
	// field holds 32,767 bytes, and a member ID is one of these names plus a suffix.
	NameMax = 16 << 10
	// RecordBytesMax limits the batch with the largest record of a group.
	RecordBytesMax = 32 << 20
)

// SetBatchLimit lowers BatchLimit, so that tests reach it with small groups.
func (s *Store) SetBatchLimit(bytes int) { s.batchLimit = min(bytes, RecordBytesMax) }

// BatchLimit returns the limit on a batch with one record, in bytes.
func (s *Store) BatchLimit() int { return s.batchLimit }

// excessNameBytesMax limits what a group ID longer than ordinaryNameBytes adds to one commit.
const ordinaryNameBytes, excessNameBytesMax = 256, 4 << 20

// CheckCommit validates the size of a whole OffsetCommit request with n offsets. Each of its
// records repeats the group ID, so with a very long one they would dwarf the request.
func CheckCommit(group string, n int) error {
	switch {
	case len(group) > NameMax:
		return ErrInvalidGroupID
	case int64(len(group)-ordinaryNameBytes)*int64(n) > excessNameBytesMax:
		return ErrCommitTooLarge
	}
	return nil
}

// RecordBytes returns the approximate size of the record that commits c for a group.
func (c *Commit) RecordBytes(group string) int {
	return int(offsetBytes(group, c.Partition, timedOffset{Offset: c.Offset}))
}

// Count returns the number of a group's members and of its committed offsets or positions, in
// constant time.
func (s *Store) Count(group string) (members, offsets int) {
	if gr := s.groups[group]; gr != nil {
		return gr.members.Status().Members, gr.offsetCount
	}
	return 0, 0
}
