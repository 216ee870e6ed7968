package classic

import "bytes"

// Protocol is one that a member supports; Metadata are its bytes, whatever they mean.
type Protocol struct {
	Name     string
	Metadata []byte
}

// Join asks for membership, or for a rebalance. What is kept of it is copied.
type Join struct {
	Group, Member        string
	Instance             *string // group.instance.id of a static member (KIP-345)
	ClientID, ClientHost string
	SessionTimeout       Millis
	RebalanceTimeout     Millis // 0 or less: as SessionTimeout (JoinGroup v0 has none)
	ProtocolType         string
	Protocols            []Protocol // the one that the member prefers first
	Reason               string
	// NeedID: a dynamic member without an id is answered with one and ErrMemberIDRequired (KIP-394, JoinGroup v4+).
	NeedID bool
	// CanSkip: the leader can be told to keep the assignment as it is (KIP-814, JoinGroup v9+).
	CanSkip bool
}

// Joined answers a Join. Member is set with ErrMemberIDRequired too.
type Joined struct {
	Err                    error
	Generation             int32 // -1 with an error
	ProtocolType, Protocol string
	Leader, Member         string
	SkipAssignment         bool
	Members                []JoinedMember // for the leader only
}

// JoinedMember is a member as the leader of the group is told of it. Metadata may be read for as long as one likes.
type JoinedMember struct {
	Member   string
	Instance *string
	Metadata []byte
}

func refusal(err error, member string) Joined {
	return Joined{Err: err, Generation: -1, Member: member}
}

// Join handles JoinGroup.
func (g *Groups) Join(now Time, j *Join, answer func(Joined)) {
	if err := g.check(j); err != nil {
		answer(refusal(err, j.Member))
		return
	}
	gr := g.groups[j.Group]
	switch {
	case gr == nil && j.Member != "":
		answer(refusal(ErrUnknownMember, j.Member))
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
	case !g.hasRoom(gr, known, j):
		if known != nil {
			g.remove(known, ErrGroupFull)
			g.rebalance(now, gr)
		} else if candidate != nil {
			g.forget(now, candidate)
		}
		g.dropUnused(gr)
		answer(refusal(ErrGroupFull, ""))
	case !gr.supports(j):
		answer(refusal(ErrInconsistentProtocol, j.Member))
	case candidate != nil && j.Instance == nil:
		g.add(now, gr, j, j.Member, answer)
		g.forget(now, candidate)
	case j.Member != "":
		m, err := gr.member(j.Member, j.Instance)
		if err != nil {
			answer(refusal(err, j.Member))
			return
		}
		g.rejoin(now, m, j, answer)
	case known != nil:
		g.replace(now, known, j, answer)
	case j.Instance == nil && j.NeedID:
		answer(refusal(ErrMemberIDRequired, g.promise(now, gr, j)))
	default:
		g.add(now, gr, j, g.memberID(j), answer)
	}
}

// check refuses what no group accepts.
func (g *Groups) check(j *Join) error {
	switch {
	case j.Group == "" || max(len(j.Group), len(j.ClientID), len(j.ClientHost)) > nameMax || j.Instance != nil && len(*j.Instance) > nameMax:
		return ErrInvalidGroupID
	case j.SessionTimeout < max(g.settings.SessionTimeoutMin, 1) || j.SessionTimeout > g.settings.SessionTimeoutMax:
		return ErrInvalidSessionTimeout
	case j.ProtocolType == "" || len(j.ProtocolType) > nameMax || len(j.Protocols) == 0:
		return ErrInconsistentProtocol
	case g.held() > stateBytesMax || g.held() > crowdedBytes && g.groups[j.Group] == nil:
		return ErrStateLimit
	}
	names := make(map[string]bool, len(j.Protocols))
	for _, p := range j.Protocols {
		if len(p.Name) > nameMax || names[p.Name] {
			return ErrInconsistentProtocol
		}
		names[p.Name] = true
	}
	return nil
}

// hasRoom says whether the group has room for who joins; known is the member that it is already, or replaces. While a group
// rebalances, those count who have joined again: the last ones stay outside when group.max.size has become smaller.
func (g *Groups) hasRoom(gr *group, known *member, j *Join) bool {
	size := gr.size + sizeOf(j)
	if known != nil {
		size -= known.size
	}
	switch {
	case size > memberBytesMax:
		return false
	case gr.state == PreparingRebalance:
		return known != nil && known.joining != nil || gr.joining < g.settings.MaxSize
	}
	return known != nil || gr.members.len() < g.settings.MaxSize
}

// sizeOf is how much of the group's memberBytesMax a member takes.
func sizeOf(j *Join) int {
	size := 100 + 2*len(j.ClientID) + len(j.ClientHost)
	if j.Instance != nil {
		size += 2 * len(*j.Instance)
	}
	for _, p := range j.Protocols {
		size += 30 + len(p.Name) + len(p.Metadata)
	}
	return size
}

