package keyround

import (
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
)

// This file models a topic whose partitions all get batches with the same key. Intents and replies
// go through a real Round and real Meetings. The rest follows ask.go, decide.go and
// reply.go of package keydedup, but has no clock: producers retry forever, a leader learns of
// new settings at any time, and a deposed leader can stay unaware for as long as it likes.

const maxPartitions = 3

// scenario bounds the model.
type scenario struct {
	batches []int8 // how many batches with the key each partition gets
	added   int8   // how many of those partitions are added while the others work
	// switchesScope lets the topic change to partition scope and back.
	switchesScope bool
	// upgrades starts at cluster version 3, and lets each leader learn of version 4 at any time.
	upgrades bool
	faults
}

// counts returns the partition count in each revision of the settings. In partition scope it is 1.
func (sc scenario) counts() []int8 {
	all := int8(len(sc.batches))
	switch {
	case sc.switchesScope:
		return []int8{all, 1, all}
	case sc.added > 0:
		return []int8{all - sc.added, all}
	default:
		return []int8{all}
	}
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
	term       int8
	recovering bool // the leader has yet to commit the entries of its predecessor
	meetings   meetings
	attempt    attempt
	// calls has the queries of the attempt by recipient, and lateCalls those that nobody waits for.
	calls, lateCalls [maxPartitions]call
	// deposed is the previous leader while it still replies. At worst it has given up its intent.
	deposed struct {
		log  log
		term int8
	}
	// deposedAttempt is what the previous leader remembers. Only a weakened rule uses it.
	deposedAttempt attempt
}

// sentTerm returns the term in the leader's queries and replies.
func (p *partition) sentTerm() int8 {
	if p.log.pending().version3 {
		return 0
	}
	return p.term
}

// meetings is a Meetings as a comparable value.
type meetings [maxPartitions]struct {
	term int8
	met  bool
}

// log has the committed contents of a partition, followed by those after each proposed entry.
type log struct {
	after    [6]contents
	proposed int8
}

type contents struct {
	partitions int8 // the count in the settings; 0 in a partition that is being added
	revision   int8
	holdsKey   bool
	// keyRevision is the revision under which the key was stored, and unasked means that this was
	// in partition scope.
	keyRevision     int8
	unasked         bool
	version3        bool // queries and replies have no terms
	missedKey       bool // the key was stored by an attempt with heldElsewhere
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
	// heldElsewhere means that another partition held the key when the attempt began, and had
	// stored it under settings that are not newer.
	heldElsewhere bool
}

type call struct {
	phase phase
	// The query.
	partitions, revision int8
	met                  bool
	// The reply.
	ok, unconfirmed bool
	state           State
	// term is that of the query, and then that of the reply.
	term int8
}

