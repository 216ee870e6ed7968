package produce

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/recordclient"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

// route is what the records of a batch have in common.
type route struct {
	caller    Identity
	topic     string
	partition partitionID
	leader    int32
	keys      wire.KeySource
	// These say whether some records have an idempotency key, lack one, or lack a record key. A topic
	// may reject the last two kinds, so calls share batches only with their own kind.
	keyed, unkeyed, nullKey bool
	alone                   bool // each batch has the records of one call
}

// part is the records that one call adds to a batch.
type part struct {
	postings []posting
	// wantsOriginal means that a duplicate is worth another batch to learn whether it is a conflict.
	wantsOriginal bool
	obstacle      *atomic.Pointer[string] // see sender
	// done means that all postings have their results. Until then, only the delivery may use those.
	done atomic.Bool
}

// posting is a record that waits for the outcome of its batch.
type posting struct {
	*Record
	part   *part
	result Result
}

func postingsOf(parts []*part) (all []*posting) {
	for _, p := range parts {
		all = slices.Grow(all, len(p.postings))
		for i := range p.postings {
			all = append(all, &p.postings[i])
		}
	}
	return all
}

// errSendAlone means that only a batch with fewer other records can show a record's outcome.
var errSendAlone = errors.New("the record needs another batch")

// errNoOriginal means that a record was acknowledged in a retried batch, whose response does not
// describe the originals. The record's idempotency key is stored, perhaps by this very call, so the
// same partition drops a new batch too.
var errNoOriginal = fmt.Errorf("%w: %w to find its original", recordclient.ErrOutcomeUnknown, errSendAlone)

// delivery sends one batch, and gives each of its records a result. It retries only while the
// batch may be stored. After any other failure, and after errSendAlone, each record is sent again
// by its own call.
type delivery struct {
	writer *Writer
	caller *Caller
	to     route
	// postings returns the records. Others can join until its first call.
	postings func() []*posting
	// producer and encoded are set once, so every attempt sends the same batch.
	producer *producer
	encoded  []byte
	// uncertain means that an attempt may have stored the records, or may yet.
	uncertain bool
}

func (d *delivery) run(ctx context.Context) {
	result, err := d.attempt(ctx)
	for d.mustRetry(err) && recordclient.Pause(ctx) {
		if err = d.findLeader(ctx); err == nil {
			result, err = d.attempt(ctx)
		}
	}

	if d.producer != nil {
		d.writer.producers.put(d.producer, err == nil)
	}
	if err == nil {
		d.succeed(result)
		return
	}

	switch named, others, reason := d.split(result); {
	case len(named) > 0 && !d.canRegroup():
		d.fail(d.postings(), err)
	case reason == errcode.MsgKeyConflict:
		d.fail(named, recordclient.ErrKeyConflict)
		d.resend(ctx, others)
	case reason == errcode.MsgKeyDuplicate && len(others) > 0:
		// The others go first, because they may have the originals. Without its original, a duplicate
		// would be stored, and out of order.
		d.resend(ctx, others)
		failed := func(p *posting) bool {
			return p.result.Err != nil && !errors.Is(p.result.Err, recordclient.ErrKeyConflict)
		}
		if slices.ContainsFunc(others, failed) {
			d.fail(named, errSendAlone)
		} else {
			d.resend(ctx, named)
		}
	case len(named) > 0 && len(d.postings()) > 1 && !d.shared() && !d.uncertain:
		d.fail(others, errSendAlone)
		d.fail(named, adminclient.WithMessage(kerr.ErrorForCode(result.ErrorCode), reason))
	case d.mustSeparate(err):
		d.fail(d.postings(), errSendAlone)
	default:
		d.fail(d.postings(), err)
	}
}

// mustRetry reports whether the same batch must be sent again. A batch that may be stored is
// recognized only by its producer and sequences, which a new batch would not have.
func (d *delivery) mustRetry(err error) bool {
	return err != nil && d.uncertain && !isFinal(err) && !d.mustSeparate(err)
}

