package classic

import "github.com/oncemq/oncemq/internal/consumergroup/store"

// The values of store.Cause.Reason that only this protocol has.
const (
	reasonRejoined        = "member rejoined"
	reasonMetadataChanged = "member metadata changed"
	reasonDowngraded      = "group downgraded"
	reasonGroupFull       = "group is full"
)

func (g *Groups) emit(kind store.EventKind, gr *group, cause store.Cause) {
	g.Emit(store.Event{
		Kind: kind, Group: gr.name, Generation: gr.generation, Members: gr.members.len(), Protocol: gr.protocol, Cause: cause,
	})
}

func (m *member) cause(reason, clientReason string) store.Cause {
	return store.Cause{Reason: reason, Member: m.id, ClientID: m.clientID, ClientHost: m.clientHost, ClientReason: clientReason}
}

// removeTimedOut removes a member that has missed a deadline.
func (g *Groups) removeTimedOut(m *member, reason string) store.Cause {
	cause := m.cause(reason, "")
	g.remove(m, store.ErrUnknownMember)
	g.emit(store.MemberTimedOut, m.group, cause)
	return cause
}
