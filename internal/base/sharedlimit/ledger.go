// Package sharedlimit keeps one user from taking all of a limit that every user draws from.
//
// Below the limit no rule applies, so a single user can use all of it. At the limit, a Ledger of
// what each *holder* has decides by one of two rules:
//
//   - If a client can get the resource back, as it can a connection, the largest holder gives way to
//     a small one (Ledger.MustGiveWay). An application with a leak thus takes little from others.
//   - If the resource is stored state, nothing can be taken back. Small holders may then exceed the
//     limit (Ledger.MayExceed).
//
// limits.go lists the limits with their remedies, and log.go reports that one is reached.
//
// Invariants:
//
//  1. MustGiveWay favors only a small holder, which has at least two units less than the largest.
//  2. Only a small holder exceeds a limit.
//  3. Only the log names a holder, and never an error for a client.
package sharedlimit

// SmallDivisor defines a small holder: it has less than this part of a limit.
const SmallDivisor = 16

// IsSmall reports whether the holder of an amount is small. Zero is small under any positive limit.
func IsSmall(held, limit int64) bool { return held*SmallDivisor < limit }

// Ledger counts what each holder has of one resource. The zero value is empty. It is not safe for
// concurrent use, and its results depend only on the order of its calls.
type Ledger[K ~string] struct {
	held  map[K]int64
	total int64
	// largest is valid if known is set. Remembering it keeps a rejection cheap among many holders.
	largest K
	known   bool
}

// Add adds to a holder's amount. amount may be negative.
func (l *Ledger[K]) Add(holder K, amount int64) {
	if amount == 0 {
		return
	}
	if l.held == nil {
		l.held = make(map[K]int64)
	}

	held := l.held[holder] + amount
	l.total += amount
	if held == 0 {
		delete(l.held, holder)
	} else {
		l.held[holder] = held
	}

	switch {
	case !l.known:
	case holder == l.largest:
		l.known = amount > 0
	case l.exceedsLargest(holder):
		l.largest = holder
	}
}

// Total returns the sum of all amounts.
func (l *Ledger[K]) Total() int64 { return l.total }

// Held returns a holder's amount.
func (l *Ledger[K]) Held(holder K) int64 { return l.held[holder] }

// Largest returns the holder with the highest amount, and that amount. Of several, it returns the
// one with the first name.
func (l *Ledger[K]) Largest() (holder K, held int64) {
	if !l.known {
		l.largest = ""
		l.known = true
		for other := range l.held {
			if l.exceedsLargest(other) {
				l.largest = other
			}
		}
	}
	return l.largest, l.held[l.largest]
}

func (l *Ledger[K]) exceedsLargest(holder K) bool {
	held, most := l.held[holder], l.held[l.largest]
	return held > most || held == most && holder < l.largest
}

// MustGiveWay returns the largest holder, and reports whether that must give something up so that
// claimant can have one more unit. It must if claimant is small and would still have less than the
// holder has now, so two holders never take a unit from each other in turn.
func (l *Ledger[K]) MustGiveWay(claimant K, limit int64) (holder K, must bool) {
	holder, most := l.Largest()
	held := l.held[claimant]
	return holder, IsSmall(held, limit) && most > held+1
}

// MayExceed reports whether claimant may have more although the total has reached limit. It may if
// it is small, and the limit is not reached without the largest holder. The total thus stays below
// the limit plus the largest holder's amount, apart from the last claim.
func (l *Ledger[K]) MayExceed(claimant K, limit int64) bool {
	if !IsSmall(l.held[claimant], limit) {
		return false
	}
	_, most := l.Largest()
	return l.total-most < limit
}