// supports says whether the member can take part: one of its protocols is one that all members support.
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

// memberID makes a new member id. Who reads it sees whose it is.
func (g *Groups) memberID(j *Join) string {
	if j.Instance != nil {
		return *j.Instance + "-" + g.newID()
	}
	return j.ClientID + "-" + g.newID()
}

// promise gives out a member id, which the group waits for as long as a session.
func (g *Groups) promise(now Time, gr *group, j *Join) string {
	m := &member{group: gr, id: g.memberID(j), size: len(j.Group) + len(j.ClientID)}
	g.brought += int64(m.size)
	m.session.expired = func(now Time) { g.forget(now, m) }
	g.timers.set(&m.session, now+Time(j.SessionTimeout))
	g.pending.add(m)
	gr.pending++
	if g.pending.len() > pendingMax {
		g.forget(now, g.pending.first())
	}
	return m.id
}

// forget takes back a member id that promise gave out.
func (g *Groups) forget(now Time, m *member) {
	g.timers.stop(&m.session)
	g.pending.remove(m)
	g.brought -= int64(m.size)
	m.group.pending--
	g.completeIfJoined(now, m.group)
	g.dropUnused(m.group)
}

// add makes a new member.
func (g *Groups) add(now Time, gr *group, j *Join, id string, answer func(Joined)) {
	m := &member{group: gr, id: id, isNew: true}
	if j.Instance != nil {
		instance := *j.Instance
		m.instance = &instance
	}
	if gr.members.len() == 0 {
		gr.protocolType = j.ProtocolType
	}
	gr.grown = true
	m.describe(j)
	g.admit(m)
	g.timers.set(&m.session, now+Time(newMemberTimeout))
	m.wait(answer)
	g.rebalance(now, gr)
}

// update takes over what a member says when it joins again.
func (g *Groups) update(m *member, j *Join) {
	g.count(m, -1)
	m.describe(j)
	g.count(m, 1)
}

// describe takes over what a member says of itself.
func (m *member) describe(j *Join) {
	m.clientID, m.clientHost = j.ClientID, j.ClientHost
	m.sessionTimeout, m.rebalanceTimeout = j.SessionTimeout, j.RebalanceTimeout
	if m.rebalanceTimeout <= 0 {
		m.rebalanceTimeout = m.sessionTimeout
	}
	m.size = sizeOf(j)
	m.protocols = make([]Protocol, len(j.Protocols))
	for i, p := range j.Protocols {
		m.protocols[i] = Protocol{p.Name, bytes.Clone(p.Metadata)}
	}
}

// wait keeps the answer for the end of the join phase. If the member has asked before, that connection is given up.
func (m *member) wait(answer func(Joined)) {
	m.answerJoin(refusal(ErrRebalanceInProgress, m.id))
	m.joining = answer
	m.group.joining++
}

// rejoin handles the Join of a member. It is told the present generation when it brings nothing new, unless it leads a Stable
// group: then it has seen something that changes the assignment.
func (g *Groups) rejoin(now Time, m *member, j *Join, answer func(Joined)) {
	gr := m.group
	if (gr.state == CompletingRebalance || gr.state == Stable && m != gr.leader) && m.matches(j.Protocols) {
		g.renew(now, m)
		answer(gr.joined(m))
		return
	}
	g.update(m, j)
	m.wait(answer)
	g.rebalance(now, gr)
}

// replace gives the place of a static member to one that has come without an id: the same consumer after a restart. In a Stable
// group it takes over the assignment too, and the others notice nothing, unless it subscribes to other topics. (Kafka does not
// look at those: what is new would not be consumed before somebody else joins.)
func (g *Groups) replace(now Time, m *member, j *Join, answer func(Joined)) {
	gr, before := m.group, m.id
	m.answerJoin(refusal(ErrFencedInstance, before))
	m.answerSync(Synced{Err: ErrFencedInstance})
	gr.members.rename(m, g.memberID(j))
	m.isNew = false
	old := m.metadata(gr.protocol)
	g.update(m, j)
	if gr.state != Stable || gr.vote() != gr.protocol || !sameSubscription(gr.protocolType, old, m.metadata(gr.protocol)) {
		m.wait(answer)
		g.rebalance(now, gr)
		return
	}
	g.renew(now, m)
	g.write(gr)
	joined := gr.joined(m)
	if m == gr.leader {
		if joined.SkipAssignment = j.CanSkip; !j.CanSkip {
			// As a follower it asks for its assignment instead of making a new one.
			joined.Leader, joined.Members = before, nil
		}
	}
	answer(joined)
}

// joined tells a member the present generation.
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
