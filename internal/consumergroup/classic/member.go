package classic

import (
	"bytes"
	"iter"
	"slices"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// member is a group member, or a pending member ID (see Groups.pending).
type member struct {
	group                *group
	id                   string
	instance             *string
	clientID, clientHost string
	sessionTimeout       store.Millis
	rebalanceTimeout     store.Millis
	protocols            []Protocol
	assignment           []byte
	footprint
	spareOwner string // for whom its spare bytes count

	index   int // in its memberSet
	session store.Timer
	joining func(Joined) // responds to the waiting Join, if any
	syncing func(Synced) // responds to the waiting Sync, if any
	isNew   bool         // has not had a Join response yet
	synced  bool         // has sent Sync in this generation
}

// memberSet is a set of members in insertion order.
type memberSet struct {
	byID  map[string]*member
	order []*member // nil for removed members
	head  int       // index of the first member in order
}

func (r *memberSet) len() int { return len(r.byID) }

func (r *memberSet) all() iter.Seq[*member] {
	return func(yield func(*member) bool) {
		for _, m := range r.order {
			if m != nil && !yield(m) {
				return
			}
		}
	}
}

// first returns the oldest member, or nil.
func (r *memberSet) first() *member {
	if r.head == len(r.order) {
		return nil
	}
	return r.order[r.head]
}

func (r *memberSet) add(m *member) {
	if r.byID == nil {
		r.byID = map[string]*member{}
	}
	m.index = len(r.order)
	r.order = append(r.order, m)
	r.byID[m.id] = m
}

// remove may be called for the current member while iterating over all.
func (r *memberSet) remove(m *member) {
	delete(r.byID, m.id)
	r.order[m.index] = nil
	for r.head < len(r.order) && r.order[r.head] == nil {
		r.head++
	}
	if len(r.order) > 2*len(r.byID)+16 {
		order := slices.AppendSeq(make([]*member, 0, len(r.byID)), r.all())
		for i, m := range order {
			m.index = i
		}
		r.order, r.head = order, 0
	}
}

func (r *memberSet) rename(m *member, id string) {
	delete(r.byID, m.id)
	m.id = id
	r.byID[id] = m
}

// metadata returns the member's metadata for a protocol, or nil if it does not support it.
func (m *member) metadata(protocol string) []byte {
	for _, p := range m.protocols {
		if p.Name == protocol {
			return p.Metadata
		}
	}
	return nil
}

// matches reports whether protocols equal those of the member's last Join.
func (m *member) matches(protocols []Protocol) bool {
	return slices.EqualFunc(m.protocols, protocols, func(a, b Protocol) bool {
		return a.Name == b.Name && bytes.Equal(a.Metadata, b.Metadata)
	})
}

// respondJoin responds to the waiting Join, if any.
func (m *member) respondJoin(a Joined) {
	if respond := m.joining; respond != nil {
		m.joining = nil
		m.group.joining--
		respond(a)
	}
}

// respondSync responds to the waiting Sync, if any.
func (m *member) respondSync(a Synced) {
	if respond := m.syncing; respond != nil {
		m.syncing = nil
		respond(a)
	}
}

// renewSession restarts the member's session timeout.
func (g *Groups) renewSession(now store.Time, m *member) {
	g.SetTimer(&m.session, now+store.Time(m.sessionTimeout))
}

// sessionExpired removes a member whose session timed out. A member waiting for a response cannot
// heartbeat, so it stays and its session restarts with the response. A new member is removed
// anyway, because its client may be gone.
func (g *Groups) sessionExpired(now store.Time, m *member) {
	if !m.isNew && (m.joining != nil || m.syncing != nil) {
		return
	}
	g.rebalance(now, m.group, g.removeTimedOut(m, store.ReasonSessionTimeout))
}

// admit adds a member to its group. The first member becomes the leader.
func (g *Groups) admit(m *member) {
	m.session.Expired = func(now store.Time) { g.sessionExpired(now, m) }
	m.group.members.add(m)
	g.count(m, 1)
	if m.instance != nil {
		m.group.instances[*m.instance] = m
	}
	if m.group.leader == nil {
		m.group.leader = m
	}
}

// remove removes a member from its group and fails its waiting requests with err.
func (g *Groups) remove(m *member, err error) {
	gr := m.group
	m.respondJoin(joinError(err, ""))
	m.respondSync(Synced{Err: err})
	g.StopTimer(&m.session)
	gr.members.remove(m)
	g.count(m, -1)
	if m.instance != nil {
		delete(gr.instances, *m.instance)
	}
	if gr.leader == m {
		gr.leader = gr.members.first()
	}
}

// count adds (by = 1) or subtracts (by = -1) a member's size and protocols in the totals.
func (g *Groups) count(m *member, by int) {
	gr := m.group
	if by > 0 {
		m.spareOwner = g.Owner(gr.name)
	}
	g.Account(gr.name, 0, by*m.size)
	g.spare.Add(m.spareOwner, int64(by*m.spare))
	gr.size += by * m.size
	for _, p := range m.protocols {
		gr.supported[p.Name] += by
		if gr.supported[p.Name] == 0 {
			delete(gr.supported, p.Name)
		}
	}
}

// rebalanceTimeout returns the members' longest rebalance timeout.
func (gr *group) rebalanceTimeout() store.Millis {
	longest := store.Millis(0)
	for m := range gr.members.all() {
		longest = max(longest, m.rebalanceTimeout)
	}
	return longest
}

// member looks up the member that a request names. A static member may omit its instance ID, which
// does not exist before JoinGroup v5.
func (gr *group) member(id string, instance *string) (*member, error) {
	if instance != nil {
		switch m := gr.instances[*instance]; {
		case m == nil:
			return nil, store.ErrUnknownMember
		case m.id != id:
			return nil, store.ErrFencedInstance
		}
	}
	if m := gr.members.byID[id]; m != nil {
		return m, nil
	}
	return nil, store.ErrUnknownMember
}
