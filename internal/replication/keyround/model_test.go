package keyround

import (
	"slices"

	"github.com/oncemq/oncemq/internal/replication/keyrules"
)

// This file models a topic whose partitions all get copies of one key. Intents and replies go
// through a real Round. The rest follows keyask.go, keydecide.go and keyreply.go of package
// partition, but has no clock: producers retry forever, and a leader learns of added partitions at
// any time.

const maxPartitions = 3

// scenario bounds the model.
type scenario struct {
	copies []int8 // how many batches with the key each partition gets
	added  int8   // how many of those partitions are added while the others work
	faults
}

// faults limits the steps that need not happen.
type faults struct{ elections, timeouts, expiries int8 }

// world is one state of the model.
type world struct {
	partitions [maxPartitions]partition
	remaining  faults
}

type partition struct {
	log        log
	recovering bool // the leader has yet to commit the entries of its predecessor
	attempt    attempt
	// calls has the queries of the attempt by recipient, and lateCalls those that nobody waits for.
	calls, lateCalls [maxPartitions]call
	// What the previous leader remembers. Only weakened rules use it.
	deposedLog     log
	deposedAttempt attempt
}

// log has the committed contents of a partition, followed by those after each proposed entry.
type log struct {
	after    [5]contents
	proposed int8
}

type contents struct {
	partitions      int8 // the count in the settings; 0 in a partition that is being added
	holdsKey        bool
	stored, dropped int8
}

func (l *log) committed() contents { return l.after[0] }
func (l *log) pending() contents   { return l.after[l.proposed] }

// propose appends an entry, and returns the contents for the caller to change.
func (l *log) propose() *contents {
	l.after[l.proposed+1] = l.pending()
	l.proposed++
	return &l.after[l.proposed]
}

func (l *log) commit() {
	copy(l.after[:], l.after[1:])
	l.truncate(l.proposed - 1)
}

func (l *log) truncate(proposed int8) {
	l.proposed = proposed
	clear(l.after[proposed+1:])
}

// attempt is a Round as a comparable value. One without an intent is for the batch's other keys.
type attempt struct {
	running, intent bool
	state           State
}

type call struct {
	phase      phase
	partitions int8 // the query's Agreement
	ok         bool // the reply
	state      State
}

func (c call) inFlight() bool { return c.phase == sent || c.phase == confirmed }

type phase uint8

const (
	unused phase = iota
	sent
	confirmed // the recipient has confirmed its leadership
	replied
)

// model generates the steps of a scenario, under the real rules or with one of them weakened.
type model struct {
	scenario
	weakened weakness
	round    *Round
	steps    []step // the stack of the search
}

var modelKeys = []keyrules.Key{{}}

// restore returns the Round that an attempt stands for. It is valid until the next call.
func (m *model) restore(a attempt) *Round {
	if !a.intent {
		return nil
	}
	if m.round == nil {
		m.round = New(1)
		m.round.Add(modelKeys[0].Fingerprint, []byte("key"))
		m.round.Next()
	}
	m.round.outcomes[0].state = a.state
	clear(m.round.holders)
	return m.round
}

func (m *model) initial() world {
	w, founders := world{remaining: m.faults}, int8(len(m.copies))-m.added
	for i := range founders {
		w.partitions[i].log.after[0].partitions = founders
	}
	return w
}

// fork adds a step, and returns a copy of w for the caller to turn into its result.
func (m *model) fork(w *world, a action, i, other int) (*world, *partition) {
	m.steps = append(m.steps, step{a, i, other, *w})
	next := &m.steps[len(m.steps)-1].result
	return next, &next.partitions[i]
}

// addSteps adds every step that is possible in w.
func (m *model) addSteps(w *world) {
	for i := range m.copies {
		p := &w.partitions[i]
		if p.log.proposed > 0 {
			_, next := m.fork(w, commits, i, i)
			next.log.commit()
			next.recovering = p.recovering && next.log.proposed > 0
		}
		if !p.recovering {
			m.addQueueSteps(w, i)
			m.addMaintenanceSteps(w, i)
		}
		for to := range m.copies {
			m.addReplySteps(w, i, to)
			m.addNetworkSteps(w, i, to)
		}
		for kept := int8(0); kept <= p.log.proposed && w.remaining.elections > 0; kept++ {
			m.addElection(w, i, kept)
		}
	}
}

