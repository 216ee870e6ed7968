package main

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/verify/rawclient"
)

const produceKey = 0

// maxProblems limits the problem messages that are kept.
const maxProblems = 10

// batchKey identifies a batch the way the broker's deduplication does.
type batchKey struct {
	topic     string
	partition int32
	id        batch.ProducerID
	epoch     batch.Epoch
	first     batch.Sequence
	count     int32
}

func (k batchKey) String() string {
	return fmt.Sprintf("%s/%d producer ID %d epoch %d sequence %d count %d", k.topic, k.partition, k.id, k.epoch, k.first, k.count)
}

// keyOf parses the header of an encoded batch.
func keyOf(topic string, partition int32, raw []byte) (k batchKey, crc uint32, err error) {
	if len(raw) < rawclient.BatchHeaderSize {
		return k, 0, fmt.Errorf("batch of only %d bytes", len(raw))
	}
	return batchKey{
		topic:     topic,
		partition: partition,
		id:        batch.ProducerID(binary.BigEndian.Uint64(raw[rawclient.FieldProducerID:])),
		epoch:     batch.Epoch(binary.BigEndian.Uint16(raw[rawclient.FieldProducerEpoch:])),
		first:     batch.Sequence(binary.BigEndian.Uint32(raw[rawclient.FieldBaseSequence:])),
		count:     int32(binary.BigEndian.Uint32(raw[rawclient.FieldCount:])),
	}, binary.BigEndian.Uint32(raw[rawclient.FieldCRC:]), nil
}

// start returns the key of the batch's first sequence number, and end that of the next batch's.
func (k batchKey) start() batchKey {
	k.count = 0
	return k
}

func (k batchKey) end() batchKey {
	k.first, k.count = batch.AddSequence(k.first, k.count), 0
	return k
}

// seenBatch is what the wiretap saw of one batch.
type seenBatch struct {
	crc      uint32
	acks     int          // success responses, whether or not they reached the client
	firstAck uint64       // event number of the first success
	conn     uint64       // connection of the first success
	base     batch.Offset // acknowledged offset, or -1
}

// traffic counts one client's batches.
type traffic struct {
	batches      int // distinct
	resent       int // complete resends
	deduplicated int // resends that were acknowledged again
	early        int // rightly rejected, because the previous batch was lost
	retriable    int // responses with a retriable error
}

// partitionKey identifies a partition in a request and its response, by topic name or, in newer
// versions, by topic ID.
type partitionKey struct {
	topic     string
	topicID   [16]byte
	partition int32
}

// exchange is a request in flight.
type exchange struct {
	client      string
	key         int16
	version     int16
	correlation int32
	sent        uint64                    // event number
	batches     map[partitionKey]batchKey // for produce requests
}

// wiretap sees all traffic through the proxy, including dropped responses. It checks that all
// responses to a batch agree, that no valid batch is rejected, and that the final log matches the
// responses.
type wiretap struct {
	mu             sync.Mutex
	events         uint64                // requests and responses so far
	pending        map[uint64][]exchange // by connection, oldest first
	topics         map[[16]byte]string   // names by topic ID
	batches        map[batchKey]*seenBatch
	ends           map[batchKey]*seenBatch // batches, by batchKey.end
	clients        map[string]*traffic
	problems       []string
	violationCount int // including those not kept in problems
}

func newWiretap() *wiretap {
	return &wiretap{
		pending: make(map[uint64][]exchange),
		topics:  make(map[[16]byte]string),
		batches: make(map[batchKey]*seenBatch),
		ends:    make(map[batchKey]*seenBatch),
		clients: make(map[string]*traffic),
	}
}

func (w *wiretap) problem(format string, args ...any) {
	if w.violationCount++; w.violationCount <= maxProblems {
		w.problems = append(w.problems, fmt.Sprintf(format, args...))
	}
}

// request is called for every request to the broker.
func (w *wiretap) request(conn uint64, frame []byte) {
	w.mu.Lock()
	defer w.mu.Unlock()
	x, body, err := readHeader(frame[4:])
	w.events++
	x.sent = w.events
	if err == nil && x.key == produceKey {
		err = w.produce(&x, body)
	}
	if err != nil {
		w.problem("connection %d: malformed request: %v", conn, err)
	}
	w.pending[conn] = append(w.pending[conn], x)
}

