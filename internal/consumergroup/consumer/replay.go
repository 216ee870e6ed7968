package consumer

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// loadedGroup is the last value of each key of a group during the replay. The group is built only
// at the end, because a rewritten log starts in the middle of its history.
type loadedGroup map[key]loadedValue

type loadedValue struct {
	value any // see decodeValue
	size  int // of the record
}

// Replay applies a log record of any type. It returns an error and changes nothing if the record is
// corrupt or of an unknown type; replay can continue with the next record.
func (g *Groups) Replay(r store.Record) error {
	if k := kind(r.KeyVersion()); k < headerKind || k > regexKind {
		return g.classic.Replay(r)
	}

	name, k, err := decodeKey(r.Key)
	if err != nil {
		return err
	}

	if r.Value == nil {
		delete(g.loading[name], k)
		if len(g.loading[name]) == 0 {
			delete(g.loading, name)
		}
		return nil
	}

	value, err := decodeValue(k.kind, r.Value)
	if err != nil {
		return fmt.Errorf("record type %d of group %.100q: %w", k.kind, name, err)
	}
	if g.loading[name] == nil {
		g.loading[name] = loadedGroup{}
	}
	g.loading[name][k] = loadedValue{value: value, size: recordSize(r)}
	return nil
}

// FinishReplay ends the replay and restarts every member's timeouts. It writes records only if the
// log ends in the middle of a step.
func (g *Groups) FinishReplay(now store.Time) {
	names := slices.Sorted(maps.Keys(g.loading))
	for _, name := range names {
		if _, ok := g.loading[name][key{kind: headerKind}]; ok {
			g.classic.Release(now, name) // a conversion was interrupted
		}
	}

	g.classic.FinishReplay(now)
	for _, name := range names {
		g.newGroup(name).load(now, g.loading[name])
	}
	g.loading = nil
}

// load builds and attaches the group if it has a header, and deletes the records that are left.
func (gr *group) load(now store.Time, records loadedGroup) {
	// In the order of their kinds, records follow what they belong to: the header creates the group,
	// and a profile creates its member and the regex that the member subscribes to.
	keys := slices.SortedFunc(maps.Keys(records), func(a, b key) int {
		return cmp.Or(cmp.Compare(a.kind, b.kind), cmp.Compare(a.slot, b.slot), cmp.Compare(a.pattern, b.pattern))
	})

	l := groupLoader{group: gr, records: records, members: map[slot]*member{}}
	for _, k := range keys {
		size := l.apply(now, k)
		switch {
		case size == nil:
			// A step was cut short, or the replay has skipped a corrupt record.
			gr.owner.Write(store.Record{Key: k.encode(gr.name)})
		case *size == 0: // otherwise a newer record has been written during the load
			gr.setSize(size, records[k].size)
		}
	}

	// The last coordinator may have stopped during a rebalance, or just before a downgrade.
	gr.rebalancing = gr.state() == Assigning || gr.state() == Reconciling
	gr.maybeDowngrade(now)
}

// groupLoader is the state of one call of group.load.
type groupLoader struct {
	group         *group
	records       loadedGroup
	members       map[slot]*member
	droppedMember bool
}

// apply adds a record to the group. It returns the field that tracks the record's size, or nil if
// the group, member or regex of the record does not exist.
func (l *groupLoader) apply(now store.Time, k key) (size *int) {
	switch value := l.records[k].value.(type) {
	case header:
		l.group.header = value
		l.group.attach()
		return &l.group.headerSize

	case profile:
		if m := l.addMember(now, k.slot, value); m != nil {
			return &m.profileSize
		}

	case progress: // addMember has applied it
		if m := l.members[k.slot]; m != nil {
			return &m.progressSize
		}

	case assignment:
		if m := l.members[k.slot]; m != nil {
			m.setTarget(value)
			return &m.targetSize
		}

	case []string: // the topics that a regex matches
		if r := l.group.regexes[k.pattern]; r != nil {
			l.group.setMatches(r, value)
			return &r.size
		}
	}
	return nil
}

// addMember returns nil if there is no group, or the member conflicts with an earlier one.
func (l *groupLoader) addMember(now store.Time, at slot, p profile) *member {
	if !l.group.exists() {
		return nil
	}

	// The progress is read ahead of its turn, because no two members may hold the same partition.
	held, _ := l.records[key{kind: progressKind, slot: at}].value.(progress)
	if !l.group.canLoad(&p, held) {
		// One rebalance reassigns the partitions of all dropped members.
		if !l.droppedMember {
			l.droppedMember = true
			l.group.bumpEpoch(now, store.Cause{Reason: reasonLostRecords})
		}
		return nil
	}

	m := l.group.admit(at, p)
	m.setProgress(held)
	m.resume(now)
	l.members[at] = m
	return m
}

// canLoad reports whether a member's ID, instance ID and partitions are free. They are, unless the
// replay has skipped a corrupt record.
func (gr *group) canLoad(p *profile, held progress) bool {
	if gr.members[p.id] != nil || gr.instances[p.instance] != nil {
		return false
	}

	taken := func(one partition) bool { return gr.holders[one.byName()] != nil }
	return !slices.ContainsFunc(held.assigned, taken) && !slices.ContainsFunc(held.revoking, taken)
}

// resume starts the timers of a member that was loaded or converted.
func (m *member) resume(now store.Time) {
	m.renewSession(now)
	if len(m.revoking) > 0 && !m.isClassic() {
		m.startRebalanceTimeout(now)
	}
}
