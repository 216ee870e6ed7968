package rawproducer

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/harness"
)

const (
	// Window is the number of batches per producer that a partition can deduplicate, and so the
	// limit on batches in flight.
	Window = 5
	// NameStep is added to a producer's name in the history when it starts over. Its unacknowledged
	// batches may still be stored later, which must not count as reordering.
	NameStep = 10_000

	maxRecords = 8 // per batch
)

// Batch is a record batch that has been recorded in its partition's history.
type Batch struct {
	// Attempts is the number of times that the batch was sent.
	Attempts int

	stream  *stream
	name    int32
	id      batch.ProducerID
	epoch   batch.Epoch
	bytes   []byte
	count   int32
	send    history.SendID
	created time.Time    // just before the first attempt
	base    batch.Offset // -1 until acknowledged
	// retrying is set while a retry has no response.
	retrying bool
}

// Acked reports whether the broker has acknowledged the batch.
func (b *Batch) Acked() bool { return b.base != -1 }

// String identifies the batch's producer and partition.
func (b *Batch) String() string {
	return fmt.Sprintf("producer %d (ID %d epoch %d), %v", b.name, b.id, b.epoch, b.stream.Partition)
}

// stream is the state of one producer ID and epoch on one partition.
type stream struct {
	*harness.Partition
	next   batch.Sequence
	recent []*Batch // the last Window batches, oldest first
	// touched is a lower bound on the time of the last append. The partition keeps the producer's
	// state for at least Config.Expiry from then on.
	touched time.Time
}

// Producer is one idempotent producer. It belongs to one goroutine, except for VerifyAcked.
type Producer struct {
	// OnResponse, if set, is called for each success and each code that Config lists as retriable.
	OnResponse func(kind Attempt, code int16)

	pool    *Pool
	rng     *rand.Rand
	name    int32            // in the history
	id      batch.ProducerID // -1 if there is none
	epoch   batch.Epoch
	number  int64 // of the next value
	streams []*stream
	// mustRenew is set when the outcome of a batch of this ID can no longer be determined.
	mustRenew bool

	// mu guards writes to stream.recent and Batch.base against VerifyAcked.
	mu sync.Mutex

	batches  int       // created so far
	due      time.Time // of the next burst
	reported int64     // the last generation sent to Pool.CaughtUp
}

// New returns a producer for the partitions that has no producer ID yet. name identifies its values
// in the histories.
func (p *Pool) New(name int32, rng *rand.Rand, partitions ...*harness.Partition) *Producer {
	producer := &Producer{pool: p, rng: rng, name: name, id: -1}
	for _, partition := range partitions {
		producer.streams = append(producer.streams, &stream{Partition: partition})
	}
	return producer
}

// Name returns the producer's current name in the histories.
func (p *Producer) Name() int32 { return p.name }

// HasID reports whether the producer has a producer ID.
func (p *Producer) HasID() bool { return p.id != -1 }

// Begin switches to another producer ID or epoch. Earlier batches are never sent again.
func (p *Producer) Begin(id batch.ProducerID, epoch batch.Epoch) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.id, p.epoch, p.mustRenew = id, epoch, false
	for _, s := range p.streams {
		s.next, s.recent, s.touched = 0, nil, time.Time{}
	}
}

// startOver drops the producer ID and takes a new name. Unknown outcomes stay unknown.
func (p *Producer) startOver() {
	p.Begin(-1, -1)
	p.name += NameStep
}

// Next creates the next batch for the producer's i-th partition and records it in the history. At
// most Window batches may be unacknowledged.
func (p *Producer) Next(i int) *Batch {
	cfg, s := &p.pool.cfg, p.streams[i]
	count, size := 1+p.rng.Int32N(maxRecords), history.MinPayloadSize+p.rng.IntN(cfg.MaxPayload)
	if p.oneIn(cfg.LargeOneIn) {
		count, size = 1, p.rng.IntN(cfg.MaxLargePayload)
	}
	records := make([][]byte, count)
	for i := range records {
		records[i] = history.AppendPayload(nil, history.Value{Producer: p.name, Number: p.number + int64(i)}, size)
	}
	b := &Batch{
		stream: s, name: p.name, id: p.id, epoch: p.epoch, count: count, base: -1, created: time.Now(),
		bytes: rawclient.Idempotent(p.id, p.epoch, s.next, records...).Bytes(),
		send:  s.History.Invoke(p.name, p.number, count),
	}
	p.number += int64(count)
	p.batches++
	s.next = batch.Sequence((int64(s.next) + int64(count)) % (1 << 31))

	p.mu.Lock()
	defer p.mu.Unlock()
	if len(s.recent) == 0 {
		s.touched = b.created
	}
	if s.recent = append(s.recent, b); len(s.recent) > Window {
		s.recent = s.recent[1:]
	}
	return b
}

