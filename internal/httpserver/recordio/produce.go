package recordio

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

// deliveryTimeout covers the failover from a frozen leader several times.
const deliveryTimeout = 10 * time.Second

// attemptTimeout limits one attempt, so that a frozen leader's successor is asked in time. A leader
// that is only slow loses nothing: the next attempt waits for the same entry.
const attemptTimeout = 3 * time.Second

// The values of dedup.by with which a client can name the idempotency key.
const byHeader, byKey = "header", "key"

// Errors of Produce. Only ErrOutcomeUnknown means that the record may be stored.
var (
	ErrOutcomeUnknown = errors.New("the record may or may not be stored")
	// ErrNotStored is retriable.
	ErrNotStored   = errors.New("the record was not stored")
	ErrKeyIgnored  = errors.New("the topic would ignore the idempotency key")
	ErrKeyConflict = errors.New("the idempotency key was used with another record key or value")
)

// Record is a record to produce.
type Record struct {
	Topic string
	// Partition, if nil, is chosen as in Java's client by Key, or else by the idempotency key, also
	// if that is in Headers.
	Partition      *int32
	Key, Value     []byte // nil for null
	Headers        []kgo.RecordHeader
	IdempotencyKey string // empty for none
}

// Stored says where a record is.
type Stored struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	// Offset is the original's for a duplicate. It is nil if the partition no longer knows it.
	Offset *int64 `json:"offset"`
	// Duplicate means that the partition had the record's idempotency key from another call.
	Duplicate bool `json:"duplicate"`
}

// delivery is one call of Produce.
type delivery struct {
	store  *Store
	caller *Caller
	record *Record
	began  time.Time
	// producer and to are chosen once. They change only while no copy of the batch can be stored.
	producer *producer
	to       partitionID
	// uncertain means that an attempt may have stored the batch, or may yet.
	uncertain bool
}

// Produce stores a record with acks=all, and retries for up to deliveryTimeout. It never creates
// the topic. The error wraps one of this package or else the *kerr.Error of a final rejection.
func (s *Store) Produce(ctx context.Context, caller *Caller, r *Record) (stored *Stored, err error) {
	d := delivery{store: s, caller: caller, record: r, began: s.now()}
	ctx, cancel := context.WithTimeout(ctx, deliveryTimeout)
	defer cancel()
	defer s.stalls.leave(&d)
	defer func() {
		if d.producer != nil {
			s.producers.put(d.producer, err == nil)
		}
	}()
	for {
		if stored, err = d.attempt(ctx); err == nil {
			return stored, nil
		}
		final := isFinal(err)
		switch {
		case !final && d.mayRetry(err) && pause(ctx):
		case d.uncertain:
			return nil, fmt.Errorf("%w: %w", ErrOutcomeUnknown, err)
		case !final:
			return nil, fmt.Errorf("%w: %w", ErrNotStored, err)
		default:
			return nil, err
		}
	}
}

// errProducerLost means that a partition does not accept a producer's ID or sequence, for example
// after an operator has given up records. Another producer can succeed.
var errProducerLost = errors.New("the producer state is lost")

// isFinal reports whether another attempt would fail in the same way.
func isFinal(err error) bool {
	is := func(target error) bool { return errors.Is(err, target) }
	if slices.ContainsFunc([]error{ErrKeyIgnored, ErrKeyConflict, ErrNoPartition, ErrRecreated, ErrNoTopic}, is) {
		return true
	}
	code, ok := errors.AsType[*kerr.Error](err)
	return ok && !code.Retriable && !is(errProducerLost)
}

