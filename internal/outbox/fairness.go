package outbox

import (
	"cmp"
	"time"
)

// fairness keeps busy record keys from starving the others. After a round that they have filled,
// the next round skips them. That goes on until a round finds no further busy key.
type fairness struct {
	skipped [][]byte
	// pausedUntil is the time before which no key is skipped.
	pausedUntil time.Time
	// The rounds that skip keys see other rows than those that do not, so each kind has its own
	// readLimit.
	plain, skipping readLimit
}

// limit returns the readLimit of the next round.
func (f *fairness) limit() *readLimit {
	if f.skipped != nil {
		return &f.skipping
	}
	return &f.plain
}

// readLimit keeps a round from reading the whole backlog of a busy key, of which it sends only a few
// rows. It is twice the rows that the last round could use, and its zero value is no limit.
type readLimit int

func (l readLimit) rows() int { return min(cmp.Or(int(l), roundRowsMax), roundRowsMax) }

func (l *readLimit) noteUsed(rows int) { *l = readLimit(2 * max(rows, keyRowsMax)) }

// skipPauseFactor limits skipping to about a fifth of the time. A read that skips a key passes over
// the key's whole backlog, so doing that in every other round would take quadratic time.
const skipPauseFactor = 4

// noteRead chooses the keys that the next read skips. full means that this one has stopped at a
// limit.
func (f *fairness) noteRead(began, ended time.Time, full bool, busy [][]byte) {
	if full && len(busy) > 0 && len(f.skipped) < skippedKeysMax && !ended.Before(f.pausedUntil) {
		f.skipped = append(f.skipped, busy...)
		return
	}

	if f.skipped != nil {
		f.pausedUntil = ended.Add(skipPauseFactor * ended.Sub(began))
	}
	f.skipped = nil
}
