package consumer

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// A classic member of a consumer group sees its member epoch as the generation, and never leads.
// JoinGroup reports its partitions and reconciles it, SyncGroup returns the result, and Heartbeat
// asks it to rejoin when there is more to reconcile. No request waits for other members.

// Join handles JoinGroup.
func (g *Groups) Join(now store.Time, j *classic.Join, respond func(classic.Joined)) {
	gr := g.groups[j.Group]
	if gr == nil {
		g.classic.Join(now, j, respond)
		return
	}
	a, err := classic.Joined{Member: j.Member}, g.classic.CheckJoin(j)
	switch {
	case err != nil:
	case len(gr.members) > 0:
		a, err = gr.joinClassic(now, j)
	case j.Member != "":
		err = store.ErrUnknownMember
	default:
		gr.downgrade(now, gr.conversion())
		g.classic.Join(now, j, respond)
		return
	}
	a.Err = err
	if err != nil {
		a.Generation = -1
	}
	respond(a)
}

func (gr *group) joinClassic(now store.Time, j *classic.Join) (classic.Joined, error) {
	g, a := gr.owner, classic.Joined{Member: j.Member}
	p, owned, ok := classicProfile(j)
	if !ok || j.ProtocolType != store.ConsumerProtocolType || !gr.supports(j.Protocols) {
		return a, classic.ErrInconsistentProtocol
	}
	if p.id == "" {
		p.id = g.classic.NewMemberID(j)
	} else if p.instance != "" {
		if _, err := gr.member(p.id, p.instance); err != nil {
			return a, err
		}
	} else if m := gr.members[p.id]; m != nil {
		p.instance = m.instance // JoinGroup has no instance ID before v5
	}
	m, err := gr.predecessor(&p)
	switch {
	case err != nil || len(p.id) > store.NameMax+idSuffixMax:
		return a, store.ErrUnknownMember
	case g.settings.Migration == MigrationPolicy{} && (m == nil || !m.isClassic()):
		return a, classic.ErrInconsistentProtocol
	}
	if err := gr.checkProfile(m, &p); err != nil {
		return a, err
	}
	a.Member = p.id
	if j.Member == "" && j.Instance == nil && j.NeedID {
		return a, classic.ErrMemberIDRequired // any ID is accepted, so none is remembered
	}
	m, _ = gr.setProfile(now, m, p, j.Reason)
	gr.maybeAssign(now)
	owns := make(map[store.Partition]bool, len(owned))
	for _, one := range owned {
		owns[one] = true
	}
	m.reconcile(func(p partition) bool { return owns[p.byName()] })
	m.renewSession(now)
	m.startRebalanceTimeout(now)
	a.Generation, a.ProtocolType, a.Protocol = int32(m.epoch), store.ConsumerProtocolType, m.protocols[0].Name
	gr.maybeDowngrade(now) // a static member may have replaced the last one of the consumer protocol
	return a, nil
}

// idSuffixMax is an upper bound on what a classic member ID adds to a client ID or instance ID.
const idSuffixMax = 64

// classicProfile returns the profile of a classic member and the partitions that it says it owns.
// ok is false if the metadata of its first protocol is not a consumer's, or is too large.
func classicProfile(j *classic.Join) (p profile, owned []store.Partition, ok bool) {
	var metadata kmsg.ConsumerMemberMetadata
	if b := j.Protocols[0].Metadata; len(b) > topicListBytesMax || !wire.DecodeSubscription(b, &metadata) || metadata.Version < 0 ||
		namesBytes(metadata.Topics) > topicListBytesMax || len(text(metadata.Rack)) > store.NameMax {
		return profile{}, nil, false
	}
	p = profile{
		id: j.Member, instance: text(j.Instance), rack: text(metadata.Rack), clientID: j.ClientID, clientHost: j.ClientHost,
		rebalanceTimeout: j.RebalanceTimeout, sessionTimeout: j.SessionTimeout, topics: newTopicList(metadata.Topics),
	}
	if p.rebalanceTimeout <= 0 {
		p.rebalanceTimeout = p.sessionTimeout
	}
	for _, protocol := range j.Protocols {
		p.protocols = append(p.protocols, classic.Protocol{Name: protocol.Name, Metadata: bytes.Clone(protocol.Metadata)})
	}
	for _, t := range metadata.OwnedPartitions {
		if len(owned)+len(t.Partitions) > partitionsMax {
			return profile{}, nil, false
		}
		for _, index := range t.Partitions {
			owned = append(owned, store.Partition{Topic: t.Topic, Index: index})
		}
	}
	return p, owned, true
}

