package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// The places that must each have every payment once.
const (
	inTopic    = "in the topic"
	inLedger   = "in the ledger"
	atProvider = "at the provider"
)

// Kinds of violation. The first five are followed by a place.
const (
	missing      = "missing "
	duplicated   = "duplicated "
	changed      = "changed "
	uncommitted  = "never committed but "
	reordered    = "out of order "
	wrongBalance = "wrong balance"
	leftover     = "left for an operator"
	concealed    = "missing while the status was healthy"
)

// violations has the cases of each kind of violation.
type violations map[string][]string

func (v violations) add(kind string, example any) { v[kind] = append(v[kind], fmt.Sprint(example)) }

func (v violations) kinds() []string { return slices.Sorted(maps.Keys(v)) }

func (v violations) String() string {
	var lines []string
	for _, kind := range v.kinds() {
		lines = append(lines, fmt.Sprintf("  %s: %d, such as %s", kind, len(v[kind]), v[kind][0]))
	}
	return strings.Join(lines, "\n")
}

// check compares everything with the payments that the shop has committed.
func check(b books) violations {
	v := violations{}
	v.compare(b.Payments, b.Records, inTopic)
	v.compare(b.Payments, b.Bookings, inLedger)
	v.compare(b.Payments, b.Charges, atProvider)

	v.checkOrder(b.Records, inTopic)
	v.checkOrder(b.Bookings, inLedger)
	v.checkOrder(b.Charges, atProvider)

	v.checkBalances(b)
	for _, description := range b.Leftovers {
		v.add(leftover, description)
	}
	for _, key := range b.Concealed {
		v.add(concealed, key)
	}
	return v
}

func (v violations) compare(payments, copies []payment, place string) {
	committed := map[string]payment{}
	for _, p := range payments {
		committed[p.Key] = p
	}

	seen := keySet{}
	for _, p := range copies {
		switch original, known := committed[p.Key]; {
		case !known:
			v.add(uncommitted+place, p)
		case p != original:
			v.add(changed+place, fmt.Sprint(p, " instead of ", original))
		case seen[p.Key]:
			v.add(duplicated+place, p)
		}
		seen[p.Key] = true
	}

	for _, p := range payments {
		if !seen[p.Key] {
			v.add(missing+place, p)
		}
	}
}

// checkOrder ignores gaps and repetitions, which compare reports.
func (v violations) checkOrder(copies []payment, place string) {
	seen := keySet{}
	last := map[string]int{}
	for _, p := range copies {
		if !seen[p.Key] && p.Sequence < last[p.Customer] {
			v.add(reordered+place, fmt.Sprint(p, " after sequence ", last[p.Customer]))
		}
		seen[p.Key] = true
		last[p.Customer] = max(last[p.Customer], p.Sequence)
	}
}

func (v violations) checkBalances(b books) {
	excess := map[string]int{}
	for _, row := range b.Balances {
		excess[row.Customer] += row.Cents
	}
	for _, booking := range b.Bookings {
		excess[booking.Customer] -= booking.Cents
	}

	for _, customer := range slices.Sorted(maps.Keys(excess)) {
		if excess[customer] != 0 {
			v.add(wrongBalance, fmt.Sprintf("%s, by %+d cents", customer, excess[customer]))
		}
	}
}