func (c call) reply() Reply {
	return Reply{OK: c.ok, Term: batch.Term(c.term), Unconfirmed: c.unconfirmed, Findings: []Finding{{State: c.state}}}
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
	meetings Meetings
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

// withMeetings calls use with the Meetings of a leader, and keeps its changes.
func (m *model) withMeetings(p *partition, use func(*Meetings)) {
	for i, l := range p.meetings {
		m.meetings.set(int32(i), leader{term: batch.Term(l.term), met: l.met})
	}
	use(&m.meetings)
	for i := range p.meetings {
		l := m.meetings.leaders[int32(i)]
		p.meetings[i].term, p.meetings[i].met = int8(l.term), l.met
	}
}

// initial returns a topic whose first leaders have met each other over other keys. Leaders that
// have not met arise from elections and added partitions.
func (m *model) initial() world {
	w, founders := world{remaining: m.faults}, m.counts()[0]
	for i := range founders {
		p := &w.partitions[i]
		p.log.after[0].partitions = founders
		p.log.after[0].version3 = m.upgrades
		for other := range founders {
			p.meetings[other].met = other != i
		}
	}
	return w
}

// forget clears what can have no effect anymore, so that fewer states differ. A leader without an
// undecided batch never asks again, and a deposed leader matters only while another one asks.
func (m *model) forget(w *world) {
	var unfinished int8
	for i := range m.batches {
		unfinished += m.undecided(i, w.partitions[i].log.committed())
	}

	for i := range m.batches {
		p := &w.partitions[i]
		if m.undecided(i, p.log.pending()) == 0 && m.weakened != meetingsOutliveTerm {
			p.meetings = meetings{}
		}
		if m.undecided(i, p.log.committed()) == unfinished {
			p.deposed = partition{}.deposed
		}
	}
}

// fork adds a step, and returns a copy of w for the caller to turn into its result.
func (m *model) fork(w *world, a action, i, other int) (*world, *partition) {
	m.steps = append(m.steps, step{a, i, other, *w})
	next := &m.steps[len(m.steps)-1].result
	return next, &next.partitions[i]
}

// addSteps adds every step that is possible in w.
func (m *model) addSteps(w *world) {
	for i := range m.batches {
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
		if p.deposed.log != (log{}) {
			_, next := m.fork(w, stepsDown, i, i)
			next.deposed = partition{}.deposed
		}
		for to := range m.batches {
			m.addMeeting(w, i, to)
			m.addReplySteps(w, i, to)
			m.addNetworkSteps(w, i, to)
		}
		for kept := int8(0); kept <= p.log.proposed && w.remaining.elections > 0; kept++ {
			m.addElection(w, i, kept)
		}
	}
}

func (m *model) undecided(i int, c contents) int8 { return m.batches[i] - c.stored - c.dropped }

// addQueueSteps moves the first undecided batch of partition i on.
func (m *model) addQueueSteps(w *world, i int) {
	p := &w.partitions[i]
	pending := p.log.pending()
	waiting := slices.ContainsFunc(p.calls[:], call.inFlight)
	switch {
	case pending.partitions == 0 || m.undecided(i, pending) == 0 || waiting:
	case !p.attempt.running && pending.partitions > 1:
		_, next := m.fork(w, asks, i, i)
		m.ask(w, next, i)
	case p.calls != [maxPartitions]call{}:
		_, next := m.fork(w, collects, i, i)
		m.collect(next)
	default: // a separate step, since a rewrite or the write of a conflict can delay the decision
		_, next := m.fork(w, decides, i, i)
		decided := m.decide(next)
		next.attempt = attempt{}
		if decided && m.undecided(i, pending) > 1 { // the next batch may be in the same round
			_, next = m.fork(w, decides, i, i)
			m.decide(next)
		}
	}
}

// ask starts an attempt of p, which is partition i.
func (m *model) ask(w *world, p *partition, i int) {
	pending := p.log.pending()
	p.attempt = attempt{running: true, intent: !pending.holdsKey}
	if !p.attempt.intent {
		return
	}

	to := make([]int32, 0, maxPartitions)
	for other := range int32(pending.partitions) {
		if int(other) != i {
			to = append(to, other)
			c := w.partitions[other].log.committed()
			p.attempt.heldElsewhere = p.attempt.heldElsewhere || c.unasked && c.keyRevision <= pending.revision
		}
	}

	query := call{phase: sent, partitions: pending.partitions, revision: pending.revision, term: p.sentTerm()}
	m.withMeetings(p, func(meetings *Meetings) { query.met = !pending.version3 && meetings.MetAll(to) })
	for _, other := range to {
		p.calls[other] = query
	}
}

// addMeeting lets the leader of partition from meet that of partition to in a round for other keys.
func (m *model) addMeeting(w *world, from, to int) {
	asker, asked := &w.partitions[from], &w.partitions[to]
	idle := !asker.recovering && !asked.recovering && !asker.attempt.running && m.undecided(from, asker.log.pending()) > 0
	agree := asker.log.pending().partitions == asked.log.committed().partitions
	if from == to || !idle || !agree || int(asker.log.pending().partitions) <= max(from, to) || asker.meetings[to].met {
		return
	}

	next, p := m.fork(w, meets, from, to)
	m.noteQuery(&next.partitions[to], from, p.sentTerm())
	m.accept(p, to, Reply{OK: true, Term: batch.Term(asked.sentTerm())})
}

func (m *model) noteQuery(p *partition, from int, term int8) {
	if m.weakened != ignoresQueryTerms {
		m.withMeetings(p, func(meetings *Meetings) { meetings.NoteQuery(Query{From: int32(from), Term: batch.Term(term)}) })
	}
}

func (m *model) accept(p *partition, from int, reply Reply) (counts bool) {
	if m.weakened == meetsOldTerm && reply.OK && !reply.Unconfirmed {
		p.meetings[from].term = 0
	}
	m.withMeetings(p, func(meetings *Meetings) { counts = meetings.Accept(int32(from), reply) })
	return counts || m.weakened == ignoresReplyTerms && reply.OK
}

func (m *model) collect(p *partition) {
	round := m.restore(p.attempt)
	for to, c := range p.calls {
		if c.phase != replied {
			continue
		}
		reply := c.reply()
		if !m.accept(p, to, reply) {
			reply = Reply{}
		}
		round.Record(int32(to), reply)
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
		if m.switchesScope {
			entry.keyRevision = entry.revision
			entry.unasked = entry.partitions == 1
			entry.missedKey = p.attempt.heldElsewhere
		}
	default:
		return false
	}
	return true
}

func (m *model) addMaintenanceSteps(w *world, i int) {
	pending := w.partitions[i].log.pending()
	for revision, count := range m.counts() {
		if int8(revision) > pending.revision { // a leader can miss a revision
			_, p := m.fork(w, learnsSettings, i, i)
			entry := p.log.propose()
			entry.revision, entry.partitions = int8(revision), count
			m.endAttempt(p, i)
		}
	}
	if pending.version3 {
		_, p := m.fork(w, learnsSettings, i, i)
		p.log.propose().version3 = false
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
	if c := &next.partitions[from].calls[to]; query.phase == sent && !p.recovering && m.mustConfirm(query, p.log) {
		c.phase = confirmed
	} else {
		*c = m.reply(query, p, from, to)
	}

	// A deposed leader gets no confirmation, so it replies only where it needs none.
	deposed := w.partitions[to].deposed
	if deposed.log == (log{}) || query.phase != sent {
		return
	}
	if m.mustConfirm(query, deposed.log) {
		if m.weakened != noConfirmation {
			return
		}
		query.phase = confirmed
	}
	next, _ = m.fork(w, serves, to, from)
	next.partitions[from].calls[to] = m.reply(query, &partition{log: deposed.log, term: deposed.term}, from, to)
}

// mustConfirm reports whether a leader with this log confirms its leadership for a query.
func (m *model) mustConfirm(query call, l log) bool {
	q := Query{Met: query.met, Revision: uint64(query.revision)}
	if m.weakened == ignoresRevision {
		q.Revision = 0
	}
	sendsTerms := !l.committed().version3 || m.weakened == ignoresVersion
	return q.NeedsConfirmation(uint64(l.committed().revision), sendsTerms) || l.committed().holdsKey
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
	m.noteQuery(p, from, query.term)
	reply := call{phase: replied, ok: true, term: p.sentTerm(), unconfirmed: query.phase != confirmed && !p.recovering}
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
		p.lateCalls[to] = call{phase: sent, partitions: c.partitions, term: c.term}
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
	p.deposed = partition{}.deposed
	if !p.recovering {
		p.deposed.log, p.deposed.term = p.log, p.term
	}
	// The deposed leader still replies to the queries that it has confirmed, from its stale log. At
	// worst it has given up its intent by then.
	for from := range m.batches {
		if c := &next.partitions[from].calls[i]; c.phase == confirmed {
			*c = m.reply(*c, &partition{log: p.log, term: p.term}, from, i)
		}
	}
	p.term++
	if m.weakened != meetingsOutliveTerm {
		p.meetings = meetings{}
	}
	p.log.truncate(kept)
	p.recovering = kept > 0
}

// check returns the safety invariant that w breaks, if any, and whether all batches are decided.
func (m *model) check(w *world) (broken violation, finished bool) {
	var holders, stored, dropped, undecided int8
	for i := range m.batches {
		c := w.partitions[i].log.committed()
		if c.missedKey {
			return missesKey, false
		}
		if c.holdsKey && !c.unasked {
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
