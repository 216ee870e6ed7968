package classic

import (
	"bytes"
	"fmt"
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// check recomputes the derived state of Groups. It returns the first inconsistency, or "".
func check(g *Groups) string {
	bytes, memberBytes, pending := int64(0), int64(0), map[*group]int{}
	spareBytes := int64(0)
	for m := range g.pending.all() {
		pending[m.group]++
		memberBytes += int64(m.size)
		if g.groups[m.group.name] != m.group || !m.session.IsSet() {
			return fmt.Sprintf("pending member %s has no group or no timer", m.id)
		}
	}
	if g.pending.len() > pendingMax {
		return "too many pending members"
	}
	for name, gr := range g.groups {
		if what := gr.check(); what != "" || gr.pending != pending[gr] || name != gr.name {
			return fmt.Sprintf("group %s (%s): %s; %d ids, counted %d", name, gr.state, what, gr.pending, pending[gr])
		}
		if !g.Has(name) {
			return "a group is not listed"
		}
		for m := range gr.members.all() {
			spareBytes += int64(m.spare)
		}
		memberBytes += int64(gr.size)
		if gr.record != nil {
			bytes += int64(len(name) + len(gr.record))
		}
	}
	for _, one := range g.List() {
		for _, o := range g.Committed(one.Group, nil) {
			bytes += int64((&store.Commit{Partition: o.Partition, Offset: *o.Offset}).RecordBytes(one.Group))
		}
	}
	if total := bytes + memberBytes + int64(g.Len())<<10; bytes != g.Bytes() || total != g.StateBytes() {
		return fmt.Sprintf("%d and %d bytes, counted %d and %d", g.Bytes(), g.StateBytes(), bytes, total)
	}
	if spareBytes != g.spare.Total() {
		return fmt.Sprintf("%d spare bytes, counted %d", g.spare.Total(), spareBytes)
	}
	return ""
}

func (gr *group) check() string {
	joining, size, supported, instances := 0, 0, map[string]int{}, map[string]*member{}
	for m := range gr.members.all() {
		size += m.size
		for _, p := range m.protocols {
			supported[p.Name]++
		}
		if m.instance != nil {
			if instances[*m.instance] != nil {
				return "two members of one instance"
			}
			instances[*m.instance] = m
		}
		waits := m.joining != nil || m.syncing != nil
		switch {
		case gr.members.byID[m.id] != m || m.group != gr:
			return "a member is in the wrong group or index"
		case m.rebalanceTimeout <= 0:
			return m.id + " has no rebalance timeout"
		case !m.session.IsSet() && (!waits || m.isNew):
			return m.id + " has no session timer"
		case m.joining != nil && gr.state != PreparingRebalance || m.syncing != nil && gr.state != CompletingRebalance:
			return m.id + " is waiting in the wrong state"
		}
		if m.joining != nil {
			joining++
		}
	}
	if len(gr.members.order) > 2*gr.members.len()+16 {
		return fmt.Sprintf("%d slots for %d members", len(gr.members.order), gr.members.len())
	}
	shared := gr.members.len() == 0
	for _, n := range supported {
		shared = shared || n == gr.members.len()
	}
	rebalances := gr.state == PreparingRebalance || gr.state == CompletingRebalance
	switch {
	case joining != gr.joining || size != gr.size || !maps.Equal(supported, gr.supported) || !maps.Equal(instances, gr.instances):
		return fmt.Sprintf("counted %d that join, %d bytes, protocols %v, instances %v", joining, size, supported, instances)
	case gr.members.len() > 0 && gr.members.first() != slices.Collect(gr.members.all())[0]:
		return "the first member is wrong"
	case !shared:
		return "no protocol in common"
	case gr.leader == nil != (gr.members.len() == 0) || gr.leader != nil && gr.members.byID[gr.leader.id] != gr.leader:
		return "the leader is not a member"
	case gr.members.len() == 0 && gr.state != store.Empty && gr.state != PreparingRebalance, gr.members.len() > 0 && gr.state == store.Empty:
		return "the state is wrong"
	case rebalances && !gr.phase.IsSet():
		return "the rebalance has no timeout"
	case gr.initialEnd != 0 && gr.state != PreparingRebalance:
		return "initialEnd is set outside the join phase"
	}
	return ""
}

// live returns all of LiveRecords.
func live(g *Groups) []store.Record {
	var all []store.Record
	for next := ""; ; {
		next = g.LiveRecords(next, func(r store.Record) bool { all = append(all, r); return len(all)%3 != 0 })
		if next == "" {
			return all
		}
	}
}

func equalRecords(a, b []store.Record) bool {
	return slices.EqualFunc(a, b, func(a, b store.Record) bool {
		return bytes.Equal(a.Key, b.Key) && bytes.Equal(a.Value, b.Value) && (a.Value == nil) == (b.Value == nil)
	})
}
