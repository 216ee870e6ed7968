package producer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
)

// Producer sends records to one cluster. It is safe for concurrent use, and a program usually needs
// only one. It must be closed.
type Producer struct {
	options producerconfig.Options
	config  *producerconfig.Config

	closing      context.Context // ends when the producer stops taking records
	startClosing context.CancelFunc
	// viewFailed means that optionalView has given up.
	viewFailed atomic.Bool

	mu      sync.Mutex
	sender  *sender
	lookups map[string]*lookup
	// keyViews and keyLookups have only topics to which records with idempotency keys were sent.
	keyViews   map[string]*keyView
	keyLookups map[string]*keyLookup
	buffer     buffer
	results    results
}

// Option changes how [New] creates a producer.
type Option producerconfig.Option

// WithLogger sets the logger for warnings about the properties, such as idempotence being turned
// off, and about a changed partition count that moves idempotency keys. The default is
// [slog.Default].
func WithLogger(logger *slog.Logger) Option {
	return Option(producerconfig.NewOption(func(o *producerconfig.Options) { o.Logger = logger }))
}

// producers numbers the default client IDs, as the Java client does.
var producers atomic.Int64

// New returns a producer for Kafka's producer properties, which the package comment lists. It does
// not connect to a broker until the first send. Invalid properties give a [*ConfigError].
func New(properties map[string]string, options ...Option) (*Producer, error) {
	p := &Producer{
		lookups: make(map[string]*lookup), keyViews: make(map[string]*keyView), keyLookups: make(map[string]*keyLookup),
	}
	p.options.Random = rand.Float64
	for _, option := range options {
		producerconfig.Option(option).Apply(&p.options)
	}
	if p.options.Invalid != nil {
		return nil, (*ConfigError)(p.options.Invalid)
	}
	p.options.Logger = cmp.Or(p.options.Logger, slog.Default())
	p.config = p.options.Config

	var err error
	if p.config == nil {
		if p.config, err = parse(properties, p.options.Security, p.options.Logger); err != nil {
			return nil, err
		}
	}
	if p.sender, err = newSender(&p.mu, p.config, &p.options, p.finish); err != nil {
		return nil, err
	}
	p.closing, p.startClosing = context.WithCancel(context.Background())
	return p, nil
}

func parse(properties map[string]string, built clientsecurity.Layers, logger *slog.Logger) (*producerconfig.Config, error) {
	config, err := producerconfig.Parse(properties, built)
	if invalid, ok := errors.AsType[*producerconfig.Error](err); ok {
		return nil, (*ConfigError)(invalid)
	}
	if config.ClientID == "" {
		config.ClientID = fmt.Sprintf("producer-%d", producers.Add(1))
	}
	for _, w := range config.Warnings {
		logger.Warn("producer property adjusted", "client_id", config.ClientID, "property", w.Key, "reason", w.Text)
	}
	return config, nil
}

// Send sends a record and waits for its acknowledgment. It first blocks as [Producer.SendAsync]
// does, and then waits for at most delivery.timeout.ms. The error is a [*SendError].
//
// If ctx ends before the record has entered the buffer, the error matches [ErrNotStored]. If it
// ends later, the error matches [ErrInDoubt], and the producer keeps trying to deliver the record.
// Neither affects other records.
//
// On a topic with idempotency keys, success can also mean that the broker has dropped the record as
// a duplicate. A conflict fails with [ErrConflict], unless the topic has another dedup.conflict than
// reject. [Producer.SendWithReceipt] tells all of these apart.
//
// Each call waits for linger.ms and a round trip. For throughput, use SendAsync or several
// goroutines.
func (p *Producer) Send(ctx context.Context, r Record) (Metadata, error) {
	receipt, err := p.sendAndWait(ctx, r)
	return receipt.Metadata, err
}

// SendWithReceipt is like [Producer.Send], but also reports whether the record is a conflict.
func (p *Producer) SendWithReceipt(ctx context.Context, r Record) (Receipt, error) {
	return p.sendAndWait(ctx, r)
}

