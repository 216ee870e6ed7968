package store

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
)

// Event is a change of a group that an operator may want to know about. All its text, except
// Cause.Reason, comes from clients.
type Event struct {
	Kind       EventKind
	Group      string
	Generation int32 // or the group epoch
	Members    int
	Protocol   string // or the server-side assignor
	// Cause is set for RebalanceStarted and MemberTimedOut.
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
