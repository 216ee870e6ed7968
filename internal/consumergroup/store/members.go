package store

import (
	"iter"
	"slices"

	"github.com/oncemq/oncemq/internal/base/invariant"
)

// The types of groups, named as in Kafka.
const (
	TypeClassic  = "classic"
	TypeConsumer = "consumer" // KIP-848
	TypeShare    = "share"    // KIP-932
)

// The states that all types of groups have, named as in Kafka.
const (
	Empty  = "Empty"
	Stable = "Stable"
	Dead   = "Dead" // reported for a group that does not exist
)

// ConsumerProtocolType is the protocol type of Kafka consumers, the only one whose metadata is
// parsed.
const ConsumerProtocolType = "consumer"

// Members is the part of a group that its protocol manages.
type Members interface {
	// Status takes constant time.
	Status() Status
	// Subscription returns the topics whose offsets must not be deleted.
	Subscription() Subscription
	// MayCommit validates the sender of an OffsetCommit or TxnOffsetCommit.
	MayCommit(now Time, m Membership, offsets []Commit) error
	// MayFetch validates the sender of an OffsetFetch.
	MayFetch(m Membership) error
	// Restamp replaces Status.Since of an Empty group and writes it.
	Restamp(since Instant)
	// Drop writes the tombstones of an Empty group and, unless it is Awaited, calls Detach.
	Drop()
	// LiveRecords passes the group's records, as they are in the log, to record.
	LiveRecords(record func(Record))
}

// Status summarizes a group's Members.
type Status struct {
	Type, ProtocolType, State string
	Members                   int
	Since                     Instant // when the group entered State; used only if that is Empty
	Awaited                   bool    // a member is about to join
	Retained                  bool    // the group has other state than offsets, and does not expire
}

// Membership identifies a member and its generation or member epoch. Generation -1 with an empty
// Member is a non-member, such as a consumer with manual assignment.
type Membership struct {
	Group, Member string
	Instance      *string
	Generation    int32
	// BeforeV9 marks an OffsetCommit of a version that cannot carry a member epoch.
	BeforeV9 bool
	// Transactional marks a TxnOffsetCommit. Store.CommitPending sets it.
	Transactional bool
}

// Subscription is the set of topics to which a group subscribes. nil means unknown, and matches
// every topic.
type Subscription map[string]struct{}

func (s Subscription) has(topic string) bool {
	_, ok := s[topic]
	return ok || s == nil
}

// noMembers stands for the Members of a group that has only offsets.
type noMembers struct{}

func (noMembers) Status() Status {
	return Status{Type: TypeClassic, State: Empty, Since: UnknownInstant()}
}
func (noMembers) Subscription() Subscription                 { return Subscription{} }
func (noMembers) MayCommit(Time, Membership, []Commit) error { return ErrUnknownMember }
func (noMembers) MayFetch(Membership) error                  { return nil }
func (noMembers) Restamp(Instant)                            {}
func (noMembers) Drop()                                      {}
func (noMembers) LiveRecords(func(Record))                   {}

// Attach gives Members to a group that has none, and creates the group if needed.
func (s *Store) Attach(name string, members Members) {
	gr := s.group(name)
	invariant.Check(gr.members == noMembers{}, "group belongs to two protocols")
	gr.members = members
}

// Detach undoes Attach. The group remains if it has offsets.
func (s *Store) Detach(name string) {
	gr := s.groups[name]
	gr.members = noMembers{}
	s.dropUnused(gr)
}

// Listed is a consumer group in a ListGroups response.
type Listed struct {
	Group, Type, ProtocolType, State string
	Members                          int
}

// List returns all groups, sorted by name.
func (s *Store) List() []Listed { return slices.Collect(s.ListFrom("")) }

// ListFrom yields the groups in name order, starting at the first one >= from, so that a caller can
// serve other requests between the parts of a long list.
func (s *Store) ListFrom(from string) iter.Seq[Listed] {
	return func(yield func(Listed) bool) {
		for gr := range s.groupsFrom(from) {
			status := gr.members.Status()
			if !yield(Listed{gr.name, status.Type, status.ProtocolType, status.State, status.Members}) {
				return
			}
		}
	}
}

// Delete handles DeleteGroups for one group, including its committed and pending offsets.
func (s *Store) Delete(group string) error {
	gr := s.groups[group]
	switch {
	case gr == nil:
		return ErrGroupNotFound
	case gr.members.Status().State != Empty:
		return ErrNonEmptyGroup
	default:
		for _, p := range gr.partitions() {
			s.deleteOffset(gr, p)
		}
		for _, p := range gr.pendingPartitions() {
			s.deletePendingWhere(gr, p, anyPending)
		}
		s.deleteOrigins(gr)
		gr.members.Drop()
		s.dropUnused(gr)
		return nil
	}
}

// EventKind is the type of an Event.
type EventKind int

// The kinds of events.
const (
	// RebalanceStarted means that a group left Empty or Stable.
	RebalanceStarted EventKind = iota
	// RebalanceCompleted means that a group became Stable.
	RebalanceCompleted
	// GroupEmptied means that a rebalance ended without members.
	GroupEmptied
	// MemberTimedOut means that a member was removed without having asked to leave.
	MemberTimedOut
	// GroupUpgraded means that a classic group with members became a consumer group.
	GroupUpgraded
	// GroupDowngraded means that a consumer group with members became a classic group.
	GroupDowngraded
	// AssignmentTooLarge means that a group stays in Assigning because of a size limit.
	AssignmentTooLarge
	// ShareMembersChanged means that a member has joined or left a share group.
	ShareMembersChanged
	// ShareMemberTimedOut is MemberTimedOut for a share group.
	ShareMemberTimedOut
	// ShareOriginsFull means that a share group has no room to remember a subscribed topic.
	ShareOriginsFull
)

// Event is a change of a group that an operator may want to know about. All its text, except
// Cause.Reason, comes from clients.
type Event struct {
	Kind       EventKind
	Group      string
	Generation int32 // or the group epoch
	Members    int
	Protocol   string // or the server-side assignor
	// Cause is set for RebalanceStarted, MemberTimedOut and the events of share groups.
	Cause Cause
}

// Cause says why a rebalance started or a member was removed, and names that member.
type Cause struct {
	Reason                       string // one of a few constants
	Member, ClientID, ClientHost string
	ClientReason                 string // from JoinGroup or LeaveGroup (KIP-800); may be empty
}

// The values of Cause.Reason that both protocols have.
const (
	ReasonJoined           = "member joined"
	ReasonReplaced         = "static member replaced"
	ReasonLeft             = "member left"
	ReasonSessionTimeout   = "session timeout"
	ReasonRebalanceTimeout = "rebalance timeout"
)

// TakeEvents returns and clears the events since the last call, oldest first. Like a response, an
// event is final only when the records produced up to then are committed. Replay produces none.
func (s *Store) TakeEvents() []Event {
	events := s.events
	s.events = nil
	return events
}

// Emit queues an event for TakeEvents.
func (s *Store) Emit(e Event) { s.events = append(s.events, e) }
