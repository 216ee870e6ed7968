package consumer

import (
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// Status implements store.Members.
func (gr *group) Status() store.Status {
	return store.Status{
		Type: store.TypeConsumer, ProtocolType: store.ConsumerProtocolType, State: gr.state(), Members: len(gr.members), Since: gr.since,
	}
}

// Subscription implements store.Members. It is unknown while a regex was never resolved.
func (gr *group) Subscription() store.Subscription {
	for _, r := range gr.regexes {
		if r.size == 0 {
			return nil
		}
	}
	all := make(store.Subscription, len(gr.topics))
	for name := range gr.topics {
		all[name] = struct{}{}
	}
	return all
}

// MayCommit implements store.Members. A commit races with the heartbeat that raises the member
// epoch, so an older epoch is accepted for partitions that the member has held since then
// (KIP-1251).
func (gr *group) MayCommit(_ store.Time, sender store.Membership, offsets []store.Commit) error {
	m, epoch := gr.members[sender.Member], Epoch(sender.Generation)
	switch {
	case m == nil:
		return store.ErrUnknownMember
	case sender.BeforeV9 && !m.isClassic():
		return ErrCommitVersion
	case epoch == m.epoch:
		return nil
	case epoch > m.epoch:
		return m.errEpoch()
	}
	for _, c := range offsets {
		p, ok := m.assigned.find(c.Partition)
		if !ok {
			p, ok = m.revoking.find(c.Partition)
		}
		if !ok || p.topic.Value().ID != c.TopicID || epoch < p.since {
			return m.errEpoch()
		}
	}
	return nil
}

// MayFetch implements store.Members.
func (gr *group) MayFetch(sender store.Membership) error {
	switch m := gr.members[sender.Member]; {
	case m == nil:
		return store.ErrUnknownMember
	case Epoch(sender.Generation) != m.epoch:
		return m.errEpoch()
	}
	return nil
}

// errEpoch returns the error for a commit or fetch with a wrong epoch, in the member's protocol.
func (m *member) errEpoch() error {
	if m.isClassic() {
		return store.ErrIllegalGeneration
	}
	return ErrStaleEpoch
}

// Restamp implements store.Members.
func (gr *group) Restamp(since store.Instant) {
	gr.since = since
	gr.writeHeader()
}

// Drop implements store.Members.
func (gr *group) Drop() {
	gr.write(key{kind: headerKind}, nil, &gr.headerSize)
	gr.detach()
}

// LiveRecords implements store.Members.
func (gr *group) LiveRecords(record func(store.Record)) {
	live := func(k key, size int, value func() []byte) {
		if size > 0 {
			record(store.Record{Key: k.encode(gr.name), Value: value()})
		}
	}
	live(key{kind: headerKind}, gr.headerSize, gr.header.value)
	for _, m := range gr.sortedMembers() {
		live(m.key(profileKind), m.profileSize, m.profile.value)
		live(m.key(progressKind), m.progressSize, m.progress.value)
		live(m.key(targetKind), m.targetSize, m.target.value)
	}
	for _, pattern := range slices.Sorted(maps.Keys(gr.regexes)) {
		r := gr.regexes[pattern]
		live(regexKey(pattern), r.size, r.value)
	}
}
