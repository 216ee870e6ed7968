package classic

import (
	"math"

	"github.com/oncemq/oncemq/internal/base/invariant"
)

// The states of a group, named as Kafka names them.
const (
	Empty               = "Empty"
	PreparingRebalance  = "PreparingRebalance"
	CompletingRebalance = "CompletingRebalance"
	Stable              = "Stable"
	Dead                = "Dead" // of a group that does not exist
)

// rebalance begins a join phase after members came, changed or left, or ends the present one if nobody is missing any more.
func (g *Groups) rebalance(now Time, gr *group) {
	if gr.state == PreparingRebalance {
		g.completeIfJoined(now, gr)
		return
	}
	for m := range gr.members.all() {
		if m.syncing != nil {
			g.renew(now, m)
			m.answerSync(Synced{Err: ErrRebalanceInProgress})
		}
	}
	wasEmpty := gr.state == Empty
	g.enter(now, gr, PreparingRebalance)
	timeout := gr.rebalanceTimeout()
	if delay := g.settings.InitialRebalanceDelay; wasEmpty && delay > 0 {
		// Others will come at the same time: one rebalance for all of them.
		gr.initialEnd, gr.grown = now+Time(max(timeout, delay)), false
		g.timers.set(&gr.phase, now+Time(delay))
		return
	}
	g.timers.set(&gr.phase, now+Time(timeout))
	g.completeIfJoined(now, gr)
}

// completeIfJoined ends a join phase for which nobody is missing. That of a group that was Empty takes its time.
func (g *Groups) completeIfJoined(now Time, gr *group) {
	missing := gr.pending > 0 || gr.joining < gr.members.len() || gr.initialEnd != 0 && gr.members.len() > 0
	if gr.state == PreparingRebalance && !missing {
		g.complete(now, gr)
	}
}

// phaseEnded goes on without those who are late.
func (g *Groups) phaseEnded(now Time, gr *group) {
	if gr.state == PreparingRebalance {
		if gr.grown && now < gr.initialEnd {
			gr.grown = false
			g.timers.set(&gr.phase, min(now+Time(g.settings.InitialRebalanceDelay), gr.initialEnd))
			return
		}
		g.complete(now, gr)
		return
	}
	before := gr.members.len()
	for m := range gr.members.all() {
		if !m.synced {
			g.remove(m, ErrUnknownMember)
		}
	}
	if gr.members.len() < before {
		g.rebalance(now, gr)
	}
}

// complete ends the join phase: those who have joined are the next generation. Static members that have not are of it as well,
// and need not sync: their sessions alone say when they are gone.
func (g *Groups) complete(now Time, gr *group) {
	for m := range gr.members.all() {
		if m.joining == nil && m.instance == nil {
			g.remove(m, ErrUnknownMember)
		}
	}
	if gr.members.len() > 0 && gr.joining == 0 {
		g.timers.set(&gr.phase, now+Time(max(gr.rebalanceTimeout(), 1000)))
		return
	}
	gr.initialEnd = 0
	gr.generation = (gr.generation + 1) & math.MaxInt32
	if gr.members.len() == 0 {
		g.timers.stop(&gr.phase)
		gr.protocol = ""
		g.enter(now, gr, Empty)
		g.write(gr)
		return
	}
	for m := range gr.members.all() {
		m.assignment, m.synced = nil, m.joining == nil
		if gr.leader.joining == nil && m.joining != nil {
			gr.leader = m
		}
	}
	gr.protocol = gr.vote()
	g.enter(now, gr, CompletingRebalance)
	g.write(gr)
	g.timers.set(&gr.phase, now+Time(gr.rebalanceTimeout()))
	for m := range gr.members.all() {
		if m.joining != nil {
			m.isNew = false
			g.renew(now, m)
			m.answerJoin(gr.joined(m))
		}
	}
}

// vote chooses the protocol: each member votes for the first of its own that all support; of equals, the first member's choice
// wins.
func (gr *group) vote() string {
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