// oneIn returns true with probability 1/n, and never for n = 0.
func (p *Producer) oneIn(n int) bool { return n > 0 && p.rng.IntN(n) == 0 }

// Unacked returns the batches that still need an acknowledgment, in order per partition.
func (p *Producer) Unacked() []*Batch { return p.recentBatches(false) }

func (p *Producer) recentBatches(acked bool) []*Batch {
	p.mu.Lock()
	defer p.mu.Unlock()
	var batches []*Batch
	for _, s := range p.streams {
		batches = append(batches, s.recent...)
	}
	return slices.DeleteFunc(batches, func(b *Batch) bool { return b.Acked() != acked })
}

// SendUnacked pipelines all unacknowledged batches and checks the responses. It returns ErrRetry if
// some of them must be sent again.
func (p *Producer) SendUnacked(conn *rawclient.Client) error { return p.resend(conn, p.Unacked()) }

// Confirm resends the recent batches of every partition twice. The first pass resolves unknown
// outcomes, and the second requires the original offset for every batch. Partitions on which the
// producer may have expired are skipped.
func (p *Producer) Confirm(conn *rawclient.Client) error {
	for range 2 {
		for _, s := range p.streams {
			p.dropIfExpired(s)
			p.pool.Resent.Add(int64(len(s.recent)))
			if err := p.resend(conn, s.recent); err != nil {
				return err
			}
		}
	}
	return nil
}

// VerifyAcked resends the acknowledged batches that are still in the deduplication window. Any
// response but the original offset is a violation, even a retriable error. It may run concurrently
// with the producer's own goroutine, on another connection.
func (p *Producer) VerifyAcked(conn *rawclient.Client) error {
	acked := p.recentBatches(true)
	if err := conn.SendAll(p.requests(acked...)...); err != nil {
		return err
	}
	for _, b := range acked {
		result, err := rawtest.ReceiveProduce(conn)
		if err != nil {
			return fmt.Errorf("%v: retry of the batch at offset %d: %w", b, b.base, err)
		}
		if result.Code != 0 || result.Base != b.base {
			p.pool.h.Violate("%v: retry of the batch at offset %d got error code %d %s and offset %d",
				b, b.base, result.Code, result.Text, result.Base)
			continue
		}
		b.stream.History.Stored(b.send, result.Base)
	}
	return nil
}

func (p *Producer) resend(conn *rawclient.Client, batches []*Batch) error {
	for _, b := range batches {
		b.Attempts++
		b.retrying = true
	}
	if err := conn.SendAll(p.requests(batches...)...); err != nil {
		return err
	}
	return p.receiveAll(conn, batches, Retry, failures{})
}

func (p *Producer) requests(batches ...*Batch) []kmsg.Request {
	var reqs []kmsg.Request
	for _, b := range batches {
		reqs = append(reqs, produceRequest(b.stream.Topic, b.stream.Index, b.bytes, p.pool.cfg.ProduceTimeout))
	}
	return reqs
}

func produceRequest(topic rawclient.Topic, partition int32, raw []byte, timeout time.Duration) kmsg.Request {
	req := rawclient.ProduceRequest(rawclient.ProduceVersion, topic, partition, raw)
	if timeout > 0 {
		req.TimeoutMillis = int32(timeout.Milliseconds())
	}
	return req
}

// mayHaveExpired reports whether the partition is allowed to have expired the producer by now.
func (p *Producer) mayHaveExpired(s *stream) bool {
	expiry := p.pool.cfg.Expiry
	return expiry > 0 && time.Since(s.touched) >= expiry
}

// dropIfExpired discards the recent batches once a retry could be stored a second time. A retry
// that never got its response may already have been.
func (p *Producer) dropIfExpired(s *stream) {
	if !p.mayHaveExpired(s) {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, b := range s.recent {
		p.mustRenew = p.mustRenew || !b.Acked()
		if b.retrying {
			s.History.MayRepeat(b.send)
		}
	}
	s.recent = nil
}
