package keyround

import (
	"flag"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

var fullModel = flag.Bool("model.full", false, "also explore an upgrade, and three partitions with faults")

// violation is a broken invariant.
type violation string

const (
	storedTwice            violation = "two partitions hold the key"
	droppedWithoutOriginal violation = "a duplicate is dropped before an original is committed"
	missesKey              violation = "a key is added that was stored before its round, under older settings"
	neverDecided           violation = "a batch is never stored or dropped"
)

// weakness is a change to one rule of the protocol.
type weakness string

const (
	noIntents              weakness = "no intents"
	noCanceling            weakness = "no canceling"
	ignoresProposals       weakness = "proposals are ignored"
	proposalIsStored       weakness = "a proposal counts as stored"
	intentIsStored         weakness = "an intent counts as stored"
	noConfirmation         weakness = "leadership is not confirmed"
	ignoresQueryTerms      weakness = "the term of a query is ignored"
	ignoresReplyTerms      weakness = "an unconfirmed reply of any term counts"
	meetsOldTerm           weakness = "an overtaken reply makes a meeting"
	meetingsOutliveTerm    weakness = "meetings outlive their term"
	ignoresRevision        weakness = "a leader with older settings replies unconfirmed"
	ignoresVersion         weakness = "a leader of cluster version 3 replies unconfirmed"
	repliesBeforeApplying  weakness = "a leader replies before it has applied its log"
	noTermCheck            weakness = "a round outlives its term"
	countsEarlierRound     weakness = "replies of an earlier round count"
	silenceIsFree          weakness = "silence counts as free"
	addsWithoutIntent      weakness = "a key is added without an intent"
	noCountCheck           weakness = "the partition count is not checked"
	checksUncommittedCount weakness = "the uncommitted partition count is checked"
	intentAlwaysBusy       weakness = "an intent always replies busy"
	intentAlwaysCancels    weakness = "an intent always cancels"
)

func TestModelKeepsInvariants(t *testing.T) {
	scenarios := []scenario{
		{batches: []int8{2, 2}, added: 1, faults: faults{elections: 1, timeouts: 1, expiries: 1}},
		{batches: []int8{1, 1}, faults: faults{elections: 3}},
		{batches: []int8{1, 1, 1}, added: 1},
	}
	if testsize.Pick(false, true) {
		scenarios = append(scenarios,
			scenario{batches: []int8{2, 2}, added: 1, faults: faults{elections: 2, timeouts: 1, expiries: 1}},
			scenario{batches: []int8{1, 1}, switchesScope: true, faults: faults{elections: 1}})
	}
	if *fullModel {
		scenarios = append(scenarios,
			scenario{batches: []int8{1, 1}, upgrades: true, faults: faults{elections: 3, timeouts: 1}},
			// Three partitions have too many states for a batch in each and all faults at once.
			scenario{batches: []int8{1, 0, 1}, faults: faults{elections: 2, timeouts: 1, expiries: 1}},
			scenario{batches: []int8{1, 0, 1}, added: 1, faults: faults{elections: 1, timeouts: 1, expiries: 1}},
			scenario{batches: []int8{1, 2, 1}, faults: faults{timeouts: 1, expiries: 1}},
			scenario{batches: []int8{1, 1, 1}, faults: faults{elections: 1, timeouts: 1}})
	}
	for _, sc := range scenarios {
		t.Logf("%+v: %d states", sc, mustKeepInvariants(t, sc))
	}
}

// Each rule is needed, and the model is detailed enough to show it.
func TestModelBreaksInvariantWithWeakenedRule(t *testing.T) {
	once, twice := []int8{1, 1}, []int8{2, 1}
	for _, test := range []struct {
		weakened weakness
		want     violation
		scenario scenario
	}{
		{noIntents, storedTwice, scenario{batches: once}},
		{noCanceling, storedTwice, scenario{batches: once}},
		{ignoresProposals, storedTwice, scenario{batches: once}},
		{proposalIsStored, droppedWithoutOriginal, scenario{batches: once}},
		{intentIsStored, droppedWithoutOriginal, scenario{batches: once}},
		{noConfirmation, storedTwice, scenario{batches: once, faults: faults{elections: 1}}},
		{ignoresQueryTerms, storedTwice, scenario{batches: once, faults: faults{elections: 1}}},
		{ignoresReplyTerms, storedTwice, scenario{batches: once, faults: faults{elections: 1}}},
		{meetsOldTerm, storedTwice, scenario{batches: once, faults: faults{elections: 2}}},
		{meetingsOutliveTerm, storedTwice, scenario{batches: once, faults: faults{elections: 2}}},
		{ignoresRevision, missesKey, scenario{batches: once, switchesScope: true, faults: faults{elections: 1}}},
		{ignoresVersion, storedTwice, scenario{batches: once, upgrades: true, faults: faults{elections: 1}}},
		{repliesBeforeApplying, storedTwice, scenario{batches: once, faults: faults{elections: 1}}},
		{noTermCheck, storedTwice, scenario{batches: once, faults: faults{elections: 2}}},
		{countsEarlierRound, storedTwice, scenario{batches: once, faults: faults{timeouts: 1}}},
		{silenceIsFree, storedTwice, scenario{batches: once, faults: faults{timeouts: 1}}},
		{addsWithoutIntent, storedTwice, scenario{batches: twice, faults: faults{expiries: 1}}},
		{noCountCheck, storedTwice, scenario{batches: once, added: 1}},
		{checksUncommittedCount, storedTwice, scenario{batches: once, added: 1, faults: faults{elections: 1}}},
		{intentAlwaysBusy, neverDecided, scenario{batches: once}},
		{intentAlwaysCancels, neverDecided, scenario{batches: once}},
	} {
		t.Run(string(test.weakened), func(t *testing.T) {
			if !test.scenario.switchesScope { // TestModelKeepsInvariants has that large one
				mustKeepInvariants(t, test.scenario)
			}
			states, broken, trace := explore(test.scenario, test.weakened)
			t.Logf("after %d states:\n%s", states, trace)
			if broken != test.want {
				t.Errorf("violation = %q, want %q", broken, test.want)
			}
		})
	}
}

func mustKeepInvariants(t *testing.T, sc scenario) (states int) {
	t.Helper()
	states, broken, trace := explore(sc, "")
	if broken != "" {
		t.Fatalf("%+v: %s after these steps:\n%s", sc, broken, trace)
	}
	return states
}
