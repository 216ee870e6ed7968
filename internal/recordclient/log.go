package recordclient

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
)

// Log reads and writes one topic, and follows its leaders. It is not safe for concurrent use.
//
// An attempt takes at most the client's Timeouts.Request. A request is repeated until it succeeds or
// IsFinal, and for the last time once Timeouts.Retry has passed.
type Log struct {
	// Topic is the topic as the caller has found it. Requests update only its Leaders.
	Topic
	Client *adminclient.Client
	Now    func() time.Time
	// Fetch, unless nil, reads in place of Client, for example within a budget of memory.
	Fetch FetchFunc
	// Yield, unless nil, ends the retries when it returns true, because others need the client.
	Yield func() bool
}

// FetchFunc advances a span through some of its first records, including those of open and aborted
// transactions, or sets its Err.
type FetchFunc func(ctx context.Context, t *Topic, span *Span, visit Visitor)

// ErrKeysChanged means that a topic no longer reads the idempotency keys with which a write began, so
// it would not recognize a retry.
var ErrKeysChanged = errors.New("the topic's settings for idempotency keys have changed")

// IsFinal reports whether another attempt would fail in the same way.
func IsFinal(err error) bool {
	_, bad := errors.AsType[BadBatchError](err)
	code, _ := errors.AsType[*kerr.Error](err)
	changed := errors.Is(err, ErrNoTopic) || errors.Is(err, ErrNoPartition) || errors.Is(err, ErrRecreated) || errors.Is(err, ErrKeysChanged)
	return bad || changed || code != nil && !code.Retriable
}

// Span returns all offsets of a partition.
func (l *Log) Span(ctx context.Context, partition int32) (Span, error) {
	at := adminclient.TopicPartition{Topic: l.Name, Partition: partition}
	leaders := l.Client.Leaders(l.Now, l.Detail())
	start := leaders.Offsets(ctx, []adminclient.TopicPartition{at}, adminclient.LogStart)[at]
	end := leaders.Offsets(ctx, []adminclient.TopicPartition{at}, adminclient.LogEnd)[at]

	l.Leaders = TopicOf(leaders.Topics[l.Name]).Leaders
	return Span{Partition: partition, Next: start.Value, Until: end.Value}, cmp.Or(start.Err, end.Err)
}

// Read advances a span to its end, or to the record for which visit returns false. A record is valid
// only during that call. A batch that cannot be decoded ends the read with a BadBatchError.
func (l *Log) Read(ctx context.Context, span *Span, visit func(*record.Record) bool) (err error) {
	fetch := l.Fetch
	if fetch == nil {
		fetch = l.fetch
	}
	step := func(ctx context.Context, t *Topic) error {
		from := span.Next
		span.Err = nil
		fetch(ctx, t, span, func(_ *Span, e *Entry) bool { return !e.Unreadable && visit(&e.Record) })

		switch {
		case span.Unreadable != nil:
			return BadBatchError{Offset: batch.Offset(span.Next), Reason: span.Unreadable.Error()}
		case !span.Done() && span.Next == from: // a new leader's high watermark can be behind for a moment
			return kerr.OffsetNotAvailable
		}
		return span.Err
	}

	span.Fixed = true
	span.Stopped = false
	for err == nil && !span.Stopped && span.Next < span.Until {
		err = l.ask(ctx, span.Partition, step)
	}
	return err
}

// fetch is the default of Log.Fetch.
func (l *Log) fetch(ctx context.Context, t *Topic, span *Span, visit Visitor) {
	f := Fetch{Reads: []Read{span.NextRead(t, FetchBytes)}, BytesMax: FetchBytes}
	read := &f.Reads[0]
	err := f.Send(ctx, l.Client.Kafka.Broker(int(t.Leaders[span.Partition])))
	span.Err = cmp.Or(err, read.Err)
	if span.Err != nil {
		return
	}

	decompressor := record.NewDecompressor(record.WindowMax)
	for b, err := range read.Response.Batches(read.Offset) {
		span.Err = err
		if err == nil {
			plain, err := decompressor.Decompress(b.Header, b.Bytes[batch.HeaderSize:])
			span.VisitBatch(&b, plain, err, visit)
		}
		if span.Done() {
			return
		}
	}
}

// Store produces a batch whose records all have an idempotency key by Keys. It needs no producer ID,
// because those keys make another attempt safe. The partition rejects the batch if it does not read
// them.
//
// ack is the last response, which has the batch's wire.Outcomes, or nil. After several attempts, a
// duplicate may be from an earlier one.
func (l *Log) Store(ctx context.Context, partition int32, encoded []byte) (ack *Ack, attempts int, err error) {
	required := l.Keys
	required.Outcomes = true
	produce := Produce{
		Writes:  []Write{{Topic: l.Name, TopicID: l.ID, Partition: partition, Batch: encoded}},
		Keys:    &required,
		Timeout: l.Client.Timeouts.Request,
	}

	err = l.ask(ctx, partition, func(ctx context.Context, t *Topic) error {
		if t.Keys != l.Keys {
			return ErrKeysChanged
		}

		attempts++
		acks, err := produce.Send(ctx, l.Client.Kafka.Broker(int(t.Leaders[partition])))
		if err != nil {
			return err
		}
		ack = &acks[0]
		return adminclient.ResponseError(ack.ErrorCode, ack.ErrorMessage)
	})
	return ack, attempts, err
}

// ask repeats a request to the leader of a partition. t is the latest metadata, and has that leader.
func (l *Log) ask(ctx context.Context, partition int32, request func(ctx context.Context, t *Topic) error) error {
	if err := l.CheckPartition(partition); err != nil {
		return err
	}
	t := l.Topic
	attempt := func() error {
		if t.Leaders[partition] < 0 {
			return adminclient.ErrNoLeader
		}
		ctx, cancel := context.WithTimeout(ctx, l.Client.Timeouts.Request)
		defer cancel()
		return request(ctx, &t)
	}

	for began, last := l.Now(), false; ; {
		err := attempt()
		if err == nil || IsFinal(err) || last || l.Yield != nil && l.Yield() || !Pause(ctx) {
			return err
		}
		last = l.Now().Sub(began) >= l.Client.Timeouts.Retry

		switch latest, err := l.lookUp(ctx); {
		case errors.Is(err, ErrNoTopic):
			return err
		case err != nil: // the leader may still be the same
		case latest.ID != l.ID:
			return ErrRecreated
		default:
			t = latest
			l.Leaders = latest.Leaders
		}
	}
}

// lookUp is hedged, because the node that has failed the request may be frozen.
func (l *Log) lookUp(ctx context.Context) (Topic, error) {
	client, name := l.Client.Kafka, l.Name // the attempts can outlast this call
	return adminclient.Read(ctx, l.Client, func(ctx context.Context) (Topic, error) { return LookUp(ctx, client, name, true) })
}
