package recordio

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/keyround"
)

// deliveryTimeout covers the failover from a frozen leader several times.
const deliveryTimeout = 10 * time.Second

// attemptTimeout limits one attempt, so that a frozen leader's successor is asked in time. A leader
// that is only slow loses nothing: the next attempt waits for the same entry. It outlasts a
// leader's wait for other partitions, whose rejection says for certain that the batch was not
// stored.
const attemptTimeout = keyround.Timeout + 500*time.Millisecond

// Values of dedup.by.
const byNone, byHeader, byKey = "none", "header", "key"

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

// Stored says where a record is, or its original if it is a duplicate.
type Stored struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	// Offset is nil if the partition no longer knows it.
	Offset *int64 `json:"offset"`
	// Duplicate means that the topic had the record's idempotency key from another call.
	Duplicate bool `json:"duplicate"`
	// Conflict means that a duplicate is known to differ from its original in record key or value.
	Conflict bool `json:"conflict,omitempty"`
}

// Batching says which records of a topic can share a batch.
type Batching struct {
	// BytesMax is the topic's max.message.bytes.
	BytesMax int
	// Unmixed means that all nodes obey wire.KeySource.Unmixed. Otherwise each record with an
	// idempotency key needs a batch of its own.
	Unmixed bool
}

// batchBytesMax limits a shared batch.
const batchBytesMax = 128 << 10

// Produce stores a record with acks=all, and retries for up to deliveryTimeout. It never creates
// the topic. The error wraps one of this package or else the *kerr.Error of a final rejection. r
// must not be modified afterward.
func (s *Store) Produce(ctx context.Context, caller *Caller, r *Record) (*Stored, error) {
	ctx, cancel := context.WithTimeout(ctx, deliveryTimeout)
	defer cancel()
	for h := new(history); ; {
		switch stored, err := s.post(ctx, caller, r, h); {
		case err == nil:
			return stored, nil
		case errors.Is(err, errSendAlone):
			h.alone = true
			h.uncertain = h.uncertain || errors.Is(err, ErrOutcomeUnknown)
			h.askedAgain = h.askedAgain || errors.Is(err, errNoOriginal)
		case isFinal(err) || !pause(ctx):
			return nil, h.explain(err)
		}
	}
}

// history is what a call of Produce keeps from the earlier batches of its record.
type history struct {
	alone      bool  // a batch has ended with errSendAlone
	askedAgain bool  // a batch has ended with errNoOriginal
	uncertain  bool  // a batch may have stored the record, or may yet
	latest     route // of the latest batch
	// obstacle is the message of the latest NOT_ENOUGH_REPLICAS, which has many causes.
	obstacle atomic.Pointer[string]
}

// checkUnchanged returns a final error if the record may be stored, and t would not recognize a copy.
func (h *history) checkUnchanged(t *topic) error {
	switch {
	case !h.uncertain:
	case t.id != h.latest.partition.topic:
		return ErrRecreated
	case t.keys != h.latest.keys:
		return fmt.Errorf("%w: the topic's settings for idempotency keys have changed", ErrOutcomeUnknown)
	}
	return nil
}

// explain returns the error of a call whose last batch has failed with err.
func (h *history) explain(err error) error {
	if _, rejected := errors.AsType[*rejection](err); !rejected && h.obstacle.Load() != nil {
		err = fmt.Errorf("%w; last rejection: %s", err, *h.obstacle.Load())
	}
	switch {
	case h.uncertain && !errors.Is(err, ErrOutcomeUnknown):
		return fmt.Errorf("%w: %w", ErrOutcomeUnknown, err)
	case isFinal(err):
		return err
	}
	return fmt.Errorf("%w: %w", ErrNotStored, err)
}

// errProducerLost means that a partition does not accept a producer's ID or sequence, for example
// after an operator has given up records. Another producer can succeed.
var errProducerLost = errors.New("the producer state is lost")

// isFinal reports whether another attempt would fail in the same way.
func isFinal(err error) bool {
	is := func(target error) bool { return errors.Is(err, target) }
	if slices.ContainsFunc([]error{ErrOutcomeUnknown, ErrKeyIgnored, ErrKeyConflict, ErrNoPartition, ErrRecreated, ErrNoTopic}, is) {
		return true
	}
	code, ok := errors.AsType[*kerr.Error](err)
	return ok && !code.Retriable && !is(errProducerLost)
}

// post adds r to the next batch of its route, and waits for the outcome.
func (s *Store) post(ctx context.Context, caller *Caller, r *Record, h *history) (*Stored, error) {
	// All nodes must choose the same partition for an idempotency key, and ErrKeyIgnored is final.
	t, err := s.sharedLookUp(ctx, caller, r.Topic, r.IdempotencyKey != "")
	if err != nil {
		return nil, err
	}
	if err := h.checkUnchanged(t); err != nil {
		return nil, err
	}
	p := &posting{key: r.Key, value: r.Value, obstacle: &h.obstacle, wantsOriginal: t.batching.Unmixed && !h.askedAgain}
	if p.headers, err = r.headersFor(t); err != nil {
		return nil, err
	}
	index := h.latest.partition.index
	if !h.uncertain { // otherwise another partition could store a copy
		index = s.choosePartition(t, r, p)
	}
	if err := t.checkPartition(index); err != nil {
		return nil, err
	}
	to := route{
		caller: caller.Identity, topic: t.name, partition: partitionID{t.id, index}, leader: t.leaders[index],
		keys: t.keys, idempotent: p.hasIdempotencyKey(t.keys), nullKey: r.Key == nil,
	}
	size, limit := p.size(), min(t.batching.BytesMax, batchBytesMax)-batch.HeaderSize
	if h.alone || size > limit || to.idempotent && !t.batching.Unmixed {
		to.alone, limit = true, 0
	}
	h.latest = to
	taken := s.batches.do(ctx, to, p, size, limit, func(ctx context.Context, seal func() []*posting) {
		d := delivery{store: s, caller: caller, to: to, postings: sync.OnceValue(seal)}
		d.run(ctx)
	})
	switch o := p.outcome.Load(); {
	case o != nil:
		return o.stored, o.err
	case taken:
		return nil, fmt.Errorf("%w: partition %d: %w", ErrOutcomeUnknown, index, adminclient.Simplify(ctx.Err()))
	}
	return nil, fmt.Errorf("partition %d: wait for earlier records: %w", index, adminclient.Simplify(ctx.Err()))
}

