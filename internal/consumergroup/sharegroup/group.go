package sharegroup

import (
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// ProtocolType is the protocol type of share groups in ListGroups.
const ProtocolType = "share"

const (
	// topicListBytesMax limits a subscription, to some ten thousand ordinary names.
	topicListBytesMax = 1 << 20
	// groupBytesMax limits the memory and the records of a group's members.
	groupBytesMax = 48 << 20
	// The approximate memory of a member and of a subscribed name, beyond their text.
	memberBytes, nameBytes = 300, 64
)

// group is one share group. It implements store.Members.
type group struct {
	owner    *Groups
	name     string
	defaults settings.ShareDefaults
	// epoch rises whenever a member joins, leaves or gets another assignment.
	epoch Epoch

	members     map[string]*member
	subscribers map[string]int // the number of members, by topic name
	size        int            // of the members, in bytes

	origins     map[string]origin // those with a record, by topic name
	originBytes int
}

// member is a member of a group.
type member struct {
	profile
	group   *group
	session store.Timer
	// checked is the Groups.topicsVersion for which profile.assigned was last found correct.
	checked int64
}

// profile is what the log has about a member.
type profile struct {
	id, rack, clientID, clientHost string
	topics                         []string // sorted, distinct and never modified
	// epoch is the group's epoch when the member last got another assignment, and previous the one
	// that it had sent then. It sends that again if the response was lost.
	epoch, previous Epoch
	assigned        uint64 // see hashOf
}

func (g *Groups) newGroup(name string) *group {
	return &group{
		owner: g, name: name, defaults: g.config.NewDefaults(), epoch: 1,
		members: map[string]*member{}, subscribers: map[string]int{}, origins: map[string]origin{},
	}
}

func (gr *group) settings() Settings { return gr.owner.config.Settings(gr.name, gr.defaults) }

func (gr *group) exists() bool { return gr.owner.groups[gr.name] == gr }

// create makes the group exist, unless it does.
func (gr *group) create() {
	if !gr.exists() {
		gr.attach()
		gr.owner.store.Write(gr.header())
	}
}

func (gr *group) attach() {
	gr.owner.groups[gr.name] = gr
	gr.owner.store.Attach(gr.name, gr)
	gr.owner.store.Account(gr.name, recordBytes(gr.header()), 0)
}

// bumpEpoch raises and writes the group epoch.
func (gr *group) bumpEpoch() {
	gr.epoch = gr.epoch%math.MaxInt32 + 1
	gr.owner.store.Write(gr.header())
}

// checkGrowth returns an error unless the member m, which is nil if it is new, may have profile p.
func (gr *group) checkGrowth(m *member, p *profile) error {
	s := gr.owner.store
	if limit := gr.settings().MaxSize; m == nil && len(gr.members) >= limit {
		return fmt.Errorf("%w: group.share.max.size is %d", store.ErrGroupFull, limit)
	}

	record, memory := p.bytes(gr.name)
	more := record + memory
	if m != nil {
		oldRecord, oldMemory := m.bytes(gr.name)
		more -= oldRecord + oldMemory
	}

	const batchHeaderBytes = 128
	switch {
	case record+batchHeaderBytes > s.BatchLimit() || more > 0 && gr.size+more > groupBytesMax:
		return fmt.Errorf("%w: its subscriptions are too large", store.ErrGroupFull)
	case more > 0 && !s.MayGrow(gr.name, more):
		return store.ErrStateLimit
	}
	return nil
}

// bytes returns the size of a member's record, and its memory beyond that.
func (p *profile) bytes(group string) (record, memory int) {
	return recordBytes(p.record(group)), memberBytes + nameBytes*len(p.topics)
}

// put sets a member in memory, and adds it if it is new.
func (gr *group) put(p profile) *member {
	m := gr.members[p.id]
	if m == nil {
		m = &member{group: gr}
		m.session.Expired = func(store.Time) { m.remove(store.ShareMemberTimedOut, store.ReasonSessionTimeout) }
		gr.members[p.id] = m
	} else {
		gr.count(&m.profile, -1)
	}

	m.profile = p
	gr.count(&p, 1)
	return m
}

// count adds a member's size and subscription to the group's if sign is 1, and removes them if it
// is -1.
func (gr *group) count(p *profile, sign int) {
	record, memory := p.bytes(gr.name)
	gr.owner.store.Account(gr.name, sign*record, sign*memory)
	gr.size += sign * (record + memory)

	for _, topic := range p.topics {
		gr.subscribers[topic] += sign
		if gr.subscribers[topic] == 0 {
			delete(gr.subscribers, topic)
		}
	}
}

func (m *member) renewSession(now store.Time) {
	g := m.group.owner
	g.store.SetTimer(&m.session, now+store.Time(m.group.settings().SessionTimeout))
}

// remove deletes a member and reports why.
func (m *member) remove(kind store.EventKind, reason string) {
	gr := m.group
	gr.owner.store.StopTimer(&m.session)
	gr.count(&m.profile, -1)
	delete(gr.members, m.id)

	gr.bumpEpoch()
	gr.owner.store.Write(store.Record{Key: memberKey(gr.name, m.id)})
	m.emit(kind, reason)
}

func (m *member) emit(kind store.EventKind, reason string) {
	gr := m.group
	gr.owner.store.Emit(store.Event{
		Kind: kind, Group: gr.name, Generation: int32(gr.epoch), Members: len(gr.members),
		Cause: store.Cause{Reason: reason, Member: m.id, ClientID: m.clientID, ClientHost: m.clientHost},
	})
}

func (gr *group) memberIDs() []string { return slices.Sorted(maps.Keys(gr.members)) }

// Status implements store.Members.
func (gr *group) Status() store.Status {
	s := store.Status{
		Type: store.TypeShare, ProtocolType: ProtocolType, State: store.Stable,
		Members: len(gr.members), Since: store.UnknownInstant(), Retained: len(gr.origins) > 0,
	}
	if len(gr.members) == 0 {
		s.State = store.Empty
	}
	return s
}

// Subscription implements store.Members. It matches every topic, so that no position expires.
func (gr *group) Subscription() store.Subscription { return nil }

// MayCommit implements store.Members.
func (gr *group) MayCommit(store.Time, store.Membership, []store.Commit) error {
	return gr.owner.store.CheckNotShare(gr.name)
}

// MayFetch implements store.Members. As in Kafka, OffsetFetch succeeds and finds no offsets.
func (gr *group) MayFetch(store.Membership) error { return nil }

// Restamp implements store.Members. A share group does not age.
func (gr *group) Restamp(store.Instant) {}

// Drop implements store.Members.
func (gr *group) Drop() {
	for _, topic := range gr.originNames() {
		gr.deleteOrigin(topic)
	}

	s := gr.owner.store
	s.Write(store.Record{Key: headerKey(gr.name)})
	s.Account(gr.name, -recordBytes(gr.header()), 0)
	delete(gr.owner.groups, gr.name)
	s.Detach(gr.name)
}

// LiveRecords implements store.Members.
func (gr *group) LiveRecords(record func(store.Record)) {
	record(gr.header())
	for _, topic := range gr.originNames() {
		record(gr.origins[topic].record(gr.name, topic))
	}
	for _, id := range gr.memberIDs() {
		record(gr.members[id].record(gr.name))
	}
}
