package sim

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
)

// This file checks the keys that a partition learns from its stored records: each step must have
// exactly the keys of its offsets, and the learning must not end while a record of the window is left.

// storedRecord is a committed record, with or without an idempotency key.
type storedRecord struct {
	offset  batch.Offset
	message *message
	sent    time.Duration // virtual time
}

// learnRevision returns keyrules.Settings.LearnRevision of a revision. A third of the seeds with topic
// scope do not learn, and stand for a cluster below version 6.
func (w *world) learnRevision(revision uint64) uint64 {
	if w.sharingKeys() && w.seed%3 == 0 {
		return 0
	}
	for revision > 0 && w.keySettings[revision].SameSource(w.keySettings[revision-1]) {
		revision--
	}
	return revision
}

// recordsIn returns the committed records at the offsets [from, to), including deleted ones.
func (k *keyModel) recordsIn(from, to batch.Offset) []storedRecord {
	at := func(offset batch.Offset) int {
		i, _ := slices.BinarySearchFunc(k.records, offset, func(r storedRecord, o batch.Offset) int { return cmp.Compare(r.offset, o) })
		return i
	}
	return k.records[at(min(from, to)):at(to)]
}

// learn checks and applies a step that lowers the key floor.
func (k *keyModel) learn(at position, c keyrules.Change) error {
	if c.Learned.Next != k.floor || !c.Learning {
		return fmt.Errorf("keys are learned below offset %d with the floor %d, learning: %t", c.Learned.Next, k.floor, c.Learning)
	}

	var learned []*storedKey
	rows := c.Learned.Rows
	for _, r := range k.recordsIn(c.Floor, k.floor) {
		raw := r.message.idempotencyKey(k.settings)
		listed := len(rows) > 0 && rows[0].Offset == r.offset
		if listed != (len(raw) > 0) && (listed || !k.world.compacting()) {
			return fmt.Errorf("record at offset %d has the key %q, but is learned: %t", r.offset, raw, listed)
		}
		if listed {
			learned = append(learned, k.learnedKey(at, r, rows[0], c.Learned.Clock))
			rows = rows[1:]
		}
	}
	if len(rows) > 0 {
		return fmt.Errorf("a key is learned for offset %d, which has no record", rows[0].Offset)
	}

	// The keys that these offsets had before must not count again.
	older := k.keys[:k.live]
	for len(older) > 0 && older[len(older)-1].Offset >= c.Floor {
		older[len(older)-1].replaced = at.index
		older = older[:len(older)-1]
	}
	k.keys = slices.Concat(older, learned, k.keys[k.live:])
	k.live = len(older)
	k.floor = c.Floor
	k.learnedBelow = max(k.learnedBelow, c.Learned.Next)

	k.world.counts[keysLearned] += len(learned)
	k.world.countIf(learningResumed, at.term != k.learningTerm)
	return nil
}

func (k *keyModel) learnedKey(at position, r storedRecord, row keyindex.Row, clock int64) *storedKey {
	key := &storedKey{
		Row: row, message: r.message, sent: r.sent, clock: clock,
		raw: r.message.idempotencyKey(k.settings), partition: k.partition, at: at, removed: math.MaxInt,
		learned: true,
	}
	text := keyText(k.settings, key.raw)
	k.byText[text] = append(k.byText[text], key)
	return key
}

// countsAt reports whether a decision at a position must find the key.
func (key *storedKey) countsAt(index raftid.Index, floor, next batch.Offset) bool {
	return key.Offset >= floor && key.Offset < next && key.at.index <= index && (key.replaced == 0 || index < key.replaced)
}

// learnedAfter reports whether the key was learned while a send was under way. The leader finds a
// learned key only once it has applied that step, which a follower may do earlier. So the send may be
// stored behind that step.
func (key *storedKey) learnedAfter(s *keyedSend) bool {
	return key.learned && (key.at.step >= s.step || key.at.index > s.applied)
}

// checkLearningEnd checks that no record below the key floor is left to learn.
func (k *keyModel) checkLearningEnd() error {
	left := k.recordsIn(k.ledger.logStart, k.floor)
	if len(left) == 0 || k.held() >= k.settings.KeysMax {
		return nil
	}

	newest := left[len(left)-1]
	if age := k.world.now - newest.sent; age < k.settings.Window {
		return fmt.Errorf("learning ends above offset %d, which was sent %v ago, with a window of %v", newest.offset, age, k.settings.Window)
	}
	return nil
}
