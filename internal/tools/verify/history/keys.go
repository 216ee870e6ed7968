package history

import (
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// IdempotencyKey returns the idempotency key of the records that carry v.
func (v Value) IdempotencyKey() []byte { return fmt.Appendf(nil, "%d:%d", v.Producer, v.Number) }

// KeyHistory is the record of one partition of a topic with idempotency keys. A Value stands for a
// key, and any number of producers may send it any number of times, so Value.Producer names a
// sequence of keys rather than a client. It is safe for concurrent use.
//
// All sends must fall within the topic's window, and no record may be deleted.
type KeyHistory struct {
	mu    sync.Mutex
	keys  map[Value]*keySends
	reads []Read
}

// keySends summarizes the sends of one key.
type keySends struct {
	sent, rejected int
	offsets        []batch.Offset // one per acknowledgment; may be negative
}

// NewKeyHistory returns an empty KeyHistory.
func NewKeyHistory() *KeyHistory { return &KeyHistory{keys: make(map[Value]*keySends)} }

// Invoke records one send of a record with the key. Call it once for each send, but not for a retry
// of the same batch, at any time before the send's outcome. Without an outcome, the send may or may
// not be stored.
func (h *KeyHistory) Invoke(key Value) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.keys[key] == nil {
		h.keys[key] = new(keySends)
	}
	h.keys[key].sent++
}

// Acknowledged records the success of one send, with the offset that the client reported for the
// record. A negative offset stands for none. It panics if the key has no send without an outcome.
func (h *KeyHistory) Acknowledged(key Value, offset batch.Offset) {
	h.mu.Lock()
	defer h.mu.Unlock()
	s := h.open(key)
	s.offsets = append(s.offsets, offset)
}

// Rejected records that one send is not stored and never will be. It panics as Acknowledged does.
func (h *KeyHistory) Rejected(key Value) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.open(key).rejected++
}

func (h *KeyHistory) open(key Value) *keySends {
	s := h.keys[key]
	if s == nil || s.rejected+len(s.offsets) == s.sent {
		panic(fmt.Sprintf("history: %v has more outcomes than sends", key))
	}
	return s
}

// Read adds one reader's records, as History.Read does. The offsets of duplicates are missing.
func (h *KeyHistory) Read(r Read) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.reads = append(h.reads, r)
}

// Check compares all sends with all reads. Result.Sends counts records.
func (h *KeyHistory) Check() Result {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.runChecks().result
}

// CheckOrdered is like Check, and also requires that the keys of one Value.Producer are stored in
// the order of their numbers. That holds if each client sends them in that order, skips none that
// is not acknowledged, and stops at its first failure.
func (h *KeyHistory) CheckOrdered() Result {
	h.mu.Lock()
	defer h.mu.Unlock()
	j := h.runChecks()
	slices.SortStableFunc(j.seen, func(a, b Record) int { return a.Value.compare(b.Value) })
	j.checkOrder()
	return j.result
}

// keyChecker is the state of one check of a KeyHistory. Its seen stays sorted by offset.
type keyChecker struct {
	checker
	named    map[batch.Offset]Value // the gaps that acknowledgments name
	unplaced int                    // sends that may have left a gap which no acknowledgment names
}

func (h *KeyHistory) runChecks() *keyChecker {
	j := &keyChecker{named: make(map[batch.Offset]Value)}
	for _, r := range h.reads {
		j.seen = append(j.seen, r.Records...)
	}
	j.checkDivergence()
	copies := make(map[Value][]Record)
	for _, r := range j.seen {
		copies[r.Value] = append(copies[r.Value], r)
		if h.keys[r.Value] == nil {
			j.result.add(&j.result.Phantom, newExample(Phantom, new(r.Value), "is at offset %d but was never sent", r.Offset))
		}
	}
	for _, key := range slices.SortedFunc(maps.Keys(h.keys), Value.compare) {
		j.checkKey(key, h.keys[key], copies[key])
	}
	for _, r := range h.reads {
		j.checkGaps(r)
	}
	return j
}

