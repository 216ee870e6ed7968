package classic

// EventKind is the type of an Event.
type EventKind int

// The kinds of events.
const (
	// RebalanceStarted means that a group entered PreparingRebalance.
	RebalanceStarted EventKind = iota
	// RebalanceCompleted means that a group became Stable.
	RebalanceCompleted
	// GroupEmptied means that a rebalance ended without members.
	GroupEmptied
	// MemberTimedOut means that a member was removed without having asked to leave.
	MemberTimedOut
)

// Event is a change of a group that an operator may want to know about. All its text, except
// Cause.Reason, comes from clients.
type Event struct {
	Kind       EventKind
	Group      string
	Generation int32
	Members    int
	Protocol   string
	// Cause is set for RebalanceStarted and MemberTimedOut.
	Cause Cause
}

// Cause says why a rebalance started or a member was removed, and names that member.
type Cause struct {
	Reason                       string // one of a few constants
	Member, ClientID, ClientHost string
	ClientReason                 string // from JoinGroup or LeaveGroup (KIP-800); may be empty
}

// The values of Cause.Reason.
const (
	reasonJoined           = "member joined"
	reasonRejoined         = "member rejoined"
	reasonMetadataChanged  = "member metadata changed"
	reasonReplaced         = "static member replaced"
	reasonLeft             = "member left"
	reasonGroupFull        = "group is full"
	reasonSessionTimeout   = "session timeout"
	reasonRebalanceTimeout = "rebalance timeout"
)

// TakeEvents returns and clears the events since the last call, oldest first. Like a response, an
// event is final only when the records produced up to then are committed. Replay produces none.
func (g *Groups) TakeEvents() []Event {
	events := g.events
	g.events = nil
	return events
}

func (g *Groups) emit(kind EventKind, gr *group, cause Cause) {
	g.events = append(g.events, Event{
		Kind: kind, Group: gr.name, Generation: gr.generation, Members: gr.members.len(), Protocol: gr.protocol, Cause: cause,
	})
}

func (m *member) cause(reason, clientReason string) Cause {
	return Cause{Reason: reason, Member: m.id, ClientID: m.clientID, ClientHost: m.clientHost, ClientReason: clientReason}
}

// removeTimedOut removes a member that has missed a deadline.
func (g *Groups) removeTimedOut(m *member, reason string) Cause {
	cause := m.cause(reason, "")
	g.remove(m, ErrUnknownMember)
	g.emit(MemberTimedOut, m.group, cause)
	return cause
}
