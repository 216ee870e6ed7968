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

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
)

// Producer sends records to one cluster. It is safe for concurrent use, and a program usually needs
// only one. It must be closed.
type Producer struct {
	options producerconfig.Options
	config  *producerconfig.Config
	backoff func(failures int) time.Duration

	closing      context.Context // ends when the producer stops taking records
	startClosing context.CancelFunc
	background   sync.WaitGroup // topic lookups and the closing of clients
	sent         atomic.Uint64  // number of the last record that entered the buffer; set under mu
	// topicNames maps the IDs in produce requests to names, for the topics that were looked up.
	topicNames sync.Map
	// viewFailed means that optionalView has given up.
	viewFailed atomic.Bool

	mu      sync.Mutex
	lanes   [laneCount]*client // nil until needed
	clients []*client          // all that are open, including retired ones
	topics  map[string]*topic
	lookups map[string]*lookup
	// keyViews and keyLookups have only topics to which records with idempotency keys were sent.
	keyViews   map[string]*keyView
	keyLookups map[string]*keyLookup
	buffer     buffer
	results    results
	suspension lingerSuspension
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
		topics: make(map[string]*topic), lookups: make(map[string]*lookup),
		keyViews: make(map[string]*keyView), keyLookups: make(map[string]*keyLookup),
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
	if p.config == nil {
		var err error
		if p.config, err = parse(properties, p.options.Security, p.options.Logger); err != nil {
			return nil, err
		}
	}
	p.backoff = producerconfig.Backoff(p.config.RetryBackoff, p.config.RetryBackoffMax, p.options.Random)
	for name, bytesMax := range p.options.Topics {
		p.topics[name] = newTopic(p.config, bytesMax)
	}
	if _, err := p.clientOf(regularLane); err != nil {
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
// does, and then waits for at most delivery.timeout.ms. A broker that does not respond can add a
// second to that, or up to 30 seconds while other brokers store records. The error is a
// [*SendError].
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
	receipt, err := p.sendAndWait(ctx, r, recipient{})
	return receipt.Metadata, err
}

// SendWithReceipt is like [Producer.Send], but also reports whether the record is a conflict.
func (p *Producer) SendWithReceipt(ctx context.Context, r Record) (Receipt, error) {
	return p.sendAndWait(ctx, r, recipient{})
}

func (p *Producer) sendAndWait(ctx context.Context, r Record, to recipient) (Receipt, error) {
	finished := make(chan struct{})
	to.finished = finished
	s, err := p.start(ctx, &r, to)
	if err != nil {
		return noReceipt(r.Topic), err
	}
	select {
	case <-finished:
	case <-ctx.Done():
		select {
		case <-finished:
		default:
			return noReceipt(r.Topic), newSendError(r.Topic, true, withProblem(ctx.Err(), s.client.ledger.lastProblem()))
		}
	}
	defer s.release()
	return p.result(s)
}

// SendAsync puts a record into the buffer and returns. It blocks for at most max.block.ms while the
// topic's metadata is unknown or the buffer is full, and ctx limits only that wait. A topic's first
// record above batch.size also waits for the earlier ones, as may later records if the topic's
// max.message.bytes is below max.request.size.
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
	_, err := p.start(ctx, r, to)
	switch {
	case err == nil:
	case to.hasCallback():
		to.call(noReceipt(r.Topic), err)
	default:
		p.mu.Lock()
		defer p.mu.Unlock()
		p.addFailure(*r, err)
	}
}

// recipient says who gets the result of a record. At most one of its fields is set.
type recipient struct {
	done            func(Metadata, error) // for SendAsync
	doneWithReceipt func(Receipt, error)  // for SendAsyncWithReceipt
	finished        chan struct{}         // for Send and SendWithReceipt
}

func (r *recipient) hasCallback() bool { return r.done != nil || r.doneWithReceipt != nil }

// call runs the callback.
func (r *recipient) call(receipt Receipt, err error) {
	if r.done != nil {
		r.done(receipt.Metadata, err)
	} else {
		r.doneWithReceipt(receipt, err)
	}
}

// send is the state of one record, from Send or SendAsync until its result is delivered.
type send struct {
	record      kgo.Record
	payload     *payload // has the bytes of record
	bytes       int      // of the key, value and headers
	batchBytes  int      // see producerconfig.BatchBytes
	partition   int32    // Record.Partition, or unknown
	noPartition bool     // the topic does not have that partition

	number uint64 // see Producer.sent
	topic  *topic
	keys   *keyView // nil without an idempotency key, which is otherwise the last header
	view   *keyView // keys, or else the result of optionalView
	client *client
	cohort *cohort

	recipient
	failure *SendError
	key     batchKey // set if franz-go has failed the record
	// rejected means that the broker has acknowledged the batch without this record, so that failure
	// needs no outcome from the ledger.
	rejected bool

	duplicate, conflict, conflictUnknown bool // as in Receipt
}

// sends holds zeroed sends, whose allocation would dominate the cost of a small record. The context
// of each one's record leads back to it. That context never changes, because franz-go may still use
// it after the record has finished.
var sends = sync.Pool{New: func() any {
	s := new(send)
	s.record.Context = context.WithValue(context.Background(), sendKey{}, s)
	return s
}}

type sendKey struct{}

func sendOf(r *kgo.Record) *send { return r.Context.Value(sendKey{}).(*send) }

// partitionName returns the partition of a record that franz-go has finished.
func (s *send) partitionName() partitionName {
	return partitionName{s.record.Topic, s.record.Partition}
}

// release recycles a send whose result has been delivered.
func (s *send) release() {
	*s = send{record: kgo.Record{Context: s.record.Context}}
	sends.Put(s)
}

// start passes a record to franz-go. After an error the record is not stored.
func (p *Producer) start(ctx context.Context, r *Record, to recipient) (*send, *SendError) {
	var (
		s        *send
		keys     *keyView
		deadline time.Time // of max.block.ms, if a wait may have used some of it
	)
	err := r.check()
	if err == nil && r.IdempotencyKey != "" {
		deadline = time.Now().Add(p.config.MaxBlock)
		keys, err = p.awaitKeys(ctx, r.Topic, deadline)
	}
	if err == nil {
		s, err = newSend(p.config, r, keys)
	}
	if err == nil {
		s.recipient, s.view = to, cmp.Or(keys, p.optionalView(ctx, r.Topic))
		err = p.admit(ctx, s, deadline)
	}
	if err != nil {
		return nil, newSendError(r.Topic, false, err)
	}
	// franz-go fails a whole partition when the context of its first record ends, so it never gets
	// the caller's.
	s.client.kafka.Produce(s.cohort.Context, &s.record, s.client.promise)
	return s, nil
}

func (p *Producer) result(s *send) (Receipt, error) {
	if s.failure != nil {
		receipt := noReceipt(s.record.Topic)
		receipt.Conflict = s.conflict
		if s.rejected {
			receipt.Partition = s.record.Partition
			receipt.Duplicate = s.duplicate
			receipt.ConflictUnknown = s.conflictUnknown
		}
		return receipt, s.failure
	}

	stored := Metadata{Topic: s.record.Topic, Partition: s.record.Partition, Offset: max(s.record.Offset, unknown), Duplicate: s.duplicate}
	if p.config.Acks == producerconfig.AcksNone {
		stored.Offset = unknown
	}
	return Receipt{Metadata: stored, Conflict: s.conflict, ConflictUnknown: s.conflictUnknown}, nil
}

func noReceipt(topic string) Receipt {
	return Receipt{Metadata: Metadata{Topic: topic, Partition: unknown, Offset: unknown}}
}
