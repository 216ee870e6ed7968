package classic

import (
	"bytes"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// Sync is a SyncGroup request. The leader's carries all members' assignments. Groups copies what it
// keeps.
type Sync struct {
	store.Membership
	ProtocolType, Protocol *string // nil if not given (before SyncGroup v5)
	Assignments            map[string][]byte
}

// Synced is a SyncGroup response. The caller may retain Assignment but not modify it.
type Synced struct {
	Err                    error
	ProtocolType, Protocol string
	Assignment             []byte
}

// Sync handles SyncGroup.
func (g *Groups) Sync(now store.Time, s *Sync, respond func(Synced)) {
	m, err := g.memberAt(s.Membership)
	if err != nil {
		respond(Synced{Err: err})
		return
	}
	gr := m.group
	switch {
	case s.ProtocolType != nil && *s.ProtocolType != gr.protocolType || s.Protocol != nil && *s.Protocol != gr.protocol:
		respond(Synced{Err: ErrInconsistentProtocol})
	case gr.state == PreparingRebalance:
		respond(Synced{Err: ErrRebalanceInProgress})
	case gr.state == store.Stable:
		m.synced = true
		g.renewSession(now, m)
		respond(gr.synced(m))
	case m == gr.leader && !g.MayGrow(gr.name, 0):
		respond(Synced{Err: store.ErrStateLimit})
	case m == gr.leader && !g.assign(gr, s.Assignments):
		respond(Synced{Err: store.ErrGroupFull})
	default:
		m.synced = true
		m.respondSync(Synced{Err: ErrRebalanceInProgress}) // an earlier Sync was abandoned
		m.syncing = respond
		if m != gr.leader {
			return
		}
		g.NoteSubscription(gr.name)
		g.enter(now, gr, store.Stable)
		g.emit(store.RebalanceCompleted, gr, store.Cause{})
		g.write(gr)
		for m := range gr.members.all() {
			if m.syncing != nil {
				g.renewSession(now, m)
				m.respondSync(gr.synced(m))
			}
		}
	}
}

func (gr *group) synced(m *member) Synced {
	return Synced{ProtocolType: gr.protocolType, Protocol: gr.protocol, Assignment: m.assignment}
}

// assign stores the leader's assignments, or returns false if the record cannot hold them. Members
// that are not listed get an empty assignment.
func (g *Groups) assign(gr *group, assignments map[string][]byte) bool {
	if !g.fitsRecord(gr, func(m *member) []byte { return assignments[m.id] }) {
		return false
	}
	for m := range gr.members.all() {
		m.assignment = bytes.Clone(assignments[m.id])
	}
	return true
}

// memberAt looks up the member that a request names and checks its generation.
func (g *Groups) memberAt(m store.Membership) (*member, error) {
	if m.Group == "" {
		return nil, store.ErrInvalidGroupID
	}
	gr := g.groups[m.Group]
	if gr == nil {
		return nil, store.ErrUnknownMember
	}
	found, err := gr.member(m.Member, m.Instance)
	if err == nil && m.Generation != gr.generation {
		return nil, store.ErrIllegalGeneration
	}
	return found, err
}

// Heartbeat handles Heartbeat.
func (g *Groups) Heartbeat(now store.Time, m store.Membership) error {
	found, err := g.memberAt(m)
	if err == nil {
		g.keepAlive(now, found)
		if found.group.state == PreparingRebalance {
			err = ErrRebalanceInProgress
		}
	}
	return err
}

// keepAlive renews a member's session, except for a new member, which cannot know its ID yet.
func (g *Groups) keepAlive(now store.Time, m *member) {
	if !m.isNew {
		g.renewSession(now, m)
	}
}

// Leaving identifies a leaving member by member ID, instance ID, or both.
type Leaving struct {
	Member   string
	Instance *string
	Reason   string
}

// Leave handles LeaveGroup. The result has one error, or nil, per member.
func (g *Groups) Leave(now store.Time, group string, leaving []Leaving) ([]error, error) {
	if group == "" {
		return nil, store.ErrInvalidGroupID
	}
	errs := make([]error, len(leaving))
	gr, left := g.groups[group], false
	var cause store.Cause
	for i, l := range leaving {
		errs[i] = store.ErrUnknownMember
		if gr == nil {
			continue
		}
		if candidate := g.pending.byID[l.Member]; candidate != nil && candidate.group == gr {
			errs[i] = nil
			g.removePending(now, candidate)
			continue
		}
		if l.Member == "" && l.Instance != nil && gr.instances[*l.Instance] != nil {
			l.Member = gr.instances[*l.Instance].id
		}
		m, err := gr.member(l.Member, l.Instance)
		errs[i] = err
		if err == nil {
			g.remove(m, store.ErrUnknownMember)
			left, cause = true, m.cause(store.ReasonLeft, l.Reason)
		}
	}
	if left {
		g.rebalance(now, gr, cause)
	}
	return errs, nil
}
