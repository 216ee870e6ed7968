package classic

import (
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// Conversion is a group that is changing to or from the consumer protocol.
type Conversion struct {
	Group, ProtocolType string
	Generation          int32
	Members             []ConvertedMember
	// Empty is set by Export if the group has no members, not even new ones.
	Empty bool
}

// ConvertedMember is a member in a Conversion. Join has only the fields that describe the member. The
// slices must not be modified.
type ConvertedMember struct {
	Join
	Assignment []byte // the last that the member may have received
}

// Export returns a group, without changing it. It omits members that still wait for their first
// Join response: they own nothing and may not know their IDs.
func (g *Groups) Export(name string) Conversion {
	gr := g.groups[name]
	if gr == nil || gr.members.len() == 0 {
		return Conversion{Group: name, Empty: true}
	}
	h := Conversion{Group: name, ProtocolType: gr.protocolType, Generation: gr.generation}
	for m := range gr.members.all() {
		if !m.isNew {
			h.Members = append(h.Members, ConvertedMember{Assignment: m.assignment, Join: Join{
				Member: m.id, Instance: m.instance, ClientID: m.clientID, ClientHost: m.clientHost,
				SessionTimeout: m.sessionTimeout, RebalanceTimeout: m.rebalanceTimeout, Protocols: m.protocols,
			}})
		}
	}
	return h
}

// Release removes a group, if it exists, but not its offsets, and writes its tombstone. Waiting
// requests get ErrRebalanceInProgress, so their members join again.
func (g *Groups) Release(now store.Time, name string) {
	gr := g.groups[name]
	if gr == nil {
		return
	}
	for m := range gr.members.all() {
		g.remove(m, ErrRebalanceInProgress)
	}
	g.StopTimer(&gr.phase)
	g.dropGroup(gr)
	if gr.pending == 0 {
		return
	}
	for m := range g.pending.all() {
		if m.group == gr {
			g.removePending(now, m)
		}
	}
}

// CanImport reports whether the members of h share a protocol and fit the limits of a group.
func (g *Groups) CanImport(h Conversion) bool {
	size, assignments, spare, supported := 0, 0, 0, map[string]int{}
	for i := range h.Members {
		m := &h.Members[i]
		f := footprintOf(&m.Join)
		size, assignments, spare = size+f.size, assignments+len(m.Assignment), spare+f.spare
		for _, p := range m.Protocols {
			supported[p.Name]++
		}
	}
	return len(h.Members) <= g.settings.MaxSize && slices.Contains(slices.Sorted(maps.Values(supported)), len(h.Members)) &&
		size <= g.membersLimit(&Join{Group: h.Group, ProtocolType: h.ProtocolType}) &&
		size+assignments <= g.recordLimit(h.Group, h.ProtocolType) && g.fitsSpare(h.Group, spare)
}

// Import creates a group and writes its record. If it has members, CanImport must hold, and a
// rebalance starts.
func (g *Groups) Import(now store.Time, h Conversion) {
	gr := g.group(h.Group)
	gr.protocolType, gr.generation = h.ProtocolType, h.Generation
	if len(h.Members) == 0 {
		g.enter(now, gr, store.Empty)
		g.write(gr)
		return
	}
	for i := range h.Members {
		handed := &h.Members[i]
		m := &member{group: gr, id: handed.Member, instance: handed.Instance, assignment: handed.Assignment}
		m.setMetadata(&handed.Join)
		g.admit(m)
		g.renewSession(now, m)
	}
	gr.protocol = gr.selectProtocol()
	g.enter(now, gr, store.Stable)
	gr.imported = true
	g.write(gr)
	g.rebalanceImported(now, gr)
}

// rebalanceImported starts the first rebalance after Import.
func (g *Groups) rebalanceImported(now store.Time, gr *group) {
	gr.imported = false
	g.rebalance(now, gr, store.Cause{Reason: reasonDowngraded})
}
