package sim

import (
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// configuration is a committed membership of a Raft group.
type configuration struct {
	snapshot.Members
	index raftid.Index
	high  batch.Offset // offset of the next batch
}

// lists returns the voters, the outgoing voters and the learners.
func (c configuration) lists() [][]uint64 { return [][]uint64{c.Voters, c.Outgoing, c.Learners} }

func (c configuration) contains(id raftid.Replica) bool {
	return slices.Contains(slices.Concat(c.lists()...), uint64(id))
}

// hasQuorum reports whether the replicas for which holds is true are a majority of each voter set.
func (c configuration) hasQuorum(holds func(raftid.Replica) bool) bool {
	return count(c.Voters, holds) > len(c.Voters)/2 && (len(c.Outgoing) == 0 || count(c.Outgoing, holds) > len(c.Outgoing)/2)
}

func count(ids []uint64, holds func(raftid.Replica) bool) (n int) {
	for _, id := range ids {
		if holds(raftid.Replica(id)) {
			n++
		}
	}
	return n
}

// members returns the newest committed membership.
func (l *ledger) members() configuration { return l.configurations[len(l.configurations)-1] }

// last returns the index of the last committed entry.
func (l *ledger) last() raftid.Index { return raftid.Index(len(l.entries) + 1) }

// membersAt returns the membership after an entry.
func (l *ledger) membersAt(i raftid.Index) configuration {
	at := len(l.configurations) - 1
	for l.configurations[at].index > i {
		at--
	}
	return l.configurations[at]
}

func (l *ledger) applyChange(i raftid.Index, e seglog.Entry) error {
	change, err := snapshot.DecodeChange(e.Data)
	if err != nil {
		return err
	}
	members, err := l.members().After(change)
	l.configurations = append(l.configurations, configuration{members, i, l.high})
	return err
}

// wasAlone reports whether the Raft group has ever had a single voter.
func (l *ledger) wasAlone() bool {
	return slices.ContainsFunc(l.configurations, func(c configuration) bool { return len(c.Voters) == 1 })
}

// termStart returns the first committed entry with the term of entry i.
func (l *ledger) termStart(i raftid.Index) raftid.Index {
	for term := l.at(i).term; l.at(i-1) != nil && l.at(i-1).term == term; {
		i--
	}
	return i
}

// checkMembership checks the members of a Raft group that has committed more entries. None may have
// a tombstone, each voter set must keep its majority, and a promoted learner must have the log.
func (w *world) checkMembership(spec *groupSpec) {
	if !w.moving() {
		return
	}
	for l := spec.ledger; spec.checked+1 < len(l.configurations); spec.checked++ {
		w.checkChange(spec, l.configurations[spec.checked], l.configurations[spec.checked+1])
		w.checkPlacement(spec)
	}
	if spec.group == 0 {
		for _, spec := range w.groups {
			w.checkPlacement(spec)
		}
	}
}

// checkPlacement compares a Raft group's members with the metadata.
func (w *world) checkPlacement(spec *groupSpec) {
	members, p := spec.ledger.members(), w.placement(spec)
	if p.Index != spec.placed.Index && p.Reported < spec.placed.Revision {
		w.fail("group %d: a report of revision %d was accepted at revision %d", spec.group, p.Reported, spec.placed.Revision)
	}
	spec.placed = p
	for _, id := range slices.Concat(members.lists()...) {
		if !slices.Contains(p.Live, raftid.Replica(id)) {
			w.fail("group %d: replica %x has a tombstone, but is among the members %x", spec.group, id, members.lists())
		}
	}
	if !members.hasQuorum(func(id raftid.Replica) bool { return !slices.Contains(p.Lost, id) }) {
		w.fail("group %d: the metadata has given up %x, without which the members %x have no majority", spec.group, p.Lost, members.lists())
	}
}

// checkChange checks and counts a committed membership entry.
func (w *world) checkChange(spec *groupSpec, before, after configuration) {
	w.trace.add(w.now, "g%d: members at %d: %s", spec.group, after.index, fmt.Sprintf("%x", after.lists()))
	for i, id := range after.Voters {
		if i > 0 && nodeOf(id) == nodeOf(after.Voters[i-1]) {
			w.fail("group %d: node %d has two of the voters %x", spec.group, nodeOf(id), after.Voters)
		}
		if !slices.Contains(before.Voters, id) {
			w.checkPromoted(spec, raftid.Replica(id), after.index)
		}
	}
	if len(after.Voters) < len(before.Voters) {
		w.strikeShrink(spec, after.Voters)
	}
	switch l := spec.ledger; {
	case len(before.Outgoing) > 0 && l.at(before.index) != nil && l.at(before.index).term != l.at(after.index).term:
		w.counts[jointInherited]++
	case len(after.Outgoing) == 0:
	case spec.group == 0 && len(before.Voters) == 1:
		w.counts[metadataGrown]++
	case spec.group == 0:
		w.counts[metadataMoved]++
	case len(before.Voters) == 1:
		w.counts[grownFromOne]++
	case len(after.Voters) == 1:
		w.counts[shrunkToOne]++
	}
}

// checkPromoted checks that a new voter has every retained record, and has caught up with the leader
// that promotes it.
func (w *world) checkPromoted(spec *groupSpec, id raftid.Replica, index raftid.Index) {
	w.counts[promotions]++
	l, stored := spec.ledger, spec.stored[id]
	if stored.last < l.termStart(index) || stored.start > l.logStart {
		w.fail("group %d: replica %x is promoted at index %d with a log from offset %d to index %d; the committed log starts at offset %d",
			spec.group, id, index, stored.start, stored.last, l.logStart)
	}
}

// checkInitialCommit checks that a log that was just opened is at most one membership behind. A
// replica that is two memberships behind can form a majority that no current one intersects.
func (m *member) checkInitialCommit() {
	w, l := m.process.node.world, m.spec.ledger
	want := m.spec.stopped[m.id]
	for k, c := range l.configurations[1:] {
		if term, err := m.log.Segments().Term(c.index); err == nil && term == l.at(c.index).term {
			want = max(want, l.configurations[k].index)
		}
	}
	if state, _, err := m.log.InitialState(); err != nil || raftid.Index(state.GetCommit()) < want {
		w.fail("group %d: replica %x starts with commit index %d, before the membership at %d: %v", m.spec.group, m.id, state.GetCommit(), want, err)
	}
}

// extent is what a replica's log held when it was last observed.
type extent struct {
	start batch.Offset
	last  raftid.Index
}

// watchMembership records a replica's log, and aims faults at the changes of its membership.
func (m *member) watchMembership() {
	w, log := m.process.node.world, m.log.Segments()
	m.spec.stored[m.id] = extent{m.log.FirstOffset(), log.LastIndex()}
	if !w.moving() {
		return
	}
	if applied := m.log.AppliedIndex(); applied > m.watched.seen {
		m.compare(applied)
	}
	now := m.raft.Membership()
	if now.Index == m.watched.members {
		return
	}
	want := m.spec.ledger.membersAt(now.Index)
	have := fmt.Sprintf("%x", [][]raftid.Replica{now.Voters, now.Outgoing, now.Learners})
	if m.spec.ledger.at(now.Index) != nil && have != fmt.Sprintf("%x", want.lists()) {
		w.fail("group %d: replica %x has the members %s at index %d, want %x", m.spec.group, m.id, have, now.Index, want.lists())
	}
	if m.watched.members > 0 && now.Index > m.watched.opened {
		w.strike(m.process, m.spec, stepApplied)
	}
	m.watched.members = now.Index
}

// checkQuorum checks that an acknowledged batch is on a majority of the voters and, with acks=all, on
// min.insync.replicas of them, in a membership that can have committed or acknowledged it.
// A batch that took no offset has the one before it as base, and its entry as index.
func (w *world) checkQuorum(leader *member, acks int16, base batch.Offset, index raftid.Index) {
	spec, minInSync := leader.spec, 0
	if acks == -1 {
		minInSync = w.swarm.MinInSync
	}
	leader.compare(leader.log.AppliedIndex())
	has := func(id raftid.Replica) bool {
		if m := w.replica(spec, nodeOf(uint64(id))); m != nil && m.id == id {
			return m.log.Segments().NextOffset() > base && m.log.Segments().LastIndex() >= index
		}
		return true // it is down
	}
	all := spec.ledger.configurations
	for at := len(all) - 1; at >= 0; at-- {
		c := all[at]
		if c.hasQuorum(has) && count(c.Voters, has) >= min(minInSync, len(c.Voters)) {
			return
		}
		if at+1 < len(all) && all[at+1].high <= base { // one commit can cover a change and the batch
			break
		}
	}
	w.fail("group %d: acknowledged offset %d is in too few logs of the members %x", spec.group, base, spec.ledger.members().lists())
}