// at returns the record that was read at an offset.
func (j *keyChecker) at(offset batch.Offset) (Record, bool) {
	i, found := slices.BinarySearchFunc(j.seen, offset, func(r Record, o batch.Offset) int { return int(r.Offset - o) })
	if !found {
		return Record{}, false
	}
	return j.seen[i], true
}

// checkKey compares the sends of one key with its copies in the log.
func (j *keyChecker) checkKey(key Value, s *keySends, copies []Record) {
	j.result.Sends += s.sent
	j.result.Repeats += max(len(s.offsets)-1, 0)
	j.result.duplicate(copies)
	switch {
	case len(copies) == 0 && len(s.offsets) > 0:
		j.result.add(&j.result.Lost, newExample(Lost, &key, "was acknowledged but is not in the log"))
		for _, offset := range s.offsets {
			j.named[offset] = key // not to be counted again, as a gap
		}
		return
	case len(copies) == 0:
		j.result.Unknown += s.sent - s.rejected
		return
	case s.rejected == s.sent:
		j.result.add(&j.result.Phantom, newExample(Phantom, &key, "was rejected but is at offset %d", copies[0].Offset))
		return
	}
	first, unplaced, placed, wrong := copies[0].Offset, s.sent-s.rejected, false, j.result.WrongOffset
	for _, offset := range s.offsets {
		if offset >= 0 {
			unplaced--
			placed = placed || offset == first
			j.checkAcknowledgment(key, offset, first)
		}
	}
	switch {
	case placed:
		j.unplaced += unplaced
	case unplaced > 0:
		j.unplaced += unplaced - 1 // one of them stored the record
	case j.result.WrongOffset == wrong:
		j.result.add(&j.result.WrongOffset, newExample(WrongOffset, &key, "is at offset %d but was acknowledged at %d", first, s.offsets[0]))
	}
}

// checkAcknowledgment requires that offset is that of a record with the key, or a gap of its own
// behind first.
func (j *keyChecker) checkAcknowledgment(key Value, offset, first batch.Offset) {
	r, stored := j.at(offset)
	other, taken := j.named[offset]
	switch {
	case stored && r.Value == key:
	case stored:
		j.result.add(&j.result.WrongOffset, newExample(WrongOffset, &key, "was acknowledged at offset %d, which holds key %s", offset, r.Value.IdempotencyKey()))
	case taken:
		j.result.add(&j.result.WrongOffset, newExample(WrongOffset, &key, "was acknowledged at offset %d, and so was key %s", offset, other.IdempotencyKey()))
	case offset < first:
		j.result.add(&j.result.WrongOffset, newExample(WrongOffset, &key, "is at offset %d but was acknowledged at %d", first, offset))
		fallthrough
	default:
		j.named[offset] = key
	}
}

// checkGaps checks that a read ascends, and that duplicates explain the offsets which it lacks.
func (j *keyChecker) checkGaps(r Read) {
	next, spare := r.Start, j.unplaced
	skipTo := func(end batch.Offset) {
		// A corrupt offset can open a gap of any size, so the loop ends with the explanations.
		for ; next < end; next++ {
			_, named := j.named[next]
			_, stored := j.at(next)
			if named {
				continue
			}
			if stored || spare == 0 {
				j.result.add(&j.result.Gap, newExample(Gap, nil, "offset %d is missing, and no duplicate explains that", next))
				next = end
				return
			}
			spare--
		}
	}
	for _, rec := range r.Records {
		skipTo(rec.Offset)
		if rec.Offset < next {
			j.result.add(&j.result.Gap, newExample(Gap, new(rec.Value), "was read at offset %d when %d was next", rec.Offset, next))
		}
		next = max(next, rec.Offset+1)
	}
	skipTo(r.End)
}
