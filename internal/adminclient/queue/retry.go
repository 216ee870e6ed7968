package queue

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

const (
	// batchBytes limits a batch of several retries. A larger record goes alone, and is compressed.
	batchBytes = 512 << 10
	codecZstd  = 4
)

// Selection says which dead letters to retry.
type Selection struct {
	// Positions is empty for all dead letters that the group has when the retry begins.
	Positions []Position
	// Force also retries those with the status Uncertain.
	Force bool
	// DryRun only reports the dead letters.
	DryRun bool
}

// Tally counts the dead letters that Retry has reported.
type Tally struct {
	Sent, Earlier, Skipped int64
	// Failed counts those that only Selection.DryRun has kept from being retried.
	Failed int64
}

// Add counts one dead letter.
func (t *Tally) Add(l Letter) {
	switch {
	case l.Sent:
		t.Sent++
	case l.Status == Retried:
		t.Earlier++
	case l.Status == Failed:
		t.Failed++
	default:
		t.Skipped++
	}
}

func (t Tally) String() string {
	done := "retried " + humanize.Count(t.Sent, "dead letter")
	if t.Failed > 0 {
		done = humanize.Count(t.Failed, "dead letter") + " can be retried"
	}
	return fmt.Sprintf("%s; %s retried earlier, %s skipped", done, humanize.Int(t.Earlier), humanize.Int(t.Skipped))
}

// retrier is one call of Retry.
type retrier struct {
	*Queue
	Selection
	report func(Letter)

	letters *topicLog
	retried *ledger
	// keys and limit are what the retry topic demands of a batch.
	keys  wire.KeySource
	limit int

	// foreign counts the records of the dead-letter topic that were passed over.
	foreign int64
}

// outgoing is a dead letter with a copy of its record.
type outgoing struct {
	Letter
	key, value []byte
	headers    []header
}

// Retry gives dead letters to the group again, and reports each with its new status. After an error,
// some that have not been reported may be retried, and it is safe to call Retry again.
func (q *Queue) Retry(ctx context.Context, s Selection, report func(Letter)) error {
	r := &retrier{Queue: q, Selection: s, report: report}
	if err := r.prepare(ctx); err != nil {
		return err
	}
	if len(s.Positions) == 0 {
		return r.retryAll(ctx)
	}

	for _, at := range s.Positions {
		if err := r.retryOne(ctx, at); err != nil {
			return err
		}
	}
	return nil
}

// prepare fails unless a retry would be stored once, kept, and delivered to the group.
func (r *retrier) prepare(ctx context.Context) error {
	g, err := r.describeGroup(ctx)
	if err != nil {
		return err
	}
	name := g.effective[settings.DeadLetterTopicSetting]
	switch {
	case name == "" && !g.exists:
		return errorOf(kerr.GroupIDNotFound, "%v", adminclient.ErrNoGroup)
	case name == "":
		return errorOf(ErrUnsuitable, "the group has no dead-letter topic; `oncemq group create` gives it one")
	}
	if r.letters, err = r.openDeadLetters(ctx, name); err != nil {
		return err
	}

	topic, exists, err := r.findTopic(ctx, RetryTopic(r.Group))
	if err != nil {
		return err
	}
	if !exists {
		return r.errNoRetryTopic()
	}
	v, err := r.checkRetryTopic(ctx)
	if err != nil {
		return err
	}
	r.retried = newLedger(r.open(topic))
	r.keys = wire.KeySource{By: v.Keys.Source(), Header: v.Keys.Header, IgnoreCase: v.Keys.IgnoreCase, Outcomes: true}
	r.limit = min(batchBytes, v.MessageBytes/2)

	if g.effective[resetSetting] != "earliest" {
		has, err := r.positions(ctx)
		if err != nil {
			return err
		}
		if !has[adminclient.TopicPartition{Topic: topic.Topic, Partition: retryPartition}] {
			return errorOf(ErrUnsuitable, "the group has no start offset in %s, and would skip its records; `oncemq group create` stores one", topic.Topic)
		}
	}

	if len(g.members) == 0 && !g.hidden {
		r.warnf("the group has no workers; retried records wait until one subscribes to %s", topic.Topic)
	}
	r.warnUnlessSubscribed(g)
	return nil
}

func (r *retrier) retryAll(ctx context.Context) error {
	// The ends are fixed first, so that a record that fails again at once is not retried in a loop.
	spans := make([]Span, r.letters.partitions())
	for i := range spans {
		var err error
		if spans[i], err = r.letters.span(ctx, int32(i)); err != nil {
			return err
		}
	}

	for _, span := range spans {
		for span.Next < span.Until {
			if _, err := r.retryBatch(ctx, &span); err != nil {
				return err
			}
		}
	}

	if r.foreign > 0 {
		r.warnf("left out %s in %s that the group has not written", humanize.Count(r.foreign, "record"), r.letters.name)
	}
	return nil
}

func (r *retrier) retryOne(ctx context.Context, at Position) error {
	if at.Partition < r.letters.partitions() {
		all, err := r.letters.span(ctx, at.Partition)
		if err != nil {
			return err
		}
		if n, err := r.retryBatch(ctx, all.only(at.Offset)); err != nil || n > 0 {
			return err
		}
	}

	r.report(Letter{Position: at.String(), Status: NotFound, Problem: fmt.Sprintf("%s has no record at this position", r.letters.name)})
	return nil
}

