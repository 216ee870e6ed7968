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
	g.loading[name][k] = loadedValue{value, recordSize(r)}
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
	keys := slices.SortedFunc(maps.Keys(records), func(a, b key) int {
		return cmp.Or(cmp.Compare(a.kind, b.kind), cmp.Compare(a.slot, b.slot), cmp.Compare(a.pattern, b.pattern))
	})
	slots, lost := map[slot]*member{}, false
	for _, k := range keys {
		var size *int
		m, r := slots[k.slot], gr.regexes[k.pattern]
		switch v := records[k].value.(type) {
		case header:
			gr.header, size = v, &gr.headerSize
			gr.attach()
		case profile:
			if gr.exists() && gr.canLoad(&v, records[key{kind: progressKind, slot: k.slot}]) {
				m = gr.admit(k.slot, v)
				slots[k.slot], size = m, &m.profileSize
				held, _ := records[m.key(progressKind)].value.(progress)
				m.setProgress(held)
				m.resume(now)
			} else if gr.exists() && !lost {
				lost = true
				gr.bumpEpoch(now, store.Cause{Reason: reasonLostRecords})
			}
		case progress:
			if m != nil {
				size = &m.progressSize
			}
		case assignment:
			if m != nil {
				m.setTarget(v)
				size = &m.targetSize
			}
		case []string:
			if r != nil {
				gr.setMatches(r, v)
				size = &r.size
			}
		}
		if size == nil {
			gr.owner.Write(store.Record{Key: k.encode(gr.name)})
		} else if *size == 0 {
			gr.setSize(size, records[k].size)
		}
	}
	gr.rebalancing = gr.state() == Assigning || gr.state() == Reconciling
	gr.maybeDowngrade(now)
}

// canLoad reports whether a member's ID, instance ID and partitions are free. They are, unless the
// replay has skipped a corrupt record.
func (gr *group) canLoad(p *profile, record loadedValue) bool {
	held, _ := record.value.(progress)
	return gr.members[p.id] == nil && gr.instances[p.instance] == nil &&
		!slices.ContainsFunc(slices.Concat(held.assigned, held.revoking), func(one partition) bool { return gr.holders[one.byName()] != nil })
}

// resume starts the timers of a member that was loaded or converted.
func (m *member) resume(now store.Time) {
	m.renewSession(now)
	if len(m.revoking) > 0 && !m.isClassic() {
		m.startRebalanceTimeout(now)
	}
}