// supports reports whether all classic members support one of the protocols, which a downgrade
// needs.
func (gr *group) supports(protocols []classic.Protocol) bool {
	return slices.ContainsFunc(protocols, func(p classic.Protocol) bool { return gr.protocols[p.Name] == gr.classicMembers })
}

// encodeAssignment returns partitions as a SyncGroup response has them, in the version of the
// member's metadata.
func (m *member) encodeAssignment(partitions assignment) []byte {
	const versionMax = 3
	var a kmsg.ConsumerMemberAssignment
	if metadata := m.protocols[0].Metadata; len(metadata) >= 2 {
		a.Version = int16(min(binary.BigEndian.Uint16(metadata), versionMax))
	}
	for _, t := range partitions.topics() {
		a.Topics = append(a.Topics, kmsg.ConsumerMemberAssignmentTopic{Topic: t.Name, Partitions: t.Partitions})
	}
	return a.AppendTo(nil)
}

// classicMember looks up the classic member that a request names and checks its generation.
func (gr *group) classicMember(sender store.Membership) (*member, error) {
	m, err := gr.member(sender.Member, text(sender.Instance))
	switch {
	case err != nil:
		return nil, err
	case !m.isClassic():
		return nil, store.ErrUnknownMember
	case Epoch(sender.Generation) != m.epoch:
		return nil, store.ErrIllegalGeneration
	}
	return m, nil
}

// Sync handles SyncGroup.
func (g *Groups) Sync(now store.Time, s *classic.Sync, respond func(classic.Synced)) {
	gr := g.groups[s.Group]
	if gr == nil {
		g.classic.Sync(now, s, respond)
		return
	}
	m, err := gr.classicMember(s.Membership)
	switch {
	case err != nil:
	case s.ProtocolType != nil && *s.ProtocolType != store.ConsumerProtocolType ||
		s.Protocol != nil && !slices.ContainsFunc(m.protocols, func(p classic.Protocol) bool { return p.Name == *s.Protocol }):
		err = classic.ErrInconsistentProtocol
	case m.epoch != gr.assignmentEpoch && len(m.revoking) == 0:
		err = classic.ErrRebalanceInProgress
	}
	if err != nil {
		respond(classic.Synced{Err: err})
		return
	}
	g.StopTimer(&m.rebalance)
	m.renewSession(now)
	// A member that joined before an upgrade may have been told another of its protocols.
	protocol := cmp.Or(text(s.Protocol), m.protocols[0].Name)
	respond(classic.Synced{ProtocolType: store.ConsumerProtocolType, Protocol: protocol, Assignment: m.encodeAssignment(m.assigned)})
}

// Heartbeat handles Heartbeat.
func (g *Groups) Heartbeat(now store.Time, sender store.Membership) error {
	gr := g.groups[sender.Group]
	if gr == nil {
		return g.classic.Heartbeat(now, sender)
	}
	m, err := gr.classicMember(sender)
	if err == nil {
		m.renewSession(now)
		gr.maybeAssign(now)
		if m.epoch != gr.assignmentEpoch || len(m.revoking) > 0 || m.unreleased && !m.isWaiting() {
			err = classic.ErrRebalanceInProgress
			if !m.rebalance.IsSet() {
				m.startRebalanceTimeout(now)
			}
		}
	}
	return err
}

// Leave handles LeaveGroup, with which an administrator can also remove members of the consumer
// protocol. The result has one error, or nil, per member.
func (g *Groups) Leave(now store.Time, name string, leaving []classic.Leaving) ([]error, error) {
	gr := g.groups[name]
	if gr == nil {
		return g.classic.Leave(now, name, leaving)
	}
	errs, left := make([]error, len(leaving)), false
	for i, l := range leaving {
		if m := gr.instances[text(l.Instance)]; m != nil && l.Member == "" {
			l.Member = m.id
		}
		var m *member
		m, errs[i] = gr.member(l.Member, text(l.Instance))
		if m != nil {
			m.remove(now, m.cause(store.ReasonLeft, l.Reason))
			left = true
		}
	}
	if left {
		gr.afterRemoval(now)
	}
	return errs, nil
}
