package history

import (
	"fmt"
	"slices"
	"sync"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// SendID identifies a send in a History. Invoke returns it.
type SendID int

type outcome uint8

const (
	unknown outcome = iota
	stored
	rejected
)

// send is one batch: count values of one producer, numbered from first.
type send struct {
	producer       int32
	first          int64
	count          int32
	outcome        outcome
	mayRepeat      bool
	base           batch.Offset // of the first value; -1 until a response gives it
	invoked, ended uint64       // event numbers; ended is 0 while the outcome is unknown
}

func (s send) value(i int32) Value { return Value{Producer: s.producer, Number: s.first + int64(i)} }

// Record is one record that a reader received.
type Record struct {
	Offset batch.Offset
	Value  Value
}

// Read is one pass over the log: the records of the offsets [Start, End), in order of arrival.
type Read struct {
	Start, End batch.Offset
	Records    []Record
}

// History is the record of one partition. It is safe for concurrent use. The order of the calls to
// Invoke and Stored is the real-time order that CheckRealTime uses.
type History struct {
	mu           sync.Mutex
	events       uint64
	sends        []send
	reads        []Read
	trimmed      batch.Offset // lower offsets may have been deleted
	contradicted []Example    // one per response that contradicts an earlier one
}

// New returns an empty History.
func New() *History { return &History{} }

// Invoke records that a batch is about to be sent: count values (at least 1) of the producer,
// numbered from first in record order. It must return before the first byte is sent. The outcome is
// unknown until Stored or Rejected is called.
func (h *History) Invoke(producer int32, first int64, count int32) SendID {
	if count < 1 {
		panic(fmt.Sprintf("history: send of %d values", count))
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.events++
	h.sends = append(h.sends, send{producer: producer, first: first, count: count, base: -1, invoked: h.events})
	return SendID(len(h.sends) - 1)
}

// Stored records an acknowledgment with base as the offset of the first record. Call it for
// retries too: a different offset is a violation.
func (h *History) Stored(id SendID, base batch.Offset) {
	h.mu.Lock()
	defer h.mu.Unlock()
	s := &h.sends[id]
	switch s.outcome {
	case unknown:
		h.events++
		s.outcome, s.base, s.ended = stored, base, h.events
	case stored:
		if s.base < 0 {
			s.base = base
		} else if s.base != base {
			h.contradict(s, "was acknowledged at offset %d, its retry at %d", s.base, base)
		}
	case rejected:
		h.contradict(s, "was rejected, then acknowledged at offset %d", base)
	}
}

// Acknowledged records an acknowledgment without an offset. librdkafka reports one for a batch
// whose response was lost, once the next batch is acknowledged.
func (h *History) Acknowledged(id SendID) {
	h.mu.Lock()
	defer h.mu.Unlock()
	s := &h.sends[id]
	switch s.outcome {
	case unknown:
		h.events++
		s.outcome, s.ended = stored, h.events
	case rejected:
		h.contradict(s, "was rejected, then acknowledged")
	}
}

// Rejected records that the send is not stored and never will be. Do not call it for a response
// that leaves the outcome unknown.
func (h *History) Rejected(id SendID) {
	h.mu.Lock()
	defer h.mu.Unlock()
	s := &h.sends[id]
	if s.outcome == stored {
		h.contradict(s, "was acknowledged at offset %d, then rejected", s.base)
		return
	}
	if s.outcome == unknown {
		h.events++
		s.outcome, s.ended = rejected, h.events
	}
}

// MayRepeat records that a retry of the send may have arrived after its producer expired, or under
// a new epoch, so that a second copy is allowed.
func (h *History) MayRepeat(id SendID) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.sends[id].mayRepeat = true
}

// Trim records that all offsets below start are about to be deleted and may be missing from now on.
func (h *History) Trim(start batch.Offset) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.trimmed = max(h.trimmed, start)
}

func (h *History) contradict(s *send, format string, args ...any) {
	h.contradicted = append(h.contradicted, newExample(Contradicted, new(s.value(0)), format, args...))
}

// Read adds one reader's records, which the History then owns. An acknowledged value that is in no
// read and was not trimmed counts as lost, so at least one read must start after the last response
// and cover the whole log.
func (h *History) Read(r Read) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.reads = append(h.reads, r)
}

// Check compares all sends with all reads. It panics if a value was invoked twice, which is a bug
// in the caller.
func (h *History) Check() Result {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.runChecks().result
}

// CheckRealTime is like Check, and also requires that a batch acknowledged before another send
// began precedes it in the log.
func (h *History) CheckRealTime() Result {
	h.mu.Lock()
	defer h.mu.Unlock()
	j := h.runChecks()
	j.checkRealTime()
	return j.result
}

func (h *History) runChecks() *checker {
	j := &checker{sends: slices.Clone(h.sends), trimmed: h.trimmed}
	for _, example := range h.contradicted {
		j.result.add(&j.result.Contradicted, example)
	}
	for _, r := range h.reads {
		j.checkReadOrder(r)
		j.seen = append(j.seen, r.Records...)
	}
	j.checkDivergence()
	j.checkOffsets()
	j.checkOrder()
	return j
}