var errTruncated = errors.New("truncated")

// readHeader parses the request header and returns the body.
func readHeader(b []byte) (x exchange, body []byte, err error) {
	if len(b) < 10 {
		return x, nil, errTruncated
	}
	x.key, x.version = int16(binary.BigEndian.Uint16(b)), int16(binary.BigEndian.Uint16(b[2:]))
	x.correlation = int32(binary.BigEndian.Uint32(b[4:]))
	size := max(0, int(int16(binary.BigEndian.Uint16(b[8:])))) // -1 is null
	if b = b[10:]; len(b) < size {
		return x, nil, errTruncated
	}
	x.client, body = string(b[:size]), b[size:]
	req := kmsg.RequestForKey(x.key)
	if req == nil {
		return x, nil, fmt.Errorf("unknown API key %d", x.key)
	}
	req.SetVersion(x.version)
	if !req.IsFlexible() {
		return x, body, nil
	}
	if len(body) < 1 || body[0] != 0 {
		return x, nil, errors.New("tagged fields in the header")
	}
	return x, body[1:], nil
}

func (w *wiretap) produce(x *exchange, body []byte) error {
	req := kmsg.NewPtrProduceRequest()
	req.SetVersion(x.version)
	if err := req.ReadFrom(body); err != nil {
		return fmt.Errorf("decode produce request: %w", err)
	}
	if req.Acks != -1 {
		return fmt.Errorf("produce request with acks %d", req.Acks)
	}
	count := w.traffic(x.client)
	x.batches = make(map[partitionKey]batchKey)
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			k, crc, err := keyOf(cmp.Or(t.Topic, w.topics[t.TopicID]), p.Partition, p.Records)
			if err != nil {
				return err
			}
			if k.id < 0 {
				return fmt.Errorf("batch without a producer ID: %v", k)
			}
			b := w.batches[k]
			switch {
			case b == nil:
				b = &seenBatch{crc: crc, base: -1}
				w.batches[k], w.ends[k.end()] = b, b
				count.batches++
			case b.crc != crc:
				w.problem("%s: %v was resent with different content", x.client, k)
			default:
				count.resent++
			}
			x.batches[partitionKey{t.Topic, t.TopicID, p.Partition}] = k
		}
	}
	return nil
}

func (w *wiretap) traffic(client string) *traffic {
	t := w.clients[client]
	if t == nil {
		t = new(traffic)
		w.clients[client] = t
	}
	return t
}

// response is called for every response from the broker.
func (w *wiretap) response(conn uint64, frame []byte) {
	w.mu.Lock()
	defer w.mu.Unlock()
	waiting := w.pending[conn]
	if len(waiting) == 0 || len(frame) < 8 {
		w.problem("connection %d: response of %d bytes without a request", conn, len(frame))
		return
	}
	w.events++
	x := waiting[0]
	if w.pending[conn] = waiting[1:]; len(waiting) == 1 {
		delete(w.pending, conn)
	}
	if got := int32(binary.BigEndian.Uint32(frame[4:])); got != x.correlation {
		w.problem("connection %d: response has correlation ID %d, want %d", conn, got, x.correlation)
		return
	}
	if x.key == produceKey {
		if err := w.produced(conn, x, frame[8:]); err != nil {
			w.problem("%s: malformed response: %v", x.client, err)
		}
	}
}

// Error codes that a valid batch may get.
const (
	codeNotLeader  = 6
	codeTimedOut   = 7
	codeOutOfOrder = 45
)

func (w *wiretap) produced(conn uint64, x exchange, body []byte) error {
	resp := kmsg.NewPtrProduceResponse()
	resp.SetVersion(x.version)
	if resp.IsFlexible() {
		if len(body) < 1 || body[0] != 0 {
			return errors.New("tagged fields in the header")
		}
		body = body[1:]
	}
	if err := resp.ReadFrom(body); err != nil {
		return err
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			key := partitionKey{t.Topic, t.TopicID, p.Partition}
			k, asked := x.batches[key]
			if !asked {
				return fmt.Errorf("partition %d was not requested", p.Partition)
			}
			delete(x.batches, key)
			if b := w.batches[k]; b != nil { // nil if the round was already checked
				w.checkResult(conn, x, k, b, p)
			}
		}
	}
	if len(x.batches) != 0 {
		return fmt.Errorf("%d partitions have no response", len(x.batches))
	}
	return nil
}