// attempt looks up the topic and sends the batch once.
func (d *delivery) attempt(ctx context.Context) (*Stored, error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	r, local := d.record, d.caller.Client.Kafka.SeedBrokers()[0]
	// All nodes must choose the same partition for an idempotency key, and ErrKeyIgnored is final.
	t, err := lookUp(ctx, local, r.Topic, r.IdempotencyKey != "")
	if err != nil {
		return nil, err
	}
	headers, required, err := r.keyed(t)
	if err != nil {
		return nil, err
	}
	if err := d.choosePartition(t, headers); err != nil {
		return nil, err
	}
	if d.store.stalls.sheds(d) {
		return nil, fmt.Errorf("partition %d: %w", d.to.index, errShed)
	}
	if d.producer == nil {
		d.producer = d.store.producers.take(d.caller.Principal)
	}
	if d.producer == nil {
		if d.producer, err = newProducer(ctx, local, d.caller.Principal); err != nil {
			return nil, err
		}
	}
	req := kmsg.NewPtrProduceRequest()
	req.Acks, req.TimeoutMillis = -1, int32(attemptTimeout.Milliseconds())
	req.Topics = []kmsg.ProduceRequestTopic{{Topic: t.name, TopicID: t.id, Partitions: []kmsg.ProduceRequestTopicPartition{
		{Partition: d.to.index, Records: d.encode(headers)},
	}}}
	wire.RequireKeySource(req, required)
	stored, err := d.send(ctx, t.leaders[d.to.index], req)
	if err != nil {
		return nil, fmt.Errorf("partition %d: %w", d.to.index, err)
	}
	return stored, nil
}

// keyed returns the headers to send to t, and the settings on which the idempotency key depends.
func (r *Record) keyed(t *topic) ([]kgo.RecordHeader, wire.KeySource, error) {
	var reason string
	switch by := t.keys.By; {
	case r.IdempotencyKey == "":
		return r.Headers, wire.KeySource{}, nil
	case by == byHeader: // the last header of this name counts
		return append(slices.Clip(r.Headers), kgo.RecordHeader{Key: t.keys.Header, Value: []byte(r.IdempotencyKey)}), t.keys, nil
	case by == byKey && bytes.Equal(r.Key, []byte(r.IdempotencyKey)):
		return r.Headers, t.keys, nil
	case by == byKey:
		reason = "with dedup.by=key, the record key must equal it"
	default:
		reason = fmt.Sprintf("it has dedup.by=%s; run `oncemq topic alter %s --config dedup.by=header`", by, t.name)
	}
	return nil, wire.KeySource{}, fmt.Errorf("%w: %s", ErrKeyIgnored, reason)
}

// choosePartition sets d.to, which stays while a copy of the batch may be stored there.
func (d *delivery) choosePartition(t *topic, headers []kgo.RecordHeader) error {
	if d.uncertain {
		if d.to.topic != t.id {
			return ErrRecreated
		}
		return nil
	}
	r, index := d.record, int32(0)
	key := r.Key
	for _, h := range headers {
		if r.Key == nil && t.keys.By == byHeader && h.Key == t.keys.Header {
			key = h.Value
		}
	}
	switch {
	case r.Partition != nil:
		index = *r.Partition
	case key != nil:
		index = int32(kgo.StickyKeyPartitioner(nil).ForTopic(t.name).Partition(&kgo.Record{Key: key}, len(t.leaders)))
	default: // the partitions that have a leader take turns
		for range t.leaders {
			if index = int32(d.store.turn.Add(1) % uint32(len(t.leaders))); t.leaders[index] >= 0 {
				break
			}
		}
	}
	d.to = partitionID{t.id, index}
	return t.checkPartition(index)
}

// encode returns the batch of the record.
func (d *delivery) encode(headers []kgo.RecordHeader) []byte {
	r := kmsg.Record{Key: d.record.Key, Value: d.record.Value}
	for _, h := range headers {
		r.Headers = append(r.Headers, kmsg.Header(h))
	}
	r.Length = int32(len(r.AppendTo(nil)) - 1) // a length of 0 takes one byte
	b := (&kmsg.RecordBatch{
		Magic: 2, FirstTimestamp: d.began.UnixMilli(), MaxTimestamp: d.began.UnixMilli(), NumRecords: 1, Records: r.AppendTo(nil),
		ProducerID: d.producer.id, ProducerEpoch: d.producer.epoch, FirstSequence: int32(d.producer.sequences[d.to]),
	}).AppendTo(nil)
	batch.SetCodec(b, 0) // for the length and the CRC
	return b
}

// countedRequest counts how often franz-go encodes a request, which it does only to write it to an
// open connection. That tells a leader that was not reached from one that did not respond.
type countedRequest struct {
	*kmsg.ProduceRequest
	writes atomic.Int32
}

// AppendTo implements kmsg.Request.
func (r *countedRequest) AppendTo(dst []byte) []byte {
	r.writes.Add(1)
	return r.ProduceRequest.AppendTo(dst)
}