func (m *model) undecided(i int, c contents) int8 { return m.copies[i] - c.stored - c.dropped }

// addQueueSteps moves the first undecided batch of partition i on.
func (m *model) addQueueSteps(w *world, i int) {
	p := &w.partitions[i]
	pending := p.log.pending()
	waiting := slices.ContainsFunc(p.calls[:], call.inFlight)
	switch {
	case pending.partitions == 0 || m.undecided(i, pending) == 0 || waiting:
	case !p.attempt.running && pending.partitions > 1:
		_, next := m.fork(w, asks, i, i)
		next.attempt = attempt{running: true, intent: !pending.holdsKey}
		for to := range int(pending.partitions) {
			if to != i && next.attempt.intent {
				next.calls[to] = call{phase: sent, partitions: pending.partitions}
			}
		}
	case p.calls != [maxPartitions]call{}:
		_, next := m.fork(w, collects, i, i)
		m.collect(next)
	default: // a separate step, since a rewrite or a dead letter can delay the decision
		_, next := m.fork(w, decides, i, i)
		decided := m.decide(next)
		next.attempt = attempt{}
		if decided && m.undecided(i, pending) > 1 { // the next batch may be in the same round
			_, next = m.fork(w, decides, i, i)
			m.decide(next)
		}
	}
}

func (m *model) collect(p *partition) {
	round := m.restore(p.attempt)
	for to, c := range p.calls {
		if c.phase == replied {
			round.Record(int32(to), Reply{OK: c.ok, Findings: []Finding{{State: c.state}}})
		}
	}
	p.attempt.state, _ = round.State(modelKeys)
	clear(p.calls[:])
}

// decide proposes to store or drop a batch, or returns false if it needs another round.
func (m *model) decide(p *partition) bool {
	switch state, _ := m.restore(p.attempt).State(modelKeys); {
	case p.log.pending().holdsKey || state == Stored:
		p.log.propose().dropped++
	case p.log.pending().partitions == 1 || state == Free || m.weakened == addsWithoutIntent && !p.attempt.intent:
		entry := p.log.propose()
		entry.holdsKey = true
		entry.stored++
	default:
		return false
	}
	return true
}

func (m *model) addMaintenanceSteps(w *world, i int) {
	pending := w.partitions[i].log.pending()
	if count := int8(len(m.copies)); pending.partitions < count {
		_, p := m.fork(w, learnsCount, i, i)
		p.log.propose().partitions = count
		m.endAttempt(p, i)
	}
	if pending.holdsKey && w.remaining.expiries > 0 {
		next, p := m.fork(w, expires, i, i)
		next.remaining.expiries--
		p.log.propose().holdsKey = false
	}
}

// addReplySteps lets partition to work on the query of partition from.
func (m *model) addReplySteps(w *world, from, to int) {
	query := w.partitions[from].calls[to]
	if !query.inFlight() {
		return
	}
	next, p := m.fork(w, serves, to, from)
	if c := &next.partitions[from].calls[to]; query.phase == sent && !p.recovering {
		c.phase = confirmed
	} else {
		*c = m.reply(query, p, from, to)
	}
	if p.deposedLog != (log{}) {
		next, p = m.fork(w, serves, to, from)
		next.partitions[from].calls[to] = m.reply(query, &partition{log: p.deposedLog}, from, to)
		p.deposedLog = log{} // it steps down
	}
}

