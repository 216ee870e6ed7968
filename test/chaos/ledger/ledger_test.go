//go:build integration

package main

import (
	"slices"
	"testing"
)

func TestCheckerFindsEachViolation(t *testing.T) {
	a1 := payment{Key: "a1", Customer: "a", Sequence: 1, Cents: 10}
	a2 := payment{Key: "a2", Customer: "a", Sequence: 2, Cents: 20}
	b1 := payment{Key: "b1", Customer: "b", Sequence: 1, Cents: 40}
	rolledBack := payment{Key: "b2", Customer: "b", Sequence: 2}

	for want, damage := range map[string]func(*books){
		"":                       func(*books) {},
		missing + inTopic:        func(b *books) { b.Records = b.Records[1:] },
		missing + inLedger:       func(b *books) { b.Bookings, b.Balances = b.Bookings[1:], b.Balances[:1] },
		missing + atProvider:     func(b *books) { b.Charges = nil },
		duplicated + inTopic:     func(b *books) { b.Records = append(b.Records, a1) },
		duplicated + atProvider:  func(b *books) { b.Charges = append(b.Charges, b1) },
		changed + atProvider:     func(b *books) { b.Charges[0].Cents++ },
		uncommitted + inLedger:   func(b *books) { b.Bookings = append(b.Bookings, rolledBack) },
		uncommitted + atProvider: func(b *books) { b.Charges = append(b.Charges, payment{}) },
		reordered + inTopic:      func(b *books) { slices.Reverse(b.Records) },
		reordered + inLedger:     func(b *books) { slices.Reverse(b.Bookings) },
		reordered + atProvider:   func(b *books) { slices.Reverse(b.Charges) },
		wrongBalance:             func(b *books) { b.Balances = b.Balances[1:] },
		leftover:                 func(b *books) { b.Leftovers = []string{"dead letter"} },
		concealed:                func(b *books) { b.Concealed = []string{a1.Key} },
	} {
		b := books{
			Payments: []payment{a1, a2, b1},
			Records:  []payment{a1, b1, a2},
			Bookings: []payment{b1, a1, a2},
			Charges:  []payment{a1, a2, b1},
			Balances: []balance{{Customer: "a", Cents: 30}, {Customer: "b", Cents: 40}},
		}
		damage(&b)

		found := check(b)
		if want == "" && len(found) > 0 || want != "" && !slices.Equal(found.kinds(), []string{want}) {
			t.Errorf("violations = %q, want only %q", found.kinds(), want)
		}
	}
}

// Only `make soak-ledger` builds with these edits, so a change of the code would go unnoticed.
func TestKeylessEditsStillApply(t *testing.T) {
	t.Chdir("../../..")
	if _, err := keylessEdits.WriteOverlay(t.TempDir()); err != nil {
		t.Fatal(err)
	}
}
