package producer

import (
	"errors"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// producerID is an idempotent producer's ID and epoch.
type producerID struct {
	id    int64
	epoch int16
}

var noProducerID = producerID{id: unknown, epoch: unknown}

// next returns the ID with its next epoch, or noProducerID if there is none.
func (id producerID) next() producerID {
	if id == noProducerID || id.epoch == math.MaxInt16 {
		return noProducerID
	}
	return producerID{id: id.id, epoch: id.epoch + 1}
}

// flow says how many batches of a partition may be in flight.
type flow int

const (
	// probing sends only the first batch, and only once no other is in flight. A broker that does not
	// know the producer may accept any sequence, so a second batch could overtake a rejected one.
	probing flow = iota
	// pipelining follows a success at the current leader.
	pipelining
)

// partition keeps the batches of one partition in order, and decides which to send and which have
// failed. It has no clock, goroutine or I/O, so the sender sets its backoff. The producer's mutex
// guards it.
//
// Invariants:
//
//  1. A batch keeps its producer ID and sequence in all attempts, so the broker recognizes a retry.
//  2. Only the first max.in.flight.requests.per.connection batches are sent, so that a retry is still
//     among the five batches that the broker remembers.
//  3. After a failure, the sequences start again under another producer ID or epoch. Otherwise the
//     broker could take a new batch for the retry of a failed one.
//  4. Results leave in the order of the batches.
type partition struct {
	topic *topic
	index int32

	leader      int32 // or unknown
	leaderEpoch int32 // unknown after an error, so that any metadata replaces the leader
	flow        flow
	retryAt     time.Time
	problem     error // why the first batch is being retried, or nil

	id       producerID     // noProducerID until the first attempt, and after a failure
	sequence batch.Sequence // of the next new batch
	batches  []*recordBatch // oldest first
}

func newPartition(t *topic, index int32) *partition {
	return &partition{topic: t, index: index, leader: unknown, leaderEpoch: unknown, id: noProducerID}
}

// setLeader takes a broker's word for who leads. Another leader need not wait for the backoff.
func (p *partition) setLeader(leader, epoch int32) {
	// Epochs can go back, as after a restore. A failed attempt then resets leaderEpoch, but a partition
	// without a leader makes none.
	if epoch < p.leaderEpoch && p.leader != unknown {
		return
	}

	if leader != p.leader {
		p.flow = probing
		p.retryAt = time.Time{}
	}
	p.leader = leader
	p.leaderEpoch = epoch
}

// next returns the batch that may be sent next, or nil.
func (p *partition) next(inFlightMax int) *recordBatch {
	window := p.batches[:min(len(p.batches), inFlightMax)]

	if p.flow == probing {
		for _, b := range window {
			if b.state == batchTaken || b.state == batchWritten {
				return nil
			}
		}
		window = window[:min(len(window), 1)]
	}

	for i, b := range window {
		switch {
		case b.failure != nil, i > 0 && p.isOversized(b):
			return nil
		case b.state == batchOpen, b.state == batchQueued:
			return b
		case p.isOversized(b):
			return nil
		}
	}
	return nil
}

// isOversized reports whether a batch is a single record above max.message.bytes. It is sent because
// that limit applies after compression, and is alone in flight so that it can fail alone.
func (p *partition) isOversized(b *recordBatch) bool {
	return len(b.data) > p.topic.bytesMax
}

// take notes that the result of next is in a request. current is the producer's newest ID, which is
// noProducerID without idempotence.
func (p *partition) take(b *recordBatch, current producerID) {
	b.state = batchTaken

	if p.id == noProducerID {
		p.id = current
		p.sequence = 0
	}
	if b.id == noProducerID && p.id != noProducerID {
		b.id = p.id
		b.sequence = p.sequence
		p.sequence = batch.AddSequence(p.sequence, int32(len(b.sends)))
	}
}

// verdict is what follows from the end of an attempt.
type verdict int

const (
	verdictNone      verdict = iota // the caller has nothing to do
	verdictRetry                    // the batch is sent again, after a backoff
	verdictFailAll                  // the caller must fail all batches with the response's error
	verdictFailFirst                // the caller must fail only this batch
)

// endAttempt takes the response of broker node for a batch that is taken or written. The attempts of
// a partition must end in their order, and popFinished must be called after each.
func (p *partition) endAttempt(b *recordBatch, node int32, r response) verdict {
	isFirst := b == p.batches[0]
	b.state = batchQueued
	b.mayBeStored = b.mayBeStored || !r.notStored
	if b.failure != nil {
		return verdictNone
	}

	b.response = r
	if r.err == nil {
		b.state = batchStored
		if isFirst && node == p.leader {
			p.flow = pipelining
			p.problem = nil
		}
		return verdictNone
	}

	p.flow = probing
	knewConflicts := b.conflicts != nil
	if r.rejectsConflicts {
		b.conflicts = r.outcomes
	}

	// A batch behind one that is to be retried is out of sequence, so its error says nothing about it.
	if !isFirst {
		if !r.notStored {
			b.failures++
		}
		return verdictNone
	}

	b.failures++
	switch {
	case r.rejectsConflicts && !knewConflicts: // the broker expects the batch again at once
		return verdictNone
	case r.rejectsConflicts: // p.problem stays unset, because conflicts explain no later failure
		return verdictRetry
	case r.retriable:
		p.problem = r.err
		return verdictRetry
	case p.isOversized(b) && (errors.Is(r.err, kerr.MessageTooLarge) || errors.Is(r.err, kerr.RecordListTooLarge)):
		return verdictFailFirst
	}
	return verdictFailAll
}

// fail fails the first count batches, except those that have failed before. No later batch may have
// been sent. It returns the producer ID and epoch that the partition must not use again.
//
// Say that batches A and B are in flight, C is queued, and the broker rejects A. A and C are not stored.
// B is out of sequence, but a broker that has expired the producer accepts any sequence. So B keeps
// waiting for its response, which decides whether it is in doubt.
func (p *partition) fail(count int, cause error) (spent producerID) {
	for _, b := range p.batches[:count] {
		if b.failure == nil {
			b.failure = cause
		}
		if b.state != batchWritten {
			b.state = batchAbandoned
		}
	}

	spent = p.id
	p.id = noProducerID
	p.flow = probing
	p.retryAt = time.Time{}
	p.problem = nil
	return spent
}

// abandon stops waiting for the responses of the failed batches, which puts them in doubt.
func (p *partition) abandon() {
	for _, b := range p.batches {
		if b.failure != nil && b.state == batchWritten {
			b.state = batchAbandoned
			b.mayBeStored = true
		}
	}
}

// popFinished removes and returns the first batch if its result is final, and otherwise returns nil.
func (p *partition) popFinished() *recordBatch {
	if len(p.batches) == 0 {
		return nil
	}

	b := p.batches[0]
	if b.state != batchStored && (b.failure == nil || b.state == batchWritten) {
		return nil
	}
	p.batches[0] = nil
	p.batches = p.batches[1:]
	return b
}