// send sends req to the leader, and updates the producer and d.uncertain.
func (d *delivery) send(ctx context.Context, leader int32, req *kmsg.ProduceRequest) (*Stored, error) {
	if leader < 0 {
		return nil, adminclient.ErrNoLeader
	}
	counted := &countedRequest{ProduceRequest: req}
	response, err := d.caller.Client.Kafka.Broker(int(leader)).Request(ctx, counted)
	resp, _ := response.(*kmsg.ProduceResponse)
	if err == nil && (len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1) {
		err = adminclient.ErrMissingResult
	}
	if err != nil {
		d.uncertain = d.uncertain || counted.writes.Load() > 0
		return nil, adminclient.Simplify(err)
	}
	d.uncertain = d.uncertain || counted.writes.Load() > 1
	result := &resp.Topics[0].Partitions[0]
	if code := kerr.ErrorForCode(result.ErrorCode); code != nil && code != kerr.DuplicateSequenceNumber {
		return nil, d.rejected(code, result)
	}
	d.producer.sequences[d.to] = batch.AddSequence(d.producer.sequences[d.to], 1)
	stored := &Stored{Topic: d.record.Topic, Partition: d.to.index, Duplicate: wire.IsDuplicate(result)}
	if result.BaseOffset >= 0 {
		stored.Offset = &result.BaseOffset
	}
	return stored, nil
}

// rejected returns the error for a response with an error code.
func (d *delivery) rejected(code error, result *kmsg.ProduceResponseTopicPartition) error {
	err := code
	if result.ErrorMessage != nil {
		err = &rejection{code, *result.ErrorMessage}
	}
	switch code {
	case kerr.RequestTimedOut, kerr.NotEnoughReplicasAfterAppend, kerr.UnknownServerError:
		d.uncertain = true
	case kerr.OutOfOrderSequenceNumber, kerr.InvalidProducerEpoch, kerr.UnknownProducerID, kerr.ClusterAuthorizationFailed:
		d.producer = nil
		if !d.uncertain { // otherwise the error is final: a new identity could store a copy
			return fmt.Errorf("%w: %w", errProducerLost, err)
		}
	case kerr.InvalidRecord:
		if len(result.ErrorRecords) == 1 && result.ErrorRecords[0].ErrorMessage != nil && *result.ErrorRecords[0].ErrorMessage == errcode.MsgKeyConflict {
			return ErrKeyConflict
		}
	}
	return err
}

const (
	// stallAfter is when a delivery counts as stalled. The failover from a killed leader is faster.
	stallAfter = time.Second
	// The limits are half of the requests that a node and one caller may have in flight.
	stalledMax, principalStalledMax = 16, 8
)

var errShed = errors.New("too many earlier records are waiting for it")

// stalls limits the deliveries that wait for stalled partitions. Otherwise they would fill the
// API's limit on requests in flight, and the records for all other partitions would be rejected.
type stalls struct {
	mu      sync.Mutex
	waiting map[*delivery]partitionID
}

// mayRetry reports whether d may go on after a retriable error.
func (d *delivery) mayRetry(err error) bool {
	return !errors.Is(err, errShed) && (d.store.now().Sub(d.began) < stallAfter || d.store.stalls.enter(d))
}

// enter reports whether d has a place among the stalled deliveries.
func (s *stalls) enter(d *delivery) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.hasPlace(d) {
		return false
	}
	if s.waiting == nil {
		s.waiting = make(map[*delivery]partitionID)
	}
	s.waiting[d] = d.to
	return true
}

// hasPlace reports whether d has a place or could take one. It requires s.mu.
func (s *stalls) hasPlace(d *delivery) bool {
	own := 0
	for other := range s.waiting {
		if other == d {
			return true
		}
		if other.caller.Principal == d.caller.Principal {
			own++
		}
	}
	return own < principalStalledMax && len(s.waiting) < stalledMax
}

func (s *stalls) leave(d *delivery) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.waiting, d)
}

// sheds reports whether d must fail at once: its partition is stalled, and no place is left. Only
// its own principal's deliveries show that, because another's may be waiting for a quota.
func (s *stalls) sheds(d *delivery) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.hasPlace(d) {
		return false
	}
	for other, to := range s.waiting {
		if to == d.to && other.caller.Principal == d.caller.Principal {
			return true
		}
	}
	return false
}
