package sharequeue

import (
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharestate"
)

// A hint is the offset of a record that waits behind its key's head. Hints only save rescans, so a leader
// keeps no more than it has room for, and a new leader starts without any.

// hintsMax limits the hints of a group in a partition. Its keys get equal shares of them.
const hintsMax = 1 << 16

// hints accounts for the hints of one queue.
type hints struct {
	budget *Budget
	used   int
}

func (h *hints) release(n int) {
	h.used -= n
	h.budget.hints.Add(int64(n))
}

// take removes and returns a key's first hint that is still in the log.
func (h *hints) take(k *key, logStart batch.Offset) (offset batch.Offset, found bool) {
	for len(k.hints) > 0 && !found {
		offset = k.hints[0]
		found = offset >= logStart
		k.hints = k.hints[1:]
		h.release(1)
	}

	if len(k.hints) == 0 {
		k.hints = nil
	}
	return offset, found
}

// hintsPerKey returns how many hints a key may have.
func (c *cursors) hintsPerKey() int { return min(max(hintsMax/len(c.keys), 1), scanMax) }

// remember notes that an offset has the first record of a key that was not known.
func (c *cursors) remember(k *key, head sharestate.Record, offset batch.Offset) {
	wanted := head.Status != sharestate.Held && len(k.hints) < c.hintsPerKey()
	if !wanted || c.hints.used == hintsMax || !c.hints.budget.claimHint() {
		k.known = offset
		k.fullIn = c.count
		return
	}

	c.hints.used++
	k.hints = append(k.hints, offset)
	k.known = offset + 1
}

// trimHints leaves a key that has failed its share of the hints, or none if it is held. It may have got
// them while there were few keys, and will not use them soon.
func (q *queue) trimHints(head sharestate.Record) {
	if head.Key == share.NoKey {
		return
	}

	c := q.cursors
	k, kept := c.keys[head.Key], c.hintsPerKey()
	if head.Status == sharestate.Held {
		kept = 0
	}
	if len(k.hints) <= kept {
		return
	}

	c.hints.release(len(k.hints) - kept)
	k.known = k.hints[kept]
	k.hints = slices.Concat(k.hints[:kept])
}