func (p *Producer) sendAndWait(ctx context.Context, r Record) (Receipt, error) {
	finished := make(chan result, 1)
	if err := p.start(ctx, &r, recipient{finished: finished}); err != nil {
		return noReceipt(r.Topic), newSendError(r.Topic, false, err)
	}

	select {
	case result := <-finished:
		return result.receipt, result.err
	case <-ctx.Done():
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	if len(finished) > 0 {
		result := <-finished
		return result.receipt, result.err
	}
	return noReceipt(r.Topic), newSendError(r.Topic, true, withProblem(ctx.Err(), p.sender.anyProblem()))
}

// SendAsync puts a record into the buffer and returns. It blocks for at most max.block.ms while the
// topic's metadata is unknown or the buffer is full, and ctx limits only that wait.
//
// done is called exactly once, with the result that [Producer.Send] would return. If done is nil,
// the next [Producer.Flush] or [Producer.Close] reports a failure in a [*FlushError].
//
// For a record that does not enter the buffer, done is called before SendAsync returns. All other
// callbacks run one at a time on a goroutine of the producer, in the order of each partition. A
// slow callback delays the later ones, and eventually fills the buffer. A callback may call Send
// and SendAsync. It must not call Flush, Close or Shutdown, which wait for it.
func (p *Producer) SendAsync(ctx context.Context, r Record, done func(Metadata, error)) {
	p.sendAsync(ctx, &r, recipient{done: done})
}

// SendAsyncWithReceipt is like [Producer.SendAsync], but also reports whether the record is a
// conflict.
func (p *Producer) SendAsyncWithReceipt(ctx context.Context, r Record, done func(Receipt, error)) {
	p.sendAsync(ctx, &r, recipient{doneWithReceipt: done})
}

func (p *Producer) sendAsync(ctx context.Context, r *Record, to recipient) {
	err := p.start(ctx, r, to)
	switch {
	case err == nil:
	case to.hasCallback():
		to.call(noReceipt(r.Topic), newSendError(r.Topic, false, err))
	default:
		p.mu.Lock()
		defer p.mu.Unlock()
		p.addFailure(*r, newSendError(r.Topic, false, err))
	}
}

// start puts a record into a batch. After an error the record is not stored.
func (p *Producer) start(ctx context.Context, r *Record, to recipient) error {
	if err := r.check(); err != nil {
		return err
	}

	s := send{recipient: to, hasKey: r.IdempotencyKey != "", pinned: r.Partition != nil}
	s.mayDrop = s.hasKey || p.options.FindDuplicates

	var deadline time.Time // of max.block.ms, if a wait may have used some of it
	var err error
	if s.hasKey {
		deadline = time.Now().Add(p.config.MaxBlock)
		if s.view, err = p.awaitKeys(ctx, r.Topic, deadline); err != nil {
			return err
		}
	} else {
		s.view = p.optionalView(ctx, r.Topic)
	}

	var encodable encodableRecord
	if err := encodable.set(p.config, r, s.view); err != nil {
		return err
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	t, err := p.admit(ctx, r.Topic, encodable.payloadBytes, deadline)
	if err != nil {
		return err
	}

	if t.isDeleted {
		delete(p.sender.topics, r.Topic)
	}
	// The view may be that of a deleted topic, and the new one may ignore keys.
	if t.isDeleted || s.hasKey && s.view.topicID != t.id {
		delete(p.keyViews, r.Topic)
		return kerr.UnknownTopicID
	}

	partition, err := p.choosePartition(t, r, &encodable)
	if err != nil {
		return err
	}
	p.buffer.bytes += encodable.payloadBytes
	p.buffer.records++

	if b := p.sender.add(partition, &encodable, s); b != nil {
		p.results.open++
		p.sender.schedule(b)
	}
	return nil
}

// choosePartition returns the partition for a record. p.mu must be held.
func (p *Producer) choosePartition(t *topic, r *Record, encodable *encodableRecord) (*partition, error) {
	switch {
	case r.Partition != nil && int(*r.Partition) >= len(t.partitions):
		p.sender.refreshSoon() // the partition may be new
		p.sender.dispatch()
		return nil, fmt.Errorf("the topic has no partition %d: %w", *r.Partition, kerr.UnknownTopicOrPartition)
	case r.Partition != nil:
		return t.partitions[*r.Partition], nil
	case r.Key != nil:
		return t.partitionOf(r.Key), nil
	case r.IdempotencyKey != "":
		return t.partitionOf(encodable.Headers[len(encodable.Headers)-1].Value), nil
	}
	return t.stickyPartition(encodable.fieldBytes, p.options.Random), nil
}

func noReceipt(topic string) Receipt {
	return Receipt{Metadata: Metadata{Topic: topic, Partition: unknown, Offset: unknown}}
}
