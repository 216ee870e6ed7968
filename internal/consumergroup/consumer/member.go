package consumer

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// slot identifies a member in the keys of its records. Unlike the member ID, it stays the same when
// a static member is replaced, so that takes only one record.
type slot uint64

// profile is what a member has said about itself. An empty string means none.
type profile struct {
	id, instance, rack   string
	clientID, clientHost string
	rebalanceTimeout     store.Millis
	assignor             string
	topics               *topicList
	regex                string

	// Only a classic member has these, and at least one protocol.
	sessionTimeout store.Millis
	protocols      []classic.Protocol
}

// member is a member of a consumer group, of either protocol.
type member struct {
	group *group
	slot  slot
	profile
	progress
	target assignment
	// The digests of assigned, and of the partitions that the member has reported; see noteReport.
	assignedDigest, reported digest
	// The sizes of the member's records; 0 if the log has none.
	profileSize, progressSize, targetSize int

	session store.Timer
	// rebalance limits the time to revoke partitions or, for a classic member, to join or sync.
	rebalance store.Timer
}

func (p *profile) isClassic() bool { return len(p.protocols) > 0 }

func (p *profile) sameSubscription(other *profile) bool {
	return p.topics.key == other.topics.key && p.regex == other.regex
}

func (p *profile) equal(other *profile) bool {
	return p.id == other.id && p.instance == other.instance && p.rack == other.rack &&
		p.clientID == other.clientID && p.clientHost == other.clientHost && p.assignor == other.assignor &&
		p.rebalanceTimeout == other.rebalanceTimeout && p.sessionTimeout == other.sessionTimeout && p.sameSubscription(other) &&
		slices.EqualFunc(p.protocols, other.protocols, func(a, b classic.Protocol) bool {
			return a.Name == b.Name && bytes.Equal(a.Metadata, b.Metadata)
		})
}

// memory returns the approximate bytes of a member with this profile, without its subscription and
// partitions.
func (p *profile) memory() int {
	size := memberBytes + len(p.id) + len(p.instance) + len(p.rack) + len(p.clientID) + len(p.clientHost) + len(p.regex)
	for _, protocol := range p.protocols {
		size += 2*nameBytes + len(protocol.Name) + len(protocol.Metadata)
	}
	return size
}

func (p *profile) cause(reason, clientReason string) store.Cause {
	return store.Cause{Reason: reason, Member: p.id, ClientID: p.clientID, ClientHost: p.clientHost, ClientReason: clientReason}
}

var errGroupBytes = fmt.Errorf("%w: its members, subscriptions and partitions take too much memory", store.ErrGroupFull)

func (g *Groups) errMaxSize() error {
	return fmt.Errorf("%w of %d members (group.consumer.max.size)", store.ErrGroupFull, g.settings.MaxSize)
}

// checkProfile reports whether the limits allow a member to have profile p. m is nil for a new
// member.
func (gr *group) checkProfile(m *member, p *profile) error {
	if m != nil && m.equal(p) {
		return nil
	}
	if m == nil && len(gr.members) >= gr.owner.settings.MaxSize {
		return gr.owner.errMaxSize()
	}
	if p.regex != "" && gr.regexes[p.regex] == nil && len(gr.regexes) >= regexesMax {
		return fmt.Errorf("%w: the group already has %d different regular expressions", ErrInvalidRegex, regexesMax)
	}
	record := len(p.value())
	more := record + p.memory()
	if gr.lists[p.topics.key] == nil {
		more += p.topics.memory()
	}
	if m == nil {
		more += 3 * len(gr.name)
	} else {
		more -= m.profileSize - len(gr.name) + m.memory()
	}
	return gr.checkGrowth(more, record)
}

// admit adds a member without writing a record.
func (gr *group) admit(at slot, p profile) *member {
	m := &member{group: gr, slot: at}
	m.session.Expired = func(now store.Time) { m.expire(now, store.ReasonSessionTimeout) }
	m.rebalance.Expired = func(now store.Time) { m.expire(now, store.ReasonRebalanceTimeout) }
	gr.nextSlot = at + 1
	gr.subscribe(&p)
	m.profile = p
	m.count(1)
	return m
}