func (m *model) reply(query call, p *partition, from, own int) call {
	known := p.log
	if p.recovering {
		if m.weakened != repliesBeforeApplying {
			return call{phase: replied}
		}
		known.truncate(0) // a leader tracks only its own proposals
	}
	committed := known.committed()
	agrees := query.partitions == known.pending().partitions &&
		(query.partitions == committed.partitions || m.weakened == checksUncommittedCount)
	if !agrees && m.weakened != noCountCheck {
		return call{phase: replied}
	}
	changing := slices.ContainsFunc(known.after[:known.proposed+1], func(c contents) bool { return c.holdsKey != committed.holdsKey })
	reply := call{phase: replied, ok: true}
	switch {
	case changing && m.weakened == proposalIsStored:
		reply.state = Stored
	case changing && m.weakened != ignoresProposals:
		reply.state = Busy
	case committed.holdsKey:
		reply.state = Stored
	case p.attempt.intent:
		reply.state = m.contest(&p.attempt, from, own)
	}
	return reply
}

func (m *model) contest(a *attempt, from, own int) State {
	switch m.weakened {
	case noIntents:
		return Free
	case intentIsStored:
		return Stored
	case intentAlwaysBusy:
		own = -1
	case intentAlwaysCancels:
		own = maxPartitions
	}
	round := m.restore(*a)
	reply := round.Contest(modelKeys[0].Fingerprint, int32(own), int32(from))
	if m.weakened != noCanceling {
		a.state, _ = round.State(modelKeys)
	}
	return reply
}

func (m *model) addNetworkSteps(w *world, from, to int) {
	late := w.partitions[from].lateCalls[to]
	if late.inFlight() {
		next, p := m.fork(w, servesLate, to, from)
		m.reply(late, p, from, to)
		next.partitions[from].lateCalls[to] = call{}
	}
	if w.partitions[from].calls[to].phase == unused {
		return
	}
	if w.remaining.timeouts > 0 {
		next, p := m.fork(w, timesOut, from, to)
		next.remaining.timeouts--
		m.abandon(p, from, to)
		p.calls[to] = call{phase: replied, ok: m.weakened == silenceIsFree}
	}
	if late.phase == replied {
		_, p := m.fork(w, takesLateReply, from, to)
		p.calls[to], p.lateCalls[to] = late, call{}
	}
}

// abandon stops waiting for a call. Its query can still arrive, and cancel the intent of a higher
// partition. Other late messages have no effect, and would only multiply the states.
func (m *model) abandon(p *partition, from, to int) {
	switch c := p.calls[to]; {
	case c.inFlight() && from < to:
		p.lateCalls[to] = call{phase: sent, partitions: c.partitions}
	case c.phase == replied && m.weakened == countsEarlierRound:
		p.lateCalls[to] = c
	}
	p.calls[to] = call{}
}

func (m *model) endAttempt(p *partition, i int) {
	p.attempt = attempt{}
	for to := range p.calls {
		m.abandon(p, i, to)
	}
}

// addElection replaces the leader of partition i with one that has only its first kept proposals.
func (m *model) addElection(w *world, i int, kept int8) {
	next, p := m.fork(w, elects, i, i)
	next.remaining.elections--
	if m.weakened == noTermCheck && p.calls == [maxPartitions]call{} { // two replicas take turns
		p.attempt, p.deposedAttempt = p.deposedAttempt, p.attempt
	} else {
		m.endAttempt(p, i)
	}
	if m.weakened == noConfirmation {
		p.deposedLog = p.log
	}
	// The deposed leader still replies to the queries that it has confirmed, from its stale log. At
	// worst it has given up its intent by then.
	for from := range m.copies {
		if c := &next.partitions[from].calls[i]; c.phase == confirmed {
			*c = m.reply(*c, &partition{log: p.log}, from, i)
		}
	}
	p.log.truncate(kept)
	p.recovering = kept > 0
}

// check returns the safety invariant that w breaks, if any, and whether all batches are decided.
func (m *model) check(w *world) (broken violation, finished bool) {
	var holders, stored, dropped, undecided int8
	for i := range m.copies {
		c := w.partitions[i].log.committed()
		if c.holdsKey {
			holders++
		}
		stored, dropped, undecided = stored+c.stored, dropped+c.dropped, undecided+m.undecided(i, c)
	}
	switch {
	case holders > 1:
		broken = storedTwice
	case dropped > 0 && stored == 0:
		broken = droppedWithoutOriginal
	}
	return broken, undecided == 0
}
