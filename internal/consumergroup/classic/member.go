package classic

import (
	"bytes"
	"iter"
	"slices"
)

// member is a member of a group, or an id that waits for one (Groups.pending).
type member struct {
	group                *group
	id                   string
	instance             *string
	clientID, clientHost string
	sessionTimeout       Millis
	rebalanceTimeout     Millis
	protocols            []Protocol
	assignment           []byte
	size                 int // in bytes, without the assignment

	place   int // in its roster
	session timer
	joining func(Joined) // answers the Join that waits; nil: none
	syncing func(Synced) // answers the Sync that waits; nil: none
	isNew   bool         // it has never been answered a Join
	synced  bool         // it has asked for its assignment in this generation
}

// roster is a set of members, in the order in which they came.
type roster struct {
	byID  map[string]*member
	order []*member // nil: gone
}

func (r *roster) len() int { return len(r.byID) }

func (r *roster) all() iter.Seq[*member] {
	return func(yield func(*member) bool) {
		for _, m := range r.order {
			if m != nil && !yield(m) {
				return
			}
		}
	}
}

// first returns who came first, nil when there is nobody.
func (r *roster) first() *member {
	for m := range r.all() {
		return m
	}
	return nil
}

func (r *roster) add(m *member) {
	if r.byID == nil {
		r.byID = map[string]*member{}
	}
	m.place = len(r.order)
	r.order = append(r.order, m)
	r.byID[m.id] = m
}

// remove may be called with the present member while all goes on.
func (r *roster) remove(m *member) {
	delete(r.byID, m.id)
	r.order[m.place] = nil
	if len(r.order) > 2*len(r.byID)+16 {
		order := slices.AppendSeq(make([]*member, 0, len(r.byID)), r.all())
		for i, m := range order {
			m.place = i
		}
		r.order = order
	}
}

func (r *roster) rename(m *member, id string) {
	delete(r.byID, m.id)
	m.id = id
	r.byID[id] = m
}

// metadata returns what the member says about a protocol; nil: it does not support it.
func (m *member) metadata(protocol string) []byte {
	for _, p := range m.protocols {
		if p.Name == protocol {
			return p.Metadata
		}
	}
	return nil
}

// matches says whether the member has joined with these protocols before.
func (m *member) matches(protocols []Protocol) bool {
	return slices.EqualFunc(m.protocols, protocols, func(a, b Protocol) bool {
		return a.Name == b.Name && bytes.Equal(a.Metadata, b.Metadata)
	})
}

// answerJoin answers the Join that waits, if one does.
func (m *member) answerJoin(a Joined) {
	if answer := m.joining; answer != nil {
		m.joining = nil
		m.group.joining--
		answer(a)
	}
}

// answerSync answers the Sync that waits, if one does.
func (m *member) answerSync(a Synced) {
	if answer := m.syncing; answer != nil {
		m.syncing = nil
		answer(a)
	}
}

// renew begins the member's session anew.
func (g *Groups) renew(now Time, m *member) { g.timers.set(&m.session, now+Time(m.sessionTimeout)) }

// sessionEnded removes a member that was silent. One that waits for an answer has nothing to say: it stays, and its session
// begins anew with the answer. A new one does not stay: nobody may be there any more to hear its id.
func (g *Groups) sessionEnded(now Time, m *member) {
	if !m.isNew && (m.joining != nil || m.syncing != nil) {
		return
	}
	g.remove(m, ErrUnknownMember)
	g.rebalance(now, m.group)
}

// admit makes a member part of its group. The first one leads it.
func (g *Groups) admit(m *member) {
	m.session.expired = func(now Time) { g.sessionEnded(now, m) }
	m.group.members.add(m)
	g.count(m, 1)
	if m.instance != nil {
		m.group.instances[*m.instance] = m
	}
	if m.group.leader == nil {
		m.group.leader = m
	}
}

// remove takes a member out of its group. What it waits for is answered with err.
func (g *Groups) remove(m *member, err error) {
	gr := m.group
	m.answerJoin(refusal(err, ""))
	m.answerSync(Synced{Err: err})
	g.timers.stop(&m.session)
	gr.members.remove(m)
	g.count(m, -1)
	if m.instance != nil {
		delete(gr.instances, *m.instance)
	}
	if gr.leader == m {
		gr.leader = gr.members.first()
	}
}

// count enters what a member supports and brings into the sums of its group (by 1), or takes it out (by -1).
func (g *Groups) count(m *member, by int) {
	gr := m.group
	g.brought += int64(by * m.size)
	gr.size += by * m.size
	for _, p := range m.protocols {
		gr.supported[p.Name] += by
		if gr.supported[p.Name] == 0 {
			delete(gr.supported, p.Name)
		}
	}
}

// rebalanceTimeout is the largest that a member asks for.
func (gr *group) rebalanceTimeout() Millis {
	longest := Millis(0)
	for m := range gr.members.all() {
		longest = max(longest, m.rebalanceTimeout)
	}
	return longest
}

// member finds the member that a request names. Below JoinGroup v5 there are no instances: a static member may leave its own out.
func (gr *group) member(id string, instance *string) (*member, error) {
	if instance != nil {
		switch m := gr.instances[*instance]; {
		case m == nil:
			return nil, ErrUnknownMember
		case m.id != id:
			return nil, ErrFencedInstance
		}
	}
	if m := gr.members.byID[id]; m != nil {
		return m, nil
	}
	return nil, ErrUnknownMember
}