// count adds (by = 1) or removes (by = -1) the member in its group's indexes and totals, except for
// its subscription and partitions.
func (m *member) count(by int) {
	gr := m.group
	gr.account(0, by*m.memory())
	if by < 0 {
		delete(gr.members, m.id)
		delete(gr.instances, m.instance)
	} else {
		gr.members[m.id] = m
		if m.instance != "" {
			gr.instances[m.instance] = m
		}
	}
	if m.assignor != "" {
		add(gr.assignors, m.assignor, by)
	}
	if m.isClassic() {
		gr.classicMembers += by
	}
	for _, protocol := range m.protocols {
		add(gr.protocols, protocol.Name, by)
	}
}

// setProfile adds a member with profile p if m is nil, and else updates m. It bumps the group epoch
// if the targets may have to change, and reports whether it did.
func (gr *group) setProfile(now store.Time, m *member, p profile, clientReason string) (_ *member, bumped bool) {
	if m == nil {
		gr.bumpEpoch(now, p.cause(store.ReasonJoined, clientReason))
		m = gr.admit(gr.nextSlot, p)
		m.writeProfile()
		return m, true
	}
	if m.equal(&p) {
		return m, false
	}
	old, assignor := m.profile, gr.assignor()
	gr.subscribe(&p)
	m.count(-1)
	m.profile = p
	m.count(1)
	if bumped = !old.sameSubscription(&p); bumped {
		gr.bumpEpoch(now, p.cause(reasonSubscription, clientReason))
	} else if bumped = gr.assignor() != assignor; bumped {
		gr.bumpEpoch(now, p.cause(reasonAssignor, clientReason))
	}
	m.writeProfile()
	gr.unsubscribe(&old)
	return m, bumped
}

// renewSession restarts the member's session timeout.
func (m *member) renewSession(now store.Time) {
	g, timeout := m.group.owner, m.sessionTimeout
	if !m.isClassic() {
		timeout = g.timing(m.group.name).SessionTimeout
	}
	g.SetTimer(&m.session, now+store.Time(max(timeout, 1)))
}

// startRebalanceTimeout starts or restarts the member's rebalance timeout.
func (m *member) startRebalanceTimeout(now store.Time) {
	m.group.owner.SetTimer(&m.rebalance, now+store.Time(max(m.rebalanceTimeout, 1)))
}

// expire removes a member that has missed a deadline.
func (m *member) expire(now store.Time, reason string) {
	cause := m.cause(reason, "")
	m.group.emit(store.MemberTimedOut, cause)
	m.remove(now, cause)
	m.group.afterRemoval(now)
}

// remove removes a member and frees its partitions. The caller must then call afterRemoval.
func (m *member) remove(now store.Time, cause store.Cause) {
	m.group.bumpEpoch(now, cause)
	m.erase()
}

// erase takes the member out of its group and writes its tombstones.
func (m *member) erase() {
	gr := m.group
	gr.owner.StopTimer(&m.session)
	gr.owner.StopTimer(&m.rebalance)
	m.setProgress(progress{})
	m.setTarget(nil)
	m.count(-1)
	m.writeTombstones()
	gr.unsubscribe(&m.profile)
}

// afterRemoval ends a step that has removed members.
func (gr *group) afterRemoval(now store.Time) {
	if len(gr.members) == 0 {
		gr.assignAfter = 0 // the next member need not wait for others
	}
	gr.reportEnd()
	gr.maybeDowngrade(now)
}

// member looks up the member that a request names. instance is empty if the request has none.
func (gr *group) member(id, instance string) (*member, error) {
	m := gr.members[id]
	if instance != "" {
		if m = gr.instances[instance]; m != nil && m.id != id {
			return nil, store.ErrFencedInstance
		}
	}
	if m == nil {
		return nil, store.ErrUnknownMember
	}
	return m, nil
}
