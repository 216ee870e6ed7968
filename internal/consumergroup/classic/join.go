package classic

import (
	"bytes"

	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// Protocol is a protocol that a member supports, with opaque metadata.
type Protocol struct {
	Name     string
	Metadata []byte
}

// Join is a JoinGroup request. Groups copies what it keeps.
type Join struct {
	Group, Member        string
	Instance             *string // group.instance.id of a static member (KIP-345)
	ClientID, ClientHost string
	SessionTimeout       store.Millis
	RebalanceTimeout     store.Millis // <= 0 means SessionTimeout (JoinGroup v0 has none)
	ProtocolType         string
	Protocols            []Protocol // in order of preference
	Reason               string
	// NeedID makes a dynamic member without an ID get one with ErrMemberIDRequired (KIP-394,
	// JoinGroup v4+).
	NeedID bool
	// CanSkip means that the leader supports SkipAssignment (KIP-814, JoinGroup v9+).
	CanSkip bool
}

// Joined is a JoinGroup response. Member is also set with ErrMemberIDRequired.
type Joined struct {
	Err                    error
	Generation             int32 // -1 on error
	ProtocolType, Protocol string
	Leader, Member         string
	SkipAssignment         bool
	Members                []JoinedMember // for the leader only
}

// JoinedMember is a member in the group leader's JoinGroup response. The caller may retain Metadata
// but not modify it.
type JoinedMember struct {
	Member   string
	Instance *string
	Metadata []byte
}

func joinError(err error, member string) Joined {
	return Joined{Err: err, Generation: -1, Member: member}
}

// Join handles JoinGroup.
func (g *Groups) Join(now store.Time, j *Join, respond func(Joined)) {
	if err := g.CheckJoin(j); err != nil {
		respond(joinError(err, j.Member))
		return
	}
	gr := g.groups[j.Group]
	switch {
	case gr == nil && j.Member != "":
		respond(joinError(store.ErrUnknownMember, j.Member))
		return
	case gr == nil:
		gr = g.group(j.Group)
	}
	known := gr.members.byID[j.Member]
	if j.Member == "" && j.Instance != nil {
		known = gr.instances[*j.Instance]
	}
	candidate := g.pending.byID[j.Member]
	if candidate != nil && candidate.group != gr {
		candidate = nil
	}
	switch {
	case !g.canAdmit(gr, known, j):
		if known != nil {
			g.remove(known, store.ErrGroupFull)
			g.rebalance(now, gr, known.cause(reasonGroupFull, j.Reason))
		} else if candidate != nil {
			g.removePending(now, candidate)
		}
		g.dropUnused(gr)
		respond(joinError(store.ErrGroupFull, ""))
	case !g.hasSpareBytes(known, j):
		g.dropUnused(gr)
		respond(joinError(store.ErrStateLimit, j.Member))
	case !gr.supports(j):
		respond(joinError(ErrInconsistentProtocol, j.Member))
	case candidate != nil && j.Instance == nil:
		g.add(now, gr, j, j.Member, respond)
		g.removePending(now, candidate)
	case j.Member != "":
		m, err := gr.member(j.Member, j.Instance)
		if err != nil {
			respond(joinError(err, j.Member))
			return
		}
		g.rejoin(now, m, j, respond)
	case known != nil:
		g.replace(now, known, j, respond)
	case j.Instance == nil && j.NeedID:
		respond(joinError(ErrMemberIDRequired, g.issueMemberID(now, gr, j)))
	default:
		g.add(now, gr, j, g.NewMemberID(j), respond)
	}
}

// CheckJoin performs the checks that do not depend on the group's members.
func (g *Groups) CheckJoin(j *Join) error {
	switch {
	case j.Group == "" || max(len(j.Group), len(j.ClientID), len(j.ClientHost)) > store.NameMax || j.Instance != nil && len(*j.Instance) > store.NameMax:
		return store.ErrInvalidGroupID
	case j.SessionTimeout < max(g.settings.SessionTimeoutMin, 1) || j.SessionTimeout > g.settings.SessionTimeoutMax:
		return ErrInvalidSessionTimeout
	case j.ProtocolType == "" || len(j.ProtocolType) > store.NameMax || len(j.Protocols) == 0 || len(j.Protocols) > protocolsMax,
		g.CheckNotShare(j.Group) != nil:
		return ErrInconsistentProtocol
	case !g.MayGrow(j.Group, 0):
		return store.ErrStateLimit
	}
	names := make(map[string]bool, len(j.Protocols))
	for _, p := range j.Protocols {
		if len(p.Name) > store.NameMax || names[p.Name] {
			return ErrInconsistentProtocol
		}
		names[p.Name] = true
	}
	return nil
}

// canAdmit reports whether a join fits the group's limits. known is the member that rejoins or is
// replaced, if any. During a rebalance only members that have rejoined count, so the last to arrive
// are left out if group.max.size was lowered.
func (g *Groups) canAdmit(gr *group, known *member, j *Join) bool {
	size := gr.size + footprintOf(j).size
	if known != nil {
		size -= known.size
	}
	switch {
	case size > g.membersLimit(j):
		return false
	case gr.state == PreparingRebalance:
		return known != nil && known.joining != nil || gr.joining < g.settings.MaxSize
	}
	return known != nil || gr.members.len() < g.settings.MaxSize
}

// hasSpareBytes reports whether a join fits spareBytesMax. known is as for canAdmit.
func (g *Groups) hasSpareBytes(known *member, j *Join) bool {
	more := footprintOf(j).spare
	if known != nil {
		more -= known.spare
	}
	return g.fitsSpare(j.Group, more)
}

// fitsSpare reports whether a group may have more spare bytes, and notes a rejection otherwise. A
// small owner may exceed spareBytesMax by a small amount, because Java's consumer has two protocols
// by default.
func (g *Groups) fitsSpare(group string, more int) bool {
	if more <= 0 || g.spare.Total()+int64(more) <= spareBytesMax {
		return true
	}

	owner := g.Owner(group)
	if more < spareBytesMax/sharedlimit.SmallDivisor && g.spare.MayExceed(owner, spareBytesMax) {
		return true
	}
	g.NoteRejection(g.spare.Rejection(sharedlimit.GroupProtocols, owner))
	return false
}

// supports reports whether the joining member has a protocol that all current members support.
func (gr *group) supports(j *Join) bool {
	if gr.members.len() == 0 {
		return true
	}
	if gr.protocolType != j.ProtocolType {
		return false
	}
	for _, p := range j.Protocols {
		if gr.supported[p.Name] == gr.members.len() {
			return true
		}
	}
	return false
}

// NewMemberID generates a member ID, prefixed with the instance ID or client ID.
func (g *Groups) NewMemberID(j *Join) string {
	if j.Instance != nil {
		return *j.Instance + "-" + g.newID()
	}
	return j.ClientID + "-" + g.newID()
}

// issueMemberID creates a pending member, which the group awaits for one session timeout.
func (g *Groups) issueMemberID(now store.Time, gr *group, j *Join) string {
	m := &member{group: gr, id: g.NewMemberID(j), footprint: footprint{size: len(j.Group) + len(j.ClientID)}}
	g.Account(gr.name, 0, m.size)
	m.session.Expired = func(now store.Time) { g.removePending(now, m) }
	g.SetTimer(&m.session, now+store.Time(j.SessionTimeout))
	g.pending.add(m)
	gr.pending++
	if g.pending.len() > pendingMax {
		g.removePending(now, g.pending.first())
	}
	return m.id
}

// removePending removes a member created by issueMemberID.
func (g *Groups) removePending(now store.Time, m *member) {
	g.StopTimer(&m.session)
	g.pending.remove(m)
	g.Account(m.group.name, 0, -m.size)
	m.group.pending--
	g.completeIfJoined(now, m.group)
	g.dropUnused(m.group)
}

// add adds a new member and starts a rebalance.
func (g *Groups) add(now store.Time, gr *group, j *Join, id string, respond func(Joined)) {
	m := &member{group: gr, id: id, isNew: true}
	if j.Instance != nil {
		instance := *j.Instance
		m.instance = &instance
	}
	if gr.members.len() == 0 {
		gr.protocolType = j.ProtocolType
	}
	gr.memberAdded = true
	m.setMetadata(j)
	g.admit(m)
	g.SetTimer(&m.session, now+store.Time(newMemberTimeout))
	m.awaitJoin(respond)
	g.rebalance(now, gr, m.cause(store.ReasonJoined, j.Reason))
}

// update applies a rejoining member's request and adjusts the group's totals.
func (g *Groups) update(m *member, j *Join) {
	g.count(m, -1)
	m.setMetadata(j)
	g.count(m, 1)
}

// setMetadata copies the member's properties from its request.
func (m *member) setMetadata(j *Join) {
	m.clientID, m.clientHost = j.ClientID, j.ClientHost
	m.sessionTimeout, m.rebalanceTimeout = j.SessionTimeout, j.RebalanceTimeout
	if m.rebalanceTimeout <= 0 {
		m.rebalanceTimeout = m.sessionTimeout
	}
	m.footprint = footprintOf(j)
	m.protocols = make([]Protocol, len(j.Protocols))
	for i, p := range j.Protocols {
		m.protocols[i] = Protocol{p.Name, bytes.Clone(p.Metadata)}
	}
}

// awaitJoin defers the response until the join phase ends. An earlier waiting Join of the same
// member fails, since the client has abandoned that connection.
func (m *member) awaitJoin(respond func(Joined)) {
	m.respondJoin(joinError(ErrRebalanceInProgress, m.id))
	m.joining = respond
	m.group.joining++
}

// rejoin handles the Join of an existing member. If its protocols are unchanged it gets the current
// generation, unless it leads a Stable group: a leader rejoins when it wants to change the
// assignment.
func (g *Groups) rejoin(now store.Time, m *member, j *Join, respond func(Joined)) {
	gr := m.group
	if (gr.state == CompletingRebalance || gr.state == store.Stable && m != gr.leader) && m.matches(j.Protocols) {
		g.renewSession(now, m)
		respond(gr.joined(m))
		return
	}
	reason := reasonRejoined
	if !m.matches(j.Protocols) {
		reason = reasonMetadataChanged
	}
	g.update(m, j)
	m.awaitJoin(respond)
	g.rebalance(now, gr, m.cause(reason, j.Reason))
}

// replace handles a static member that joins without an ID after a restart. In a Stable group it
// inherits the assignment without a rebalance, unless its subscription has changed. (Kafka ignores
// the subscription here, so new topics are not consumed until another member joins.)
func (g *Groups) replace(now store.Time, m *member, j *Join, respond func(Joined)) {
	gr, before := m.group, m.id
	m.respondJoin(joinError(store.ErrFencedInstance, before))
	m.respondSync(Synced{Err: store.ErrFencedInstance})
	gr.members.rename(m, g.NewMemberID(j))
	m.isNew = false
	old := m.metadata(gr.protocol)
	g.update(m, j)
	if gr.state != store.Stable || gr.selectProtocol() != gr.protocol || !sameSubscription(gr.protocolType, old, m.metadata(gr.protocol)) ||
		!g.fitsRecord(gr, func(m *member) []byte { return m.assignment }) {
		m.awaitJoin(respond)
		g.rebalance(now, gr, m.cause(store.ReasonReplaced, j.Reason))
		return
	}
	g.renewSession(now, m)
	g.write(gr)
	joined := gr.joined(m)
	if m == gr.leader {
		joined.SkipAssignment = j.CanSkip
		if !j.CanSkip {
			// Name the old ID as leader, so that the member fetches its assignment instead of
			// computing one.
			joined.Leader, joined.Members = before, nil
		}
	}
	respond(joined)
}

// joined builds a member's JoinGroup response for the current generation.
func (gr *group) joined(m *member) Joined {
	a := Joined{Generation: gr.generation, ProtocolType: gr.protocolType, Protocol: gr.protocol, Leader: gr.leader.id, Member: m.id}
	if m == gr.leader {
		a.Members = make([]JoinedMember, 0, gr.members.len())
		for other := range gr.members.all() {
			a.Members = append(a.Members, JoinedMember{other.id, other.instance, other.metadata(gr.protocol)})
		}
	}
	return a
}