// shared reports whether the batch has records of several calls.
func (d *delivery) shared() bool {
	all := d.postings()
	return len(all) > 0 && all[0].part != all[len(all)-1].part
}

// allKeyed reports whether every record has an idempotency key.
func (d *delivery) allKeyed() bool {
	return !slices.ContainsFunc(d.postings(), func(p *posting) bool { return len(p.dedupKey(d.to.keys)) == 0 })
}

// canRegroup reports whether the records of a rejected batch can be sent in new batches. If all
// have idempotency keys, not even a late copy of the rejected batch can store them twice.
func (d *delivery) canRegroup() bool { return !d.uncertain || d.allKeyed() }

// mustSeparate reports whether only some records may have caused a rejection, and they can safely
// be sent again apart. With idempotency keys, NOT_ENOUGH_REPLICAS may concern only the new records
// or the conflicts, which must not hold up another call's duplicates.
func (d *delivery) mustSeparate(err error) bool {
	forContent := isInvalid(err) && len(d.postings()) > 1
	forOtherCall := d.to.keyed && errors.Is(err, kerr.NotEnoughReplicas) && d.shared()
	return (forContent || forOtherCall) && d.canRegroup()
}

// split returns the records that a rejection names, the others, and the reason. result may be nil.
func (d *delivery) split(result *recordclient.Ack) (named, others []*posting, reason string) {
	if result == nil {
		return nil, nil, ""
	}

	rows := result.ErrorRecords // ascending
	for i, p := range d.postings() {
		if len(rows) > 0 && int(rows[0].RelativeOffset) == i && rows[0].ErrorMessage != nil {
			named = append(named, p)
			reason = *rows[0].ErrorMessage
			rows = rows[1:]
		} else {
			others = append(others, p)
		}
	}
	return named, others, reason
}

// resend delivers some records of a rejected batch as a new one.
func (d *delivery) resend(ctx context.Context, some []*posting) {
	if len(some) > 0 {
		next := delivery{
			writer:    d.writer,
			caller:    d.caller,
			to:        d.to,
			uncertain: d.uncertain,
			postings:  func() []*posting { return some },
		}
		next.run(ctx)
	}
}

func (d *delivery) fail(postings []*posting, err error) {
	err = fmt.Errorf("partition %d: %w", d.to.partition.index, err)
	if d.uncertain {
		err = fmt.Errorf("%w: %w", recordclient.ErrOutcomeUnknown, err)
	}
	for _, p := range postings {
		p.result = Result{Err: err}
	}
}

// succeed sets the results of an acknowledged batch, whose records are all new or all duplicates.
func (d *delivery) succeed(result *recordclient.Ack) {
	postings := d.postings()
	duplicate := wire.IsDuplicate(result)
	originals := wire.Originals(result)
	hasOriginals := len(originals) == len(postings)
	anyPartition := result.BaseOffset < 0 && d.allKeyed() // may have the original
	outcomes := wire.OutcomesOf(result)

	for i, p := range postings {
		p.result = Result{Partition: d.to.partition.index, Offset: -1, Duplicate: duplicate}
		p.result.ConflictUnknown = duplicate && (!hasOriginals || outcomes.Of(i) == wire.OutcomeDropped)

		switch {
		case hasOriginals:
			p.result.Offset = int64(originals[i].Offset)
			p.result.Conflict = originals[i].Conflict
			if originals[i].Partition != wire.SamePartition {
				p.result.Partition = originals[i].Partition
			}
		case duplicate && p.part.wantsOriginal, anyPartition:
			p.result.Err = errNoOriginal
		case result.BaseOffset >= 0:
			p.result.Offset = result.BaseOffset + int64(i)
		}
	}
}

func (d *delivery) findLeader(ctx context.Context) error {
	t, err := d.writer.sharedLookUp(ctx, d.caller, d.to.topic, false)
	if err != nil {
		return err
	}
	if t.ID != d.to.partition.topic {
		return recordclient.ErrRecreated
	}
	d.to.leader = t.Leaders[d.to.partition.index]
	return nil
}

