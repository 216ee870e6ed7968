package produce

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/recordclient"
	"github.com/oncemq/oncemq/internal/replication/keyround"
)

// deliveryTimeout limits the time in which no record of a partition gets its result. It covers the
// failover from a frozen leader several times.
const deliveryTimeout = 10 * time.Second

// attemptTimeout limits one attempt, so that a frozen leader's successor is asked in time. A leader
// that is only slow loses nothing: the next attempt waits for the same entry. It outlasts a
// leader's wait for other partitions, whose rejection says for certain that the batch was not
// stored.
const attemptTimeout = keyround.Timeout + 500*time.Millisecond

// ErrNotStored is a retriable error of Produce.
var ErrNotStored = errors.New("the record was not stored")

// Result is the outcome of producing one record.
type Result struct {
	// Err wraps ErrNotStored or an error of recordclient, or else the *kerr.Error of a final rejection.
	// If it is set, only Deduplicated has a meaning, and only with ErrOutcomeUnknown.
	Err error
	// Offset is negative if the partition no longer knows it. The next fields are as in
	// recordclient.Stored.
	Offset                               int64
	Partition                            int32
	Duplicate, Conflict, ConflictUnknown bool
	// Deduplicated means that the topic drops the record if it is produced again.
	Deduplicated bool
}

// Stored returns the JSON form of a result without an error.
func (r *Result) Stored(topic string) *recordclient.Stored {
	s := &recordclient.Stored{
		Topic:           topic,
		Partition:       r.Partition,
		Duplicate:       r.Duplicate,
		Conflict:        r.Conflict,
		ConflictUnknown: r.ConflictUnknown,
	}
	if r.Offset >= 0 {
		s.Offset = new(r.Offset)
	}
	return s
}

// Batching says which records of a topic can share a batch.
type Batching struct {
	// BytesMax is the topic's max.message.bytes.
	BytesMax int
	// TopicScope means that an idempotency key holds in all partitions.
	TopicScope bool
}

// Produce stores records with acks=all, and returns a result for each. It never creates the topic.
// An error means that nothing was sent, and is of the same kind as Result.Err. records must not be
// modified afterward.
//
// The records of one partition are stored in their order. A record that is rejected for its own
// content does not affect the others. After any other failure, no later record of its partition is
// stored, so that producing the failed records again keeps the order. A duplicate has no place in
// that order: it can fail while later records are stored, and is stored after them if its
// idempotency key expires during the call.
func (w *Writer) Produce(ctx context.Context, caller *Caller, name string, records []Record) ([]Result, error) {
	p := &production{
		writer:  w,
		caller:  caller,
		records: records,
		results: make([]Result, len(records)),
		// All nodes must choose the same partition for an idempotency key, and ErrKeyIgnored is final.
		confirmed: slices.ContainsFunc(records, func(r Record) bool { return r.IdempotencyKey != nil }),
	}

	deadline := w.now().Add(deliveryTimeout)
	if err := p.findTopic(ctx, name, deadline); err != nil {
		return nil, err
	}

	placed, repeats := p.plan()
	senders := p.group(placed)
	if len(senders) == 1 && len(repeats) == 0 {
		senders[0].movable = true
		senders[0].deadline = deadline
	}
	p.run(ctx, senders)

	// A repeat needs the result of the first record with its idempotency key.
	admitted := p.admit(repeats)
	p.run(ctx, p.group(admitted))
	return p.results, nil
}

// production is a call of Produce.
type production struct {
	writer    *Writer
	caller    *Caller
	confirmed bool
	topic     *topic // when the call began
	records   []Record
	results   []Result // each sender writes only those of its own records
}

// placement says where a record goes that has no result yet.
type placement struct {
	index, partition int32
	// anywhere means that another call could choose another partition for the record.
	anywhere bool
	// uncertain means that a batch may have stored the record, or may yet.
	uncertain bool
}

// repeat is a record whose idempotency key an earlier record takes to another partition, in a topic
// with dedup.scope=topic. It waits for that record's result, or else a race would decide which of
// the two is stored.
type repeat struct {
	placement
	first int32
}

func (p *production) findTopic(ctx context.Context, name string, deadline time.Time) (err error) {
	w := p.writer
	p.topic = w.topics.get(cacheKey{p.caller.Identity, name}, p.confirmed, w.node.MetadataStamp(), w.now())
	if p.topic != nil && ctx.Err() == nil {
		return nil
	}

	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	for {
		p.topic, err = w.sharedLookUp(ctx, p.caller, name, p.confirmed)
		switch {
		case err == nil || isFinal(err):
			return err
		case !recordclient.Pause(ctx):
			return fmt.Errorf("%w: %w", ErrNotStored, err)
		}
	}
}

// plan chooses each record's partition, or gives the record its error.
func (p *production) plan() (placed []placement, repeats []repeat) {
	t := p.topic
	choose := p.writer.partitioner(t)
	placed = make([]placement, 0, len(p.records))
	firsts := make(map[string]placement)
	errs := make(map[string]error) // an error for each record would take more memory than the records

	for i := range p.records {
		r := &p.records[i]
		e := placement{index: int32(i)}
		e.partition, e.anywhere = choose(r)

		err := r.checkKey(t)
		if err == nil {
			err = t.CheckPartition(e.partition)
		}
		if err != nil {
			if errs[err.Error()] == nil {
				errs[err.Error()] = err
			}
			p.results[i].Err = errs[err.Error()]
			continue
		}

		if key := r.dedupKey(t.Keys); t.batching.TopicScope && len(key) > 0 {
			switch first, seen := firsts[string(key)]; {
			case seen && first.partition != e.partition:
				repeats = append(repeats, repeat{placement: e, first: first.index})
				continue
			case !seen && len(r.Key)+len(r.Value) < t.batching.BytesMax: // or it is rejected
				firsts[string(key)] = e
			}
		}
		placed = append(placed, e)
	}
	return placed, repeats
}

