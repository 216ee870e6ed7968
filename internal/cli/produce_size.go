package cli

import (
	"fmt"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kgo"
)

// lengthPrefixBytes precede a batch in a request. The client's limit counts them, the topic's does
// not.
const lengthPrefixBytes = 4

// sizeLimit limits the batchBytes of a record plus overhead.
type sizeLimit struct {
	name            string
	bytes, overhead int
}

func (l sizeLimit) batchBytesMax() int { return l.bytes - l.overhead }

// sizeLimits holds the size limits of one Produce call.
type sizeLimits struct {
	record sizeLimit // the tightest limit of a record
	topic  int       // size up to which the topic accepts any batch
	// batch is the limit of the current client, whose goroutines read it.
	batch atomic.Int64
	// unflushed counts the bytes sent since the last flush, while batch exceeds topic.
	unflushed int
}

// requestOverhead returns the bytes that franz-go reserves for a request around one batch.
func requestOverhead(clientID, topic string) int {
	const fixed, topicIDBytes = 41, 16
	return fixed + len(clientID) + max(len(topic), topicIDBytes)
}

// set derives the limits. topicMax is the topic's max.message.bytes, or negative if unknown.
func (l *sizeLimits) set(p *ProducerProperties, topic string, topicMax int) {
	l.record = sizeLimit{"max.request.size", int(p.requestBytes), requestOverhead(p.clientID, topic)}
	tighten := func(limit sizeLimit) {
		if limit.batchBytesMax() < l.record.batchBytesMax() {
			l.record = limit
		}
	}
	tighten(sizeLimit{"buffer.memory", p.bufferBytes, 0}) // as in Kafka
	l.topic = topicMax
	if topicMax < 0 {
		l.topic = max(maxMessageBytes, p.batchBytes)
	} else if p.codec == kgo.NoCompression() { // the topic's limit applies after compression
		tighten(sizeLimit{"max.message.bytes of topic " + topic, topicMax, -lengthPrefixBytes})
	}
	batch := min(l.topic, int(p.requestBytes))
	if p.batchBytesGiven {
		batch = min(batch, max(p.batchBytes, batchBytesMin))
	}
	l.batch.Store(int64(batch))
}

// makeRoom prepares the client for a record of the given batchBytes.
//
// franz-go has one fixed limit for batches and records, whereas batch.size is only a hint. At the
// first record above it, the producer waits for all earlier records, which keeps the order, and
// continues with a client that takes any valid record.
func (p *producer) makeRoom(size int) error {
	l := &p.limits
	batch := int(l.batch.Load())
	l.unflushed += size
	// A client whose limit is above the topic's must not get enough records to fill such a batch.
	if size <= batch && (batch <= l.topic || l.unflushed <= l.topic) {
		return nil
	}
	l.unflushed = size
	if p.client.Flush(p.abort) != nil || p.failed.Load() {
		return errDelivery
	}
	if size <= batch {
		return nil
	}
	l.batch.Store(int64(l.record.batchBytesMax()))
	client, err := kgo.NewClient(p.client.Opts()...)
	if err != nil {
		return fmt.Errorf("create client: %w", err)
	}
	p.client = client
	return nil
}

// batchBytes returns the size of a batch that holds only r, including its length prefix.
func batchBytes(r *kgo.Record) int {
	const header, fixed = lengthPrefixBytes + 61, 1 + 1 + 1 // attributes, timestamp delta, offset delta
	field := func(length int) int { return kbin.VarintLen(int32(length)) + length }
	bytes := fixed + field(len(r.Key)) + field(len(r.Value)) + kbin.VarintLen(int32(len(r.Headers)))
	for _, h := range r.Headers {
		bytes += field(len(h.Key)) + field(len(h.Value))
	}
	return header + field(bytes)
}