// attempt sends the batch once. The result is nil without a response.
func (d *delivery) attempt(ctx context.Context) (*recordclient.Ack, error) {
	if d.to.leader < 0 {
		return nil, adminclient.ErrNoLeader
	}

	leader, release, err := d.caller.Borrow(ctx, d.to.leader)
	if err != nil {
		return nil, err
	}
	defer release()

	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()

	// The records are taken only after the waits for a connection and a producer, so that other
	// calls can join the batch until then.
	if d.producer == nil {
		if d.producer, err = d.writer.producers.get(ctx, leader, d.caller.Principal); err != nil {
			return nil, err
		}
		if len(d.postings()) == 0 {
			return nil, context.Canceled
		}
		d.encoded = d.encode()
	}

	return d.send(ctx, leader)
}

// encode returns the batch.
func (d *delivery) encode() []byte {
	count := int32(len(d.postings()))
	now := d.writer.now().UnixMilli()
	first := d.postings()[0].timestampAt(now)

	size := batch.HeaderSize
	newest := first
	for _, p := range d.postings() {
		size += p.size(d.to.keys)
		newest = max(newest, p.timestampAt(now))
	}

	header := kmsg.RecordBatch{
		Magic:           2,
		FirstTimestamp:  first,
		MaxTimestamp:    newest,
		NumRecords:      count,
		LastOffsetDelta: count - 1,
		ProducerID:      d.producer.id,
		ProducerEpoch:   d.producer.epoch,
		FirstSequence:   int32(d.producer.sequences[d.to.partition]),
	}
	b := header.AppendTo(make([]byte, 0, size))
	for i, p := range d.postings() {
		b = p.appendTo(b, int32(i), p.timestampAt(now)-first, d.to.keys)
	}
	batch.SetCodec(b, 0) // for the length and the CRC
	return b
}

// send sends the batch to the leader, and updates the producer and d.uncertain.
func (d *delivery) send(ctx context.Context, leader kmsg.Requestor) (*recordclient.Ack, error) {
	required := d.to.keys
	required.Unmixed = d.to.keyed
	required.Outcomes = d.to.keyed // the originals cannot say that a conflict is withheld

	// This tells a leader that was not reached from one that did not respond.
	var written atomic.Bool
	request := recordclient.Produce{
		Writes:  []recordclient.Write{{Topic: d.to.topic, TopicID: d.to.partition.topic, Partition: d.to.partition.index, Batch: d.encoded}},
		Keys:    &required,
		Timeout: attemptTimeout,
		OnWrite: func() { written.Store(true) },
	}
	acks, err := request.Send(ctx, leader)
	if err != nil {
		d.uncertain = d.uncertain || written.Load()
		return nil, adminclient.Simplify(err)
	}

	// A response is about the only copy that this attempt has sent.
	result := &acks[0]
	if code := kerr.ErrorForCode(result.ErrorCode); code != nil && code != kerr.DuplicateSequenceNumber {
		return result, d.rejected(code, result)
	}

	next := d.producer.sequences
	next[d.to.partition] = batch.AddSequence(next[d.to.partition], int32(len(d.postings())))
	return result, nil
}

// rejected returns the error for a response with an error code.
func (d *delivery) rejected(code error, result *recordclient.Ack) error {
	err := adminclient.ResponseError(result.ErrorCode, result.ErrorMessage)
	switch code {
	case kerr.NotEnoughReplicas:
		for _, p := range d.postings() {
			p.part.obstacle.Store(result.ErrorMessage)
		}
	case kerr.RequestTimedOut, kerr.NotEnoughReplicasAfterAppend, kerr.UnknownServerError:
		d.uncertain = true
	case kerr.OutOfOrderSequenceNumber, kerr.InvalidProducerEpoch, kerr.UnknownProducerID, kerr.ClusterAuthorizationFailed:
		d.producer = nil
		if !d.uncertain { // otherwise the error is final: a new identity could store a duplicate
			return fmt.Errorf("%w: %w", errProducerLost, err)
		}
	}
	return err
}
