package classic

import "bytes"

// Membership names a member at a generation; -1 and no Member is nobody: a consumer that assigns partitions itself.
type Membership struct {
	Group, Member string
	Instance      *string
	Generation    int32
}

// Sync asks for the assignment; the leader brings those of all. What is kept of it is copied.
type Sync struct {
	Membership
	ProtocolType, Protocol *string // nil: not said (below SyncGroup v5)
	Assignments            map[string][]byte
}

// Synced answers a Sync. Assignment may be read for as long as one likes.
type Synced struct {
	Err                    error
	ProtocolType, Protocol string
	Assignment             []byte
}

// Sync handles SyncGroup.
func (g *Groups) Sync(now Time, s *Sync, answer func(Synced)) {
	m, err := g.memberAt(s.Membership)
	if err != nil {
		answer(Synced{Err: err})
		return
	}
	gr := m.group
	switch {
	case s.ProtocolType != nil && *s.ProtocolType != gr.protocolType || s.Protocol != nil && *s.Protocol != gr.protocol:
		answer(Synced{Err: ErrInconsistentProtocol})
	case gr.state == PreparingRebalance:
		answer(Synced{Err: ErrRebalanceInProgress})
	case gr.state == Stable:
		m.synced = true
		g.renew(now, m)
		answer(gr.synced(m))
	case m == gr.leader && g.held() > stateBytesMax:
		answer(Synced{Err: ErrStateLimit})
	case m == gr.leader && !gr.assign(s.Assignments):
		answer(Synced{Err: ErrGroupFull})
	default:
		m.synced = true
		m.answerSync(Synced{Err: ErrRebalanceInProgress}) // that connection is given up
		m.syncing = answer
		if m != gr.leader {
			return
		}
		g.enter(now, gr, Stable)
		g.write(gr)
		for m := range gr.members.all() {
			if m.syncing != nil {
				g.renew(now, m)
				m.answerSync(gr.synced(m))
			}
		}
	}
}

func (gr *group) synced(m *member) Synced {
	return Synced{ProtocolType: gr.protocolType, Protocol: gr.protocol, Assignment: m.assignment}
}

// assign takes over what the leader has decided, unless that is more than a record has room for. Members of which it says
// nothing have nothing to do.
func (gr *group) assign(assignments map[string][]byte) bool {
	size := 0
	for m := range gr.members.all() {
		size += len(assignments[m.id])
	}
	if size > memberBytesMax {
		return false
	}
	for m := range gr.members.all() {
		m.assignment = bytes.Clone(assignments[m.id])
	}
	return true
}

// memberAt finds the member that a request names, if it is of the present generation.
func (g *Groups) memberAt(m Membership) (*member, error) {
	if m.Group == "" {
		return nil, ErrInvalidGroupID
	}
	gr := g.groups[m.Group]
	if gr == nil {
		return nil, ErrUnknownMember
	}
	found, err := gr.member(m.Member, m.Instance)
	if err == nil && m.Generation != gr.generation {
		return nil, ErrIllegalGeneration
	}
	return found, err
}

// Heartbeat handles Heartbeat.
func (g *Groups) Heartbeat(now Time, m Membership, answer func(error)) {
	found, err := g.memberAt(m)
	if err == nil {
		g.alive(now, found)
		if found.group.state == PreparingRebalance {
			err = ErrRebalanceInProgress
		}
	}
	answer(err)
}

// alive notes a sign of life. That of a member which has just been given its id is not one: it cannot know it yet.
func (g *Groups) alive(now Time, m *member) {
	if !m.isNew {
		g.renew(now, m)
	}
}

// Leaving is a member that leaves, by its id, its instance, or both.
type Leaving struct {
	Member   string
	Instance *string
	Reason   string
}

// Leave handles LeaveGroup; members has an error, or nil, for each of those that leave.
func (g *Groups) Leave(now Time, group string, leaving []Leaving, answer func(members []error, err error)) {
	if group == "" {
		answer(nil, ErrInvalidGroupID)
		return
	}
	errs := make([]error, len(leaving))
	gr, left := g.groups[group], false
	for i, l := range leaving {
		errs[i] = ErrUnknownMember
		if gr == nil {
			continue
		}
		if candidate := g.pending.byID[l.Member]; candidate != nil && candidate.group == gr {
			errs[i] = nil
			g.forget(now, candidate)
			continue
		}
		if l.Member == "" && l.Instance != nil && gr.instances[*l.Instance] != nil {
			l.Member = gr.instances[*l.Instance].id
		}
		m, err := gr.member(l.Member, l.Instance)
		if errs[i] = err; err == nil {
			g.remove(m, ErrUnknownMember)
			left = true
		}
	}
	if left {
		g.rebalance(now, gr)
	}
	answer(errs, nil)
}