// retryBatch retries as many of the first dead letters of a span as fit one batch. It returns how many
// it has reported.
func (r *retrier) retryBatch(ctx context.Context, span *Span) (int, error) {
	all, err := r.readBatch(ctx, span)
	if err != nil || len(all) == 0 {
		return 0, err
	}
	for _, o := range all {
		r.checkBlank(ctx, &o.Letter)
	}

	// The retry topic forgets its idempotency keys after dedup.window.ms, so this read comes right
	// before each write.
	if err := r.retried.update(ctx); err != nil {
		return 0, err
	}
	var due []*outgoing
	for _, o := range all {
		r.retried.judge(&o.Letter)
		if !r.DryRun && (o.Status == Failed || o.Status == Uncertain && r.Force) {
			due = append(due, o)
		}
	}

	if len(due) > 0 {
		if err := r.send(ctx, due); err != nil {
			return 0, err
		}
	}
	for _, o := range all {
		r.report(o.Letter)
	}
	return len(all), nil
}

func (r *retrier) readBatch(ctx context.Context, span *Span) (all []*outgoing, err error) {
	size := 0
	err = r.letters.read(ctx, span, func(stored *record.Record) bool {
		letter, headers := parseLetter(r.Group, span.Partition, stored)
		if letter.Status == NotFound && len(r.Positions) == 0 {
			r.foreign++
			return true
		}

		// A retry has about the size of its dead letter.
		if size += len(stored.Encoded); size > r.limit && len(all) > 0 {
			return false
		}

		for i, h := range headers {
			headers[i] = header{bytes.Clone(h.name), bytes.Clone(h.value)}
		}
		all = append(all, &outgoing{Letter: letter, key: bytes.Clone(stored.Key), value: bytes.Clone(stored.Value), headers: headers})
		return true
	})
	return all, err
}

// send stores records in the retry topic, and updates their status.
func (r *retrier) send(ctx context.Context, due []*outgoing) error {
	encoded := r.encode(due)
	retries := r.retried.log

	// The batch needs no producer ID, because its idempotency keys make another attempt safe.
	var outcomes wire.Outcomes
	err := retries.ask(ctx, retryPartition, func(ctx context.Context, topic kadm.TopicDetail) (err error) {
		outcomes, err = r.produce(ctx, topic, encoded)
		return err
	})
	if errors.Is(err, kerr.MessageTooLarge) && len(due) == 1 {
		due[0].Status = TooLarge
		due[0].Problem = fmt.Sprintf("its %d bytes exceed the max.message.bytes of %s", len(encoded), retries.name)
		return nil
	}
	if err != nil {
		return topicError(err, "write", retries.name, "write to")
	}

	for i, o := range due {
		if outcomes.Of(i) == wire.OutcomeConflict {
			o.Status = Uncertain
			o.Problem = fmt.Sprintf("%s has another record under the ID of this dead letter", retries.name)
			continue
		}
		o.Status = Retried
		o.Problem = ""
		o.Sent = outcomes.Of(i) == wire.OutcomeStored
	}
	return nil
}

func (r *retrier) encode(due []*outgoing) []byte {
	plain := make([]byte, batch.HeaderSize)
	for i, o := range due {
		plain = record.AppendWithHeaders(plain, int32(i), o.key, o.value, func(yield func(name, value []byte) bool) {
			for _, h := range o.headers {
				if !yield(h.name, h.value) {
					return
				}
			}
		})
	}
	batch.PutHeader(plain, int32(len(due)), r.Now().UnixMilli())
	if len(plain) <= r.limit {
		return plain
	}

	// Compression fails only if it would not make the batch smaller.
	compressor, _ := record.NewCompressor(record.Encoding{Codec: codecZstd, Level: 3}) // a valid encoding
	packed := make([]byte, min(len(plain), messageBytesMax))
	n, err := compressor.Compress(packed[batch.HeaderSize:], plain[batch.HeaderSize:])
	if err != nil {
		return plain
	}
	packed = packed[:batch.HeaderSize+n]
	copy(packed, plain[:batch.HeaderSize])
	batch.SetCodec(packed, codecZstd)
	return packed
}

// produce sends a batch once. The partition rejects it if it no longer reads the IDs.
func (r *retrier) produce(ctx context.Context, topic kadm.TopicDetail, encoded []byte) (wire.Outcomes, error) {
	req := kmsg.NewPtrProduceRequest()
	req.Acks = -1
	req.Topics = []kmsg.ProduceRequestTopic{{
		Topic:      topic.Topic,
		TopicID:    topic.ID,
		Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: retryPartition, Records: encoded}},
	}}
	wire.RequireKeySource(req, r.keys)

	resp, err := req.RequestWith(ctx, r.leaderOf(topic, retryPartition))
	if err != nil {
		return nil, err
	}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return nil, adminclient.ErrMissingResult
	}

	result := &resp.Topics[0].Partitions[0]
	return wire.OutcomesOf(result), adminclient.ResponseError(result.ErrorCode, result.ErrorMessage)
}