// admit returns the repeats whose idempotency key is now stored, and fails the others, which would
// be stored out of order.
func (p *production) admit(repeats []repeat) (placed []placement) {
	for _, r := range repeats {
		switch err := p.results[r.first].Err; {
		case err == nil || errors.Is(err, recordclient.ErrKeyConflict):
			placed = append(placed, r.placement)
		case errors.Is(err, ErrNotStored) || errors.Is(err, recordclient.ErrOutcomeUnknown):
			p.results[r.index].Err = fmt.Errorf("%w: the record at index %d has the same idempotency key, and has failed",
				ErrNotStored, r.first)
		default:
			p.results[r.index].Err = adminclient.WithMessage(kerr.InvalidRecord,
				fmt.Sprintf("the record at index %d has the same idempotency key, and was rejected", r.first))
		}
	}
	return placed
}

// group returns a sender for each partition of the records.
func (p *production) group(placed []placement) (senders []*sender) {
	byPartition := make(map[int32]*sender)
	for _, e := range placed {
		s := byPartition[e.partition]
		if s == nil {
			s = &sender{production: p, known: p.topic, partition: e.partition, recordsMax: len(placed)}
			byPartition[e.partition] = s
			senders = append(senders, s)
		}
		s.pending = append(s.pending, e)
	}
	return senders
}

// run steps the senders until all have finished. Each leader has its own goroutines, so a frozen
// node delays no other. A sender gives way after each step, so a partition without a leader does not
// keep one of them.
func (p *production) run(ctx context.Context, senders []*sender) {
	defer invariant.NoPanic("sending records with shared producers")

	if len(senders) == 1 { // a single record must not cost a goroutine
		for len(senders[0].pending) > 0 {
			senders[0].step(ctx)
		}
		return
	}

	byLeader := make(map[int32][]*sender)
	for _, s := range senders {
		leader := p.topic.Leaders[s.partition]
		byLeader[leader] = append(byLeader[leader], s)
	}

	var workers sync.WaitGroup
	for _, senders := range byLeader {
		queue := make(chan *sender, len(senders))
		for _, s := range senders {
			queue <- s
		}
		for range min(len(senders), laneRoundsMax) {
			workers.Go(func() { stepAll(ctx, queue) })
		}
	}
	workers.Wait()
}

func stepAll(ctx context.Context, queue chan *sender) {
	for {
		select {
		case s := <-queue:
			s.step(ctx)
			if len(s.pending) > 0 {
				queue <- s
			}
		default:
			return
		}
	}
}

// partitioner returns a function that chooses a record's partition, which may not exist. The
// idempotency key selects it with dedup.scope=topic too, because a partition drops its own duplicates
// without asking the others. The records that can go anywhere get the same one, which keeps their
// order and makes large batches.
func (w *Writer) partitioner(t *topic) func(*Record) (partition int32, anywhere bool) {
	shared := int32(-1)
	hashed := new(kgo.Record)

	return func(r *Record) (int32, bool) {
		hashed.Key = r.partitionKey(t.Keys)
		switch {
		case r.Partition != nil:
			return *r.Partition, false
		case hashed.Key != nil:
			return int32(w.keyHash.Partition(hashed, len(t.Leaders))), false
		case shared >= 0:
			return shared, true
		}

		for range t.Leaders { // the partitions that have a leader take turns
			shared = int32(w.turn.Add(1) % uint32(len(t.Leaders)))
			if t.Leaders[shared] >= 0 {
				break
			}
		}
		return shared, true
	}
}

// errProducerLost means that a partition does not accept a producer's ID or sequence, for example
// after an operator has given up records. Another producer can succeed.
var errProducerLost = errors.New("the producer state is lost")

// isFinal reports whether another attempt would fail in the same way.
func isFinal(err error) bool {
	switch {
	case errors.Is(err, recordclient.ErrOutcomeUnknown), errors.Is(err, recordclient.ErrKeyIgnored), errors.Is(err, recordclient.ErrKeyConflict):
		return true
	case errors.Is(err, errProducerLost):
		return false
	}
	return recordclient.IsFinal(err)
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

// sharedLookUp is recordclient.LookUp with one request for concurrent calls. That request is sent
// after they have all begun, so the result is as current as that of a call's own. It must not be
// modified.
func (w *Writer) sharedLookUp(ctx context.Context, caller *Caller, name string, confirmed bool) (*topic, error) {
	type slot = atomic.Pointer[lookupResult]
	var own slot
	key := lookupKey{caller: caller.Identity, topic: name, confirmed: confirmed}

	w.lookups.do(ctx, key, &own, 0, 1, func(ctx context.Context, seal func() []*slot) {
		local, release, err := caller.Borrow(ctx, ForMetadata)

		// No call may join once the request is in flight, or it could get an outdated result.
		slots := seal()
		stamp := w.node.MetadataStamp()
		result := &lookupResult{err: err}
		var found recordclient.Topic
		if err == nil {
			defer release()
			ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
			defer cancel()
			found, result.err = recordclient.LookUp(ctx, local, name, confirmed)
		}
		if result.err == nil {
			result.topic = &topic{Topic: found, batching: w.node.Batching(name)}
			w.topics.put(cacheKey{caller.Identity, name}, result.topic, stamp, w.now())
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