// checkResult checks and records the broker's response to one batch.
func (w *wiretap) checkResult(conn uint64, x exchange, k batchKey, b *seenBatch, p kmsg.ProduceResponseTopicPartition) {
	count := w.traffic(x.client)
	switch {
	case p.ErrorCode == codeNotLeader, p.ErrorCode == codeTimedOut:
		count.retriable++
	case p.ErrorCode == codeOutOfOrder && w.predecessorMissing(conn, x, k, b):
		count.early++
	case p.ErrorCode != 0:
		w.problem("%s: batch rejected with code %d after %d acknowledgments: %v", x.client, p.ErrorCode, b.acks, k)
	case b.acks == 0:
		b.acks, b.firstAck, b.conn, b.base = 1, w.events, conn, batch.Offset(p.BaseOffset)
	case b.base != batch.Offset(p.BaseOffset):
		w.problem("%s: batch stored at %d, but its retry got %d: %v", x.client, b.base, p.BaseOffset, k)
	default:
		b.acks++
		count.deduplicated++
	}
}

// predecessorMissing reports whether the previous batch may have been missing when this one reached
// the broker. It was not missing if it was acknowledged before this one was sent, or earlier on the
// same connection. franz-go does send a batch whose predecessor was lost: after a reconnect it
// sends its prepared requests before it retries the lost ones, and ignores the rejection.
func (w *wiretap) predecessorMissing(conn uint64, x exchange, k batchKey, b *seenBatch) bool {
	if b.acks > 0 || k.first == 0 {
		return false
	}
	before := w.ends[k.start()]
	return before == nil || before.acks == 0 || before.firstAck > x.sent && before.conn != conn
}

// addTopic registers a topic's name. Call it before anything is produced to the topic.
func (w *wiretap) addTopic(topic rawclient.Topic) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.topics[topic.ID] = topic.Name
}

// checkLog compares a partition's log with the requests and responses seen, and then discards
// those.
func (w *wiretap) checkLog(topic string, partition int32, log []rawclient.Batch) {
	w.mu.Lock()
	defer w.mu.Unlock()
	type producer struct {
		epoch batch.Epoch
		next  int64
	}
	producers := make(map[batch.ProducerID]producer)
	stored := make(map[batchKey]bool)
	for _, l := range log {
		k, crc, err := keyOf(topic, partition, l.Raw)
		if err != nil {
			w.problem("offset %d: %v", l.BaseOffset, err)
			continue
		}
		if stored[k] {
			w.problem("offset %d: stored twice: %v", l.BaseOffset, k)
		}
		stored[k] = true
		switch b := w.batches[k]; {
		case b == nil:
			w.problem("offset %d: never sent: %v", l.BaseOffset, k)
		case b.crc != crc:
			w.problem("offset %d: content differs from the request: %v", l.BaseOffset, k)
		case b.acks > 0 && b.base != l.BaseOffset:
			w.problem("offset %d: acknowledged at %d: %v", l.BaseOffset, b.base, k)
		}
		last, known := producers[k.id]
		if next := last.next & (1<<31 - 1); known && k.epoch == last.epoch && int64(k.first) != next {
			w.problem("offset %d: want sequence %d: %v", l.BaseOffset, next, k)
		}
		if (!known || k.epoch != last.epoch) && k.first != 0 || known && k.epoch < last.epoch {
			w.problem("offset %d: invalid start of an epoch: %v", l.BaseOffset, k)
		}
		producers[k.id] = producer{epoch: k.epoch, next: int64(k.first) + int64(k.count)}
	}
	for k, b := range w.batches {
		if k.topic != topic || k.partition != partition {
			continue
		}
		if b.acks > 0 && !stored[k] {
			w.problem("acknowledged at offset %d but not in the log: %v", b.base, k)
		}
		delete(w.batches, k)
		delete(w.ends, k.end())
	}
}
