package classic

import (
	"math"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// The states of a classic group between store.Empty and store.Stable, named as in Kafka.
const (
	PreparingRebalance  = "PreparingRebalance"
	CompletingRebalance = "CompletingRebalance"
)

// rebalance starts a join phase after a membership change, or completes the current one if all
// members have joined.
func (g *Groups) rebalance(now store.Time, gr *group, cause store.Cause) {
	if gr.state == PreparingRebalance {
		g.completeIfJoined(now, gr)
		return
	}
	for m := range gr.members.all() {
		if m.syncing != nil {
			g.renewSession(now, m)
			m.respondSync(Synced{Err: ErrRebalanceInProgress})
		}
	}
	wasEmpty := gr.state == store.Empty
	g.enter(now, gr, PreparingRebalance)
	g.emit(store.RebalanceStarted, gr, cause)
	timeout := gr.rebalanceTimeout()
	if delay := g.settings.InitialRebalanceDelay; wasEmpty && delay > 0 {
		// More members are likely to start now; wait so that one rebalance covers them all.
		gr.initialEnd, gr.memberAdded = now+store.Time(max(timeout, delay)), false
		g.SetTimer(&gr.phase, now+store.Time(delay))
		return
	}
	g.SetTimer(&gr.phase, now+store.Time(timeout))
	g.completeIfJoined(now, gr)
}

// completeIfJoined completes the join phase if all members have joined and no initial rebalance
// delay is running.
func (g *Groups) completeIfJoined(now store.Time, gr *group) {
	missing := gr.pending > 0 || gr.joining < gr.members.len() || gr.initialEnd != 0 && gr.members.len() > 0
	if gr.state == PreparingRebalance && !missing {
		g.completeJoin(now, gr)
	}
}

// phaseExpired handles a join or sync timeout by continuing without the late members.
func (g *Groups) phaseExpired(now store.Time, gr *group) {
	if gr.state == PreparingRebalance {
		if gr.memberAdded && now < gr.initialEnd {
			gr.memberAdded = false
			g.SetTimer(&gr.phase, min(now+store.Time(g.settings.InitialRebalanceDelay), gr.initialEnd))
			return
		}
		g.completeJoin(now, gr)
		return
	}
	before := gr.members.len()
	var cause store.Cause
	for m := range gr.members.all() {
		if !m.synced {
			cause = g.removeTimedOut(m, store.ReasonRebalanceTimeout)
		}
	}
	if gr.members.len() < before {
		g.rebalance(now, gr, cause)
	}
}

// completeJoin ends the join phase and starts the next generation with the members that have
// joined. Static members that have not joined stay in it and need not sync; only their session
// timeout removes them.
func (g *Groups) completeJoin(now store.Time, gr *group) {
	for m := range gr.members.all() {
		if m.joining == nil && m.instance == nil {
			g.removeTimedOut(m, store.ReasonRebalanceTimeout)
		}
	}
	if gr.members.len() > 0 && gr.joining == 0 {
		g.SetTimer(&gr.phase, now+store.Time(max(gr.rebalanceTimeout(), 1000)))
		return
	}
	gr.initialEnd = 0
	gr.generation = (gr.generation + 1) & math.MaxInt32
	if gr.members.len() == 0 {
		g.StopTimer(&gr.phase)
		gr.protocol = ""
		g.enter(now, gr, store.Empty)
		g.emit(store.GroupEmptied, gr, store.Cause{})
		g.write(gr)
		return
	}
	for m := range gr.members.all() {
		m.assignment, m.synced = nil, m.joining == nil
		if gr.leader.joining == nil && m.joining != nil {
			gr.leader = m
		}
	}
	gr.protocol = gr.selectProtocol()
	g.enter(now, gr, CompletingRebalance)
	g.write(gr)
	g.SetTimer(&gr.phase, now+store.Time(gr.rebalanceTimeout()))
	for m := range gr.members.all() {
		if m.joining != nil {
			m.isNew = false
			g.renewSession(now, m)
			m.respondJoin(gr.joined(m))
		}
	}
}

// selectProtocol picks the protocol by vote: each member votes for its most preferred one that all
// support. The first member's preference breaks ties.
func (gr *group) selectProtocol() string {
	votes := map[string]int{}
	for m := range gr.members.all() {
		for _, p := range m.protocols {
			if gr.supported[p.Name] == gr.members.len() {
				votes[p.Name]++
				break
			}
		}
	}
	chosen, most := "", 0
	for _, p := range gr.members.first().protocols {
		if votes[p.Name] > most {
			chosen, most = p.Name, votes[p.Name]
		}
	}
	invariant.Check(most > 0, "members of a group share no protocol")
	return chosen
}

// The values of store.Cause.Reason that only this protocol has.
const (
	reasonRejoined        = "member rejoined"
	reasonMetadataChanged = "member metadata changed"
	reasonDowngraded      = "group downgraded"
	reasonGroupFull       = "group is full"
)

func (g *Groups) emit(kind store.EventKind, gr *group, cause store.Cause) {
	g.Emit(store.Event{
		Kind: kind, Group: gr.name, Generation: gr.generation, Members: gr.members.len(), Protocol: gr.protocol, Cause: cause,
	})
}

func (m *member) cause(reason, clientReason string) store.Cause {
	return store.Cause{Reason: reason, Member: m.id, ClientID: m.clientID, ClientHost: m.clientHost, ClientReason: clientReason}
}

// removeTimedOut removes a member that has missed a deadline.
func (g *Groups) removeTimedOut(m *member, reason string) store.Cause {
	cause := m.cause(reason, "")
	g.remove(m, store.ErrUnknownMember)
	g.emit(store.MemberTimedOut, m.group, cause)
	return cause
}
