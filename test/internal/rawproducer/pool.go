// Package rawproducer is the idempotent producer of the chaos tests. Unlike a client library, it
// hides nothing: it resends every batch with an unknown outcome byte for byte and in order, and it
// checks every response.
//
// These are violations:
//
//  1. An error code that Config does not list as retriable.
//  2. OUT_OF_ORDER_SEQUENCE_NUMBER, unless an earlier batch for the partition failed on the same
//     connection.
//  3. A retry that is acknowledged at a different offset than the original.
//  4. A malformed produce response.
//  5. A producer ID that is issued twice, is negative or has a nonzero epoch.
//
// Every send and acknowledgment is also recorded in the partition's history. Producer.Run
// generates continuous load. A test that sets its own pace uses Next, SendUnacked and VerifyAcked.
// A test without a harness uses Serial.
package rawproducer

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/harness"
)

// Config describes the batches to send and the responses that the broker may give.
type Config struct {
	// MaxPayload limits the random part of a record's size, in bytes.
	MaxPayload int
	// One batch in LargeOneIn (0: none) holds a single record of up to MaxLargePayload bytes.
	LargeOneIn, MaxLargePayload int
	// ProduceTimeout is the timeout sent in produce requests. 0 keeps rawclient's default.
	ProduceTimeout time.Duration

	// Rejected lists the retriable codes which guarantee that the batch was not appended.
	Rejected []int16
	// Indeterminate lists the retriable codes that leave the outcome unknown.
	Indeterminate []int16
	// StrictPipeline adds two rules for batches in flight together: none may succeed after a
	// rejected one, and an indeterminate response does not excuse a sequence gap.
	StrictPipeline bool
	// Expiry is the minimum time for which a partition keeps producer state. A retry that is
	// acknowledged later may be a duplicate and is not checked. 0 means that state never expires.
	Expiry time.Duration
	// OnUnexpected, if set, receives the error codes that would otherwise be violations. It reports
	// whether to retry the batch; if not, the producer starts over under a new identity.
	OnUnexpected func(b *Batch, code int16) (retry bool)

	// Load is only needed by Producer.Run.
	Load Load
}

// Load configures Producer.Run.
type Load struct {
	// Nodes is the cluster size, and Dial returns the dialer of a node, numbered from 0.
	Nodes int
	Dial  func(node int) harness.Dialer

	// Each producer sends bursts of Burst batches, on average one batch per Interval (0: no limit).
	Burst    int
	Interval time.Duration
	// CatchUp makes a producer send the bursts that it missed during an outage.
	CatchUp bool

	// After one batch in DropOneIn the producer closes its connection with responses outstanding.
	DropOneIn int
	// One batch in DuplicateOneIn is also sent to a random node while the original is in flight.
	DuplicateOneIn int
	// One batch in AbandonOneIn (0: none) is not retried after its only attempt was rejected.
	AbandonOneIn int
}

// Stats counts over all producers of a Pool.
type Stats struct {
	Batches, Records atomic.Int64 // acknowledged
	Resent           atomic.Int64
	Retriable        atomic.Int64 // responses with a retriable code
	Gaps             atomic.Int64 // sequence errors explained by an earlier failure
	Abandoned        atomic.Int64
	Late             atomic.Int64 // retries that completed after Config.Expiry
}

// Pool is the state that the producers of one test share. It is safe for concurrent use.
type Pool struct {
	Stats
	// Generation is incremented by the test after each fault. Every running producer then resends
	// its recent batches, requests a producer ID, and sends the generation to CaughtUp once.
	Generation atomic.Int64
	CaughtUp   chan int64

	h   *harness.Harness
	cfg Config

	mu  sync.Mutex
	ids map[batch.ProducerID]struct{} // every ID issued so far
}

// NewPool returns a Pool that reports violations to h.
func NewPool(h *harness.Harness, cfg Config) *Pool {
	return &Pool{h: h, cfg: cfg, CaughtUp: make(chan int64, 1024), ids: make(map[batch.ProducerID]struct{})}
}

// InitProducerID requests a producer ID and checks it. Any error code other than
// COORDINATOR_LOAD_IN_PROGRESS is a violation. It returns -1 with an error.
func (p *Pool) InitProducerID(conn *rawclient.Client) (batch.ProducerID, batch.Epoch, error) {
	id, epoch, err := conn.InitProducerID()
	if code, ok := errors.AsType[*rawclient.CodeError](err); ok && code.Code != harness.CodeCoordinatorLoading {
		p.h.Violate("%v", err)
	}
	if err == nil {
		p.CheckID(id, epoch)
	}
	return id, epoch, err
}

// CheckID records a newly issued producer ID and reports a violation if it is reused or invalid.
func (p *Pool) CheckID(id batch.ProducerID, epoch batch.Epoch) {
	p.mu.Lock()
	_, reused := p.ids[id]
	p.ids[id] = struct{}{}
	p.mu.Unlock()
	if reused {
		p.h.Violate("producer ID %d was issued twice", id)
	}
	if id < 0 || epoch != 0 {
		p.h.Violate("producer ID %d was issued with epoch %d", id, epoch)
	}
}

// IDs returns the number of producer IDs issued so far.
func (p *Pool) IDs() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.ids)
}
