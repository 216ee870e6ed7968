package sharefetch

import (
	"sync"

	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharequeue"
)

// event is what a partition tells a request.
type event struct {
	kind      eventKind
	partition *partition
	// offer is set for offered. With a turn, claim is the number of records that the request may
	// acquire in it.
	offer sharequeue.Offer
	claim int
	// acquired is set for delivered, and err for delivered and acknowledged.
	acquired []share.Acquired
	err      error
}

type eventKind uint8

const (
	offered eventKind = iota
	// declined means that the partition has offered a turn when the request wanted no more records.
	declined
	delivered
	acknowledged
)

// inbox takes events from the goroutines of the partitions to one request. Partitions can keep it
// long after the request, so it refers to nothing else.
type inbox struct {
	wake chan struct{}

	mu     sync.Mutex
	events []event
	// wanted is the number of records that no turn has claimed.
	wanted int
	closed bool
}

func newInbox() *inbox { return &inbox{wake: make(chan struct{}, 1)} }

// offer implements sharequeue.Fetch.Offer. It declines a turn at once, so that the next member gets
// the turn without waiting for this request's goroutine.
func (b *inbox) offer(p *partition, o sharequeue.Offer) bool {
	b.mu.Lock()
	defer b.mu.Unlock()

	claim := int(min(o.Turn.Len(), int64(b.wanted)))
	if claim == 0 && o.Turn.Len() > 0 {
		b.add(event{kind: declined, partition: p})
		return false
	}

	b.wanted -= claim
	return b.add(event{kind: offered, partition: p, offer: o, claim: claim})
}

// put adds an event, and returns false if the request has ended.
func (b *inbox) put(e event) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.add(e)
}

func (b *inbox) add(e event) bool {
	if b.closed {
		return false
	}

	b.events = append(b.events, e)
	if e.kind != declined { // which matters only after another event has freed a claim
		workqueue.Signal(b.wake)
	}
	return true
}

// take returns the new events, and reuses spare for later ones.
func (b *inbox) take(spare []event) []event {
	b.mu.Lock()
	defer b.mu.Unlock()

	events := b.events
	b.events = spare[:0]
	return events
}

// close returns the last events, and rejects all later ones.
func (b *inbox) close() []event {
	b.mu.Lock()
	defer b.mu.Unlock()

	events := b.events
	b.events = nil
	b.closed = true
	return events
}

// want adds to the number of records that turns may claim.
func (b *inbox) want(records int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.wanted += records
}

func (b *inbox) wantNone() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.wanted = 0
}

func (b *inbox) wantsMore() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.wanted > 0
}
