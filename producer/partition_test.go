package producer

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// modelLog is a partition with Kafka's rules for idempotent producers. Every batch has one record.
type modelLog struct {
	stored    []uint64 // the numbers of the batches
	producers map[int64]*modelProducer
}

type modelProducer struct {
	epoch  int16
	next   batch.Sequence
	window map[batch.Sequence]int // the offsets of the last five batches
}

// append returns the offset of a batch or of its original.
func (l *modelLog) append(b *recordBatch) (int, *kerr.Error) {
	p := l.producers[b.id.id]
	switch {
	case p == nil, b.id.epoch > p.epoch && b.sequence == 0:
		p = &modelProducer{epoch: b.id.epoch, next: b.sequence, window: map[batch.Sequence]int{}}
		l.producers[b.id.id] = p
	case b.id.epoch < p.epoch:
		return 0, kerr.InvalidProducerEpoch
	case b.id.epoch > p.epoch:
		return 0, kerr.OutOfOrderSequenceNumber
	}

	if offset, known := p.window[b.sequence]; known {
		return offset, nil
	}
	if b.sequence != p.next {
		return 0, kerr.OutOfOrderSequenceNumber
	}

	p.window[b.sequence] = len(l.stored)
	delete(p.window, b.sequence-5)
	p.next++
	l.stored = append(l.stored, b.number)
	return len(l.stored) - 1, nil
}

// partitionRun drives the sender's decisions for one partition, in place of its requests and its timer.
type partitionRun struct {
	random    *rand.Rand
	lossless  bool // there are only faults that a retry overcomes
	sender    *sender
	partition *partition
	log       modelLog

	inFlight []*recordBatch
	sentTo   []int32
	delayed  []*recordBatch // attempts that the broker gets after the producer has given up on them
	finished []*recordBatch
}

func newPartitionRun(t *testing.T, seed uint64) *partitionRun {
	r := &partitionRun{random: rand.New(rand.NewPCG(seed, 0)), lossless: seed%2 == 0}
	r.log.producers = map[int64]*modelProducer{}
	r.partition = newPartition(&topic{name: "t", bytesMax: math.MaxInt}, 0)
	r.partition.setLeader(1, 0)

	config := producerconfig.Default()
	config.DeliveryTimeout = time.Hour
	if !r.lossless {
		config.Retries = 1 + r.random.IntN(4)
	}
	r.sender = &sender{
		config: config, options: new(producerconfig.Options), id: noProducerID,
		backoff: func(int) time.Duration { return 0 },
		finish:  func(b *recordBatch) { r.finished = append(r.finished, b) },
		timer:   time.AfterFunc(time.Hour, func() {}),
	}
	t.Cleanup(func() { r.sender.timer.Stop() })
	return r
}

func (r *partitionRun) step() {
	s, p, now := r.sender, r.partition, time.Now()

	switch n := r.random.IntN(100); {
	case n < 20:
		s.add(p, new(encodableRecord), send{})
		p.batches[len(p.batches)-1].state = batchQueued
	case n < 65:
		r.sendNext()
	case n < 95:
		r.respond(r.random.IntN(4) == 0)
	case n < 97:
		p.setLeader(1+r.random.Int32N(2), p.leaderEpoch+1)
	case n < 99 && len(r.delayed) > 0:
		_, _ = r.log.append(r.delayed[0]) // nobody awaits the response
		r.delayed = r.delayed[1:]
	case n == 99 && !r.lossless:
		now = now.Add(2 * s.config.DeliveryTimeout)
	}
	s.advance(p, now)
}

func (r *partitionRun) sendNext() {
	s, p := r.sender, r.partition
	if s.id == noProducerID {
		s.id = producerID{id: r.random.Int64(), epoch: math.MaxInt16 - 2}
	}

	if b := p.next(s.config.InFlight); b != nil {
		p.take(b, s.id)
		b.state = batchWritten
		r.inFlight = append(r.inFlight, b)
		r.sentTo = append(r.sentTo, p.leader)
	}
}

// respond ends the oldest attempt.
func (r *partitionRun) respond(withFault bool) {
	if len(r.inFlight) == 0 {
		return
	}
	b, node := r.inFlight[0], r.sentTo[0]
	r.inFlight, r.sentTo = r.inFlight[1:], r.sentTo[1:]

	var offset int
	var err *kerr.Error
	switch fault := r.random.IntN(5); {
	case !withFault:
		offset, err = r.log.append(b)
	case fault == 0:
		_, _ = r.log.append(b) // the response is lost
		err = kerr.RequestTimedOut
	case fault == 1:
		r.delayed = append(r.delayed, b)
		err = kerr.RequestTimedOut
	case fault == 2 && !r.lossless:
		err = kerr.InvalidTimestamp
	default:
		err = kerr.NotEnoughReplicas
	}

	answer := kmsg.NewProduceResponseTopicPartition()
	answer.BaseOffset = int64(offset)
	if err != nil {
		answer.ErrorCode = err.Code
	}
	if b.state != batchAbandoned {
		r.sender.endAttempt(b, node, newResponse(&answer))
	}
}

func (r *partitionRun) drain() {
	for len(r.partition.batches) > 0 {
		r.sendNext()
		r.respond(false)
		r.sender.advance(r.partition, time.Now())
	}
	for _, b := range slices.Concat(r.inFlight, r.delayed) {
		_, _ = r.log.append(b)
	}
}

// Whatever happens to the attempts, no batch is stored twice, every result is true, and only a fatal
// error, a timeout or the number of retries fails a batch.
func TestPartitionKeepsItsPromisesUnderAnyResponses(t *testing.T) {
	t.Parallel()
	var failed, inDoubt int

	for seed := range testsize.Pick[uint64](400, 10_000) {
		r := newPartitionRun(t, seed)
		for range 400 {
			r.step()
		}
		r.drain()

		lastOffset := int64(-1)
		for i, b := range r.finished {
			offset := int64(slices.Index(r.log.stored, b.number))
			switch {
			case b.number != uint64(i+1):
				t.Fatalf("seed %d: result %d is that of batch %d", seed, i+1, b.number)
			case slices.Contains(r.log.stored[offset+1:], b.number):
				t.Fatalf("seed %d: batch %d is stored twice", seed, b.number)
			case b.failure != nil && (r.lossless || offset >= 0 && !b.mayBeStored):
				t.Fatalf("seed %d: batch %d at offset %d has failed with %v, in doubt: %t", seed, b.number, offset, b.failure, b.mayBeStored)
			case b.failure == nil && (offset != b.response.base || offset <= lastOffset):
				t.Fatalf("seed %d: batch %d at offset %d is acknowledged at %d, after %d", seed, b.number, offset, b.response.base, lastOffset)
			case b.failure == nil:
				lastOffset = offset
			case b.mayBeStored:
				inDoubt++
			default:
				failed++
			}
		}
	}

	if failed == 0 || inDoubt == 0 {
		t.Errorf("%d batches are not stored and %d in doubt, want some of both", failed, inDoubt)
	}
}
