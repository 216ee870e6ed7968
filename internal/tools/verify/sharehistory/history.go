// Package sharehistory records what the members of a share group were told, and checks it against
// the invariants of share groups. It does no I/O and has no clock.
//
// A confirmation is a successful response to an accept or a reject. An acknowledgment with an
// Unknown outcome may have been stored. It therefore explains why a record is finished, and is never
// evidence of a violation. A delivery whose response was lost is not in the history, so delivery
// counts may skip numbers.
//
// The kinds of violation, each of which counts records:
//
//   - AcquiredAgain: a record was delivered after its confirmation or its dead letter.
//   - ConfirmedTwice: two members got a confirmation, or one got it for an accept and a reject.
//   - ConfirmedUnlocked: a member got a confirmation although it no longer held the lock.
//   - Dropped: a record below the group's start offset was not accepted and has no dead letter.
//   - CountNotRising: a delivery's count is not above that of the one before.
//   - FalseDeadLetter: a record has a dead letter although it was accepted, or although it was
//     neither rejected nor out of attempts.
//   - WrongRecord: a delivery or a dead letter has other content than was written at its offset.
package sharehistory

import (
	"sync"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// Place names a record.
type Place struct {
	Partition int32
	Offset    batch.Offset
}

// Value identifies a record's content. Those that were sent are positive.
type Value int64

// Unreadable is the Value of a record that is missing from its response, or was never sent.
const Unreadable Value = -1

// Time orders events. It comes from History.Now.
type Time int64

// Call is a member's request. Began is taken before it is sent, and Ended after its response or its
// failure.
type Call struct {
	Member       int32
	Began, Ended Time
}

// Outcome is what a member knows about its acknowledgment.
type Outcome uint8

// The outcomes of an acknowledgment.
const (
	Unknown Outcome = iota
	Confirmed
	// NotLocked is INVALID_RECORD_STATE, the only error that proves that nothing was stored.
	NotLocked
)

type delivery struct {
	Call
	count share.DeliveryCount
}

// verdict is an accept or a reject that may have been stored.
type verdict struct {
	Call
	kind      share.AckType
	confirmed bool
}

// record has all that is known about one offset.
type record struct {
	value      Value // the first that was seen
	conflict   bool  // another value was seen, or Unreadable
	deliveries []delivery
	verdicts   []verdict
	letters    []share.DeliveryCount
}

// History is safe for concurrent use.
type History struct {
	limit share.DeliveryCount
	clock atomic.Int64

	mu      sync.Mutex
	records map[Place]*record
	starts  map[int32]batch.Offset
}

// New returns an empty History of a group with the given share.delivery.count.limit.
func New(limit share.DeliveryCount) *History {
	return &History{limit: limit, records: make(map[Place]*record), starts: make(map[int32]batch.Offset)}
}

// Now returns a time after all earlier ones.
func (h *History) Now() Time { return Time(h.clock.Add(1)) }

// at returns a place's record. h.mu must be held.
func (h *History) at(p Place) *record {
	if h.records[p] == nil {
		h.records[p] = new(record)
	}
	return h.records[p]
}

func (r *record) see(v Value) {
	if r.value == 0 {
		r.value = v
	}
	r.conflict = r.conflict || v != r.value || v == Unreadable
}

// Produced enters a record whose write was acknowledged.
func (h *History) Produced(p Place, v Value) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.at(p).see(v)
}

// Delivered enters a record that a fetch has acquired, and reports whether it is the first delivery
// in the history. Each member must enter its calls in their order.
func (h *History) Delivered(c Call, p Place, v Value, count share.DeliveryCount) (first bool) {
	h.mu.Lock()
	defer h.mu.Unlock()

	r := h.at(p)
	r.see(v)
	r.deliveries = append(r.deliveries, delivery{Call: c, count: count})
	return len(r.deliveries) == 1
}

// Acknowledged enters an acknowledgment. Only accepts and rejects matter to the check.
func (h *History) Acknowledged(c Call, p Place, kind share.AckType, outcome Outcome) {
	if outcome == NotLocked || kind != share.Accept && kind != share.Reject {
		return
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	r := h.at(p)
	r.verdicts = append(r.verdicts, verdict{Call: c, kind: kind, confirmed: outcome == Confirmed})
}

// DeadLetter enters a dead letter with the delivery count in its header. A record may have several.
func (h *History) DeadLetter(p Place, v Value, count share.DeliveryCount) {
	h.mu.Lock()
	defer h.mu.Unlock()

	r := h.at(p)
	r.see(v)
	r.letters = append(r.letters, count)
}

// Finished enters a partition's start offset. All dead letters that were written before the cluster
// reported it must be in the history.
func (h *History) Finished(partition int32, start batch.Offset) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.starts[partition] = start
}