// headersFor returns the headers to send to t, or ErrKeyIgnored.
func (r *Record) headersFor(t *topic) ([]kgo.RecordHeader, error) {
	var reason string
	switch by := t.keys.By; {
	case r.IdempotencyKey == "":
		return r.Headers, nil
	case by == byHeader: // the last header of this name counts
		return append(slices.Clip(r.Headers), kgo.RecordHeader{Key: t.keys.Header, Value: []byte(r.IdempotencyKey)}), nil
	case by == byKey && bytes.Equal(r.Key, []byte(r.IdempotencyKey)):
		return r.Headers, nil
	case by == byKey:
		reason = "with dedup.by=key, the record key must equal it"
	case by == byNone:
		reason = fmt.Sprintf("it has dedup.by=none; run `oncemq topic alter %s --idempotency-keys`", t.name)
	default:
		reason = fmt.Sprintf("it has dedup.by=%s; run `oncemq topic alter %s --config dedup.by=header`", by, t.name)
	}
	return nil, fmt.Errorf("%w: %s", ErrKeyIgnored, reason)
}

// keyInHeaders returns the value of the header that counts for dedup.by=header, or nil. It must
// agree with keyrules.Scheme.KeyOf.
func keyInHeaders[Name string | []byte](headers iter.Seq2[Name, []byte], keys wire.KeySource) []byte {
	var exact, otherCase []byte
	for name, value := range headers {
		switch {
		case keys.By != byHeader || len(name) != len(keys.Header):
		case string(name) == keys.Header:
			exact = value
		case keys.IgnoreCase && strings.EqualFold(string(name), keys.Header):
			otherCase = value
		}
	}
	if len(exact) == 0 && len(otherCase) > 0 {
		return otherCase
	}
	return exact
}

// allHeaders is an iter.Seq2 of the record's header names and values.
func (p *posting) allHeaders(yield func(string, []byte) bool) {
	for _, h := range p.headers {
		if !yield(h.Key, h.Value) {
			return
		}
	}
}

// hasIdempotencyKey reports whether a partition with these settings checks the record for a
// duplicate.
func (p *posting) hasIdempotencyKey(keys wire.KeySource) bool {
	switch keys.By {
	case byNone:
		return false
	case byHeader:
		return len(keyInHeaders(p.allHeaders, keys)) > 0
	case byKey:
		return len(p.key) > 0
	}
	return len(p.key)+len(p.value) > 0
}

// choosePartition returns the partition of r, which may not exist. The idempotency key selects it
// with dedup.scope=topic too, because a partition drops its own duplicates without asking the
// others.
func (s *Store) choosePartition(t *topic, r *Record, p *posting) (index int32) {
	key := r.Key
	if key == nil {
		key = keyInHeaders(p.allHeaders, t.keys)
	}
	switch {
	case r.Partition != nil:
		return *r.Partition
	case key != nil:
		return int32(s.keyHash.Partition(&kgo.Record{Key: key}, len(t.leaders)))
	}
	for range t.leaders { // the partitions that have a leader take turns
		if index = int32(s.turn.Add(1) % uint32(len(t.leaders))); t.leaders[index] >= 0 {
			break
		}
	}
	return index
}

// lookupKey identifies the calls that can share a Metadata request.
type lookupKey struct {
	caller    Identity
	topic     string
	confirmed bool
}

type lookupResult struct {
	topic *topic
	err   error
}

// sharedLookUp is lookUp with one request for concurrent calls. That request is sent after they have
// all begun, so the result is as current as that of a call's own. It must not be modified.
func (s *Store) sharedLookUp(ctx context.Context, caller *Caller, name string, confirmed bool) (*topic, error) {
	type slot = atomic.Pointer[lookupResult]
	var own slot
	s.lookups.do(ctx, lookupKey{caller.Identity, name, confirmed}, &own, 0, 1, func(ctx context.Context, seal func() []*slot) {
		local, release, err := caller.Borrow(ctx, ForMetadata)
		slots, result := seal(), &lookupResult{err: err}
		if err == nil {
			defer release()
			ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
			defer cancel()
			result.topic, result.err = lookUp(ctx, local, name, confirmed)
		}
		if result.err == nil {
			result.topic.batching = s.batching(name)
		}
		for _, slot := range slots {
			slot.Store(result)
		}
	})
	if ctx.Err() != nil {
		return nil, adminclient.Simplify(ctx.Err())
	}
	return own.Load().topic, own.Load().err
}
