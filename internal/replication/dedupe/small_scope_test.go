package dedupe

import (
	"bytes"
	"flag"
	"math"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// The tests in this file enumerate every script up to a length over a small scope: a few producers,
// epochs and sequences. They are certain to reach what random programs reach by chance. A bug that
// needs a larger scope would have to depend on more than the window, the wrap and two epochs.
//
// Only state-changing steps lengthen a script. After each step every batch in the scope is decided,
// so rejections and retries are tried everywhere. They must not change state, so there is no need
// to continue a script after them.
var deeper = flag.Int("deeper", 0, "extra steps for the scripts of the small-scope tests")

// scope defines the steps from which scripts are built.
type scope struct {
	name    string
	floor   uint32 // initial floor
	ids     []batch.ProducerID
	epochs  batch.Epoch
	firsts  []batch.Sequence
	lengths int32 // batches have 1 to this many records
	entries bool  // include expire and raise-watermarks entries
	steps   int   // maximum script length
}

// around returns the given numbers of sequences before and after the wrap.
func around(before, after int32) []batch.Sequence {
	var list []batch.Sequence
	for i := range before + after {
		list = append(list, batch.AddSequence(maxSequence-batch.Sequence(before-1), i))
	}
	return list
}

// identities returns every batch in the scope.
func (w scope) identities() []batch.Identity {
	var all []batch.Identity
	for _, id := range w.ids {
		for epoch := range w.epochs {
			for _, first := range w.firsts {
				for delta := range w.lengths {
					all = append(all, batch.Identity{ID: id, Epoch: epoch, First: first, Last: batch.AddSequence(first, delta)})
				}
			}
		}
	}
	return all
}

// depth returns the script length for this run.
func (w scope) depth() int {
	if testing.Short() {
		return w.steps - 2
	}
	return testsize.Pick(w.steps-1, w.steps) + *deeper
}

// TestEveryScriptOfATable enumerates scripts of batches, expire and raise-watermarks entries. After
// each step the table and the model must agree on the encoding and on every batch, and the script
// continues on a parsed copy. Each step has its own log time.
func TestEveryScriptOfATable(t *testing.T) {
	for _, w := range []scope{
		// Long enough to fill, slide and reset the window.
		{name: "window", ids: []batch.ProducerID{5}, epochs: 2, firsts: around(1, 9), lengths: 2, steps: 8},
		{name: "window across the wrap", floor: floorAll, ids: []batch.ProducerID{5}, epochs: 2, firsts: around(3, 5), lengths: 2, steps: 6},
		{name: "expired", ids: []batch.ProducerID{5}, epochs: 2, firsts: around(2, 3), lengths: 2, entries: true, steps: 5},
		// Adjacent IDs under one watermark.
		{name: "two producers", ids: []batch.ProducerID{5, 6}, epochs: 2, firsts: around(2, 2), lengths: 2, entries: true, steps: 4},
		{name: "two producers, batches only", ids: []batch.ProducerID{5, 6}, epochs: 2, firsts: around(2, 4), lengths: 3, steps: 4},
		{name: "two producers, any first sequence", floor: floorAll, ids: []batch.ProducerID{5, 6}, epochs: 2, firsts: around(2, 2), lengths: 2, steps: 3},
		// The first block is below the floor; the others get their own watermarks.
		{name: "three blocks", floor: 1, ids: []batch.ProducerID{5, 1 << 32, 2 << 32}, epochs: 1, firsts: around(1, 2), lengths: 1, entries: true, steps: 5},
	} {
		t.Run(w.name, func(t *testing.T) {
			v := tableScripts{scope: w, all: w.identities(), model: &model{floor: w.floor}}
			v.visit(t, New(Rules2, w.floor), 0, w.depth())
			t.Logf("%d scripts of up to %d steps, %d decisions", v.scripts, w.depth(), v.scripts*len(v.all))
		})
	}
}

type tableScripts struct {
	scope
	all     []batch.Identity
	model   *model
	scripts int
}

// visit checks a table against the model, then every table reachable within the given steps.
func (v *tableScripts) visit(t *testing.T, table *Table, next batch.Offset, steps int) {
	v.scripts++
	state := v.model.state()
	data := table.AppendTo(nil)
	if want := state.bytes(); !bytes.Equal(data, want) {
		t.Fatalf("after %+v: encoding =\n%x, want\n%x", v.model.events, data, want)
	}
	if err := table.Check(); err != nil {
		t.Fatalf("after %+v: %v", v.model.events, err)
	}
	var appended []batch.Identity
	for _, s := range v.all {
		got := table.Decide(s)
		if want := state.decide(s); got != want {
			t.Fatalf("after %+v: Decide(%+v) = %+v, want %+v", v.model.events, s, got, want)
		}
		if got.Outcome == Append {
			appended = append(appended, s)
		}
	}
	entries := v.effectiveEntries(table, state)
	if !bytes.Equal(table.AppendTo(nil), data) {
		t.Fatalf("after %+v: a no-op changed the table to\n%s", v.model.events, show(table))
	}
	if steps == 0 {
		return
	}
	for _, s := range appended {
		v.step(t, data, modelEvent{identity: s, base: next}, next+length(s), steps)
	}
	if !v.scope.entries {
		return
	}
	for _, e := range entries {
		v.step(t, data, e, next, steps)
	}
}

// effectiveEntries returns the non-batch entries that would change the table. It applies mismatched
// expire entries, which must be no-ops, immediately.
func (v *tableScripts) effectiveEntries(table *Table, state modelState) []modelEvent {
	var list []modelEvent
	for _, id := range v.ids {
		known := state.known[id]
		if len(known) == 0 {
			table.Expire([]ExpiredProducer{{ID: id}})
			continue
		}
		valid := ExpiredProducer{ID: id, Epoch: known[0].identity.Epoch, NextSequence: modelNext(known)}
		epoch, sequence := valid, valid
		epoch.Epoch++
		sequence.NextSequence = batch.AddSequence(valid.NextSequence, math.MaxInt32)
		table.Expire([]ExpiredProducer{epoch, sequence})
		list = append(list, modelEvent{expire: []ExpiredProducer{valid}})
	}
	if table.watermarks.floor != floorAll {
		list = append(list, modelEvent{everything: true})
	}
	return list
}

// step applies e to the table encoded in data and continues from there.
func (v *tableScripts) step(t *testing.T, data []byte, e modelEvent, next batch.Offset, steps int) {
	table, err := Parse(data)
	if err != nil {
		t.Fatalf("after %+v: %v", v.model.events, err)
	}
	now := int64(len(v.model.events))
	for _, e := range []modelEvent{{clock: &now}, e} {
		e.apply(table)
		v.model.events = append(v.model.events, e)
	}
	v.visit(t, table, next, steps-1)
	v.model.events = v.model.events[:len(v.model.events)-2]
}

// TestEveryScriptOfAPendingState enumerates scripts in which batches and expiries are proposed,
// applied, withdrawn, or committed by another leader. After each step Decide and Idle must agree
// with a model of the whole log, including proposals. Each proposal has its own log time.
func TestEveryScriptOfAPendingState(t *testing.T) {
	for _, w := range []scope{
		{name: "one producer", ids: []batch.ProducerID{5}, epochs: 2, firsts: around(1, 3), lengths: 2, steps: 6},
		{name: "one producer, any first sequence", floor: floorAll, ids: []batch.ProducerID{5}, epochs: 2, firsts: around(2, 2), lengths: 2, steps: 5},
		{name: "two producers", ids: []batch.ProducerID{5, 6}, epochs: 2, firsts: around(1, 2), lengths: 1, steps: 6},
		// Long enough to expire, return and expire again, with any part of that pending.
		{name: "one producer, one epoch", ids: []batch.ProducerID{5}, epochs: 1, firsts: []batch.Sequence{0, 1}, lengths: 1, steps: 9},
		{name: "three producers", ids: []batch.ProducerID{5, 6, 1 << 32}, epochs: 1, firsts: []batch.Sequence{0, 1}, lengths: 1, steps: 6},
	} {
		t.Run(w.name, func(t *testing.T) {
			v := pendingScripts{scope: w, all: w.identities()}
			v.visit(t, w.depth())
			t.Logf("%d scripts of up to %d steps, %d decisions", v.scripts, w.depth(), v.scripts*len(v.all))
		})
	}
}

// leaderStep is a proposal or another leaderEvent.
type leaderStep struct {
	propose *modelEvent
	what    leaderEvent
}

type leaderEvent int

const (
	proposes   leaderEvent = iota
	applies                // the oldest proposal
	withdraws              // the newest proposal
	stepsDown              // the proposals are lost, and this replica is reelected
	isReplaced             // another leader commits the proposals; then this replica leads
)

type pendingScripts struct {
	scope
	all     []batch.Identity
	script  []leaderStep
	scripts int
}

// visit checks the leader after the script and after every extension of up to the given steps.
func (v *pendingScripts) visit(t *testing.T, steps int) {
	v.scripts++
	l := v.run()
	state := l.whole()
	if what := l.mismatch(state); what != "" {
		t.Fatalf("after %v: %s is wrong", v.script, what)
	}
	var following []leaderStep
	for _, s := range v.all {
		got, want := l.pendingState.Decide(s), state.decide(s)
		if got != want {
			t.Fatalf("after %v: Decide(%+v) = %+v, want %+v", v.script, s, got, want)
		}
		if got.Outcome == Append {
			following = append(following, leaderStep{propose: &modelEvent{identity: s, base: l.next()}})
		}
	}
	idle := l.pendingState.Idle(math.MaxInt64, math.MaxInt)
	if want, _ := l.idle(state, math.MaxInt64, math.MaxInt); !slices.Equal(idle, want) {
		t.Fatalf("after %v: Idle = %+v, want %+v", v.script, idle, want)
	}
	if steps == 0 {
		return
	}
	for i := range idle {
		for j := i + 1; j <= len(idle); j++ {
			following = append(following, leaderStep{propose: &modelEvent{expire: idle[i:j]}})
		}
	}
	if len(l.pending) > 0 {
		following = append(following, leaderStep{what: applies}, leaderStep{what: withdraws}, leaderStep{what: isReplaced})
	}
	if len(l.pending) > 2 { // with one proposal and its clock entry, withdraws covers this
		following = append(following, leaderStep{what: stepsDown})
	}
	for _, s := range following {
		v.script = append(v.script, s)
		v.visit(t, steps-1)
		v.script = v.script[:len(v.script)-1]
	}
}

// run executes the script. A clock entry precedes each proposal.
func (v *pendingScripts) run() *leader {
	l := newLeader(v.floor)
	for i, s := range v.script {
		switch s.what {
		case proposes:
			now := int64(i)
			l.propose(modelEvent{clock: &now})
			l.propose(*s.propose)
		case applies:
			l.apply()
			l.apply()
		case withdraws:
			l.withdraw(len(l.pending) - 2)
		case stepsDown:
			l.withdraw(0)
		case isReplaced:
			for _, e := range l.pending {
				l.follow(e)
			}
			l.withdraw(0)
		}
	}
	return l
}
