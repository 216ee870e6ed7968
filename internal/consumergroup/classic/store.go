package classic

import "github.com/oncemq/oncemq/internal/consumergroup/store"

// Status implements store.Members.
func (gr *group) Status() store.Status {
	return store.Status{
		Type: store.TypeClassic, ProtocolType: gr.protocolType, State: gr.state, Members: gr.members.len(), Since: gr.since, Awaited: gr.pending > 0,
	}
}

// MayCommit implements store.Members.
func (gr *group) MayCommit(now store.Time, m store.Membership, _ []store.Commit) error {
	found, err := gr.member(m.Member, m.Instance)
	switch {
	case err != nil:
		return err
	case m.Generation != gr.generation:
		return store.ErrIllegalGeneration
	case gr.state == CompletingRebalance:
		return ErrRebalanceInProgress
	}
	gr.owner.keepAlive(now, found)
	return nil
}

// MayFetch implements store.Members. A classic group does not check membership.
func (gr *group) MayFetch(store.Membership) error { return nil }

// Restamp implements store.Members.
func (gr *group) Restamp(since store.Instant) {
	gr.since = since
	gr.owner.write(gr)
}

// Drop implements store.Members.
func (gr *group) Drop() { gr.owner.dropGroup(gr) }

// LiveRecords implements store.Members.
func (gr *group) LiveRecords(record func(store.Record)) {
	if gr.record != nil {
		record(store.Record{Key: groupKey(gr.name), Value: gr.record})
	}
}
